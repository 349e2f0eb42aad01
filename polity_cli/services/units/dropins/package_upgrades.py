"""Finds units that a Debian package upgrade would stop and not start again.

A package script stops its server with the same `systemctl stop` as an operator, and systemd does not record
who asked. polity therefore moves the service, and waits for a `systemctl start` before the node is a standby
again. The package sends that start only if the unit is set to start at boot. Otherwise, unattended upgrades
take one node after the other out of service. Starting at boot is safe, because a managed unit cannot run
without its role.
"""

import os
import re
from collections.abc import Iterator, Mapping
from glob import glob

from polity_cli.core.wire.managed_services import Effect, ServiceProblem
from polity_cli.system import systemd
from polity_cli.system.shell import shell_word
from polity_cli.system.systemd import State
from polity_cli.system.unit_files import read

_PACKAGE_SCRIPTS = "/var/lib/dpkg/info"
_POSTGRESQL_CONFIG = "/etc/postgresql"


def upgrade_risks(states: Mapping[str, State]) -> Iterator[ServiceProblem]:
    """Yield a warning for each setting that would leave one of these units stopped. Raises Unfit."""
    for unit, state in states.items():
        if cluster := re.fullmatch(r"postgresql@([\d.]+)-(.+)\.service", unit):
            yield from _postgresql_risks(unit, f"{_POSTGRESQL_CONFIG}/{cluster[1]}/{cluster[2]}/start.conf")
        elif state["UnitFileState"] == "disabled" and _is_stopped_before_upgrade(unit):
            yield _risk(unit, "it is disabled", f"systemctl enable {shell_word(unit)}")


def _postgresql_risks(unit: str, start_conf: str) -> Iterator[ServiceProblem]:
    """Yield the upgrade risks of a PostgreSQL cluster.

    The package starts only postgresql.service, which pulls in the clusters that are set to `auto`.
    """
    if os.path.exists(start_conf) and re.sub("#.*", "", read(start_conf)).strip() != "auto":
        fix = f"echo auto >{shell_word(start_conf)} && systemctl daemon-reload"
        yield _risk(unit, "its start.conf is not set to auto", fix)
    umbrella = systemd.show(["postgresql.service"], ["UnitFileState"])[0]["UnitFileState"]
    if umbrella == "disabled":
        yield _risk(unit, "postgresql.service is disabled", "systemctl enable postgresql")
    elif umbrella == "masked":
        yield _risk(unit, "postgresql.service is masked", "systemctl unmask postgresql")


def _is_stopped_before_upgrade(unit: str) -> bool:
    """Return whether a package's preinst script stops this unit.

    Most packages restart their server after the upgrade instead, which does not move the service.
    """
    name = rf"""(?<=[ '"]){re.escape(unit.removesuffix(".service"))}(\.service)?(?![\w.@-])"""
    stops = re.compile(
        rf"(?m)^[^#\n]*(invoke-rc\.d.*{name}.* stop|(deb-systemd-invoke|systemctl) stop.*{name})"
    )
    return any(stops.search(read(path)) for path in glob(f"{_PACKAGE_SCRIPTS}/*.preinst"))


def _risk(unit: str, cause: str, fix: str) -> ServiceProblem:
    return ServiceProblem(
        Effect.DOUBTFUL,
        f"a package upgrade would leave {unit} stopped and this node unable to take over, because {cause}",
        f"run `{fix}`. The unit will still run only on the node that holds the role",
    )
