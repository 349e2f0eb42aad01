"""Finds the roles of this machine's jobs and managed services, without loading the code that runs them."""

import re
from collections.abc import Iterator, Mapping
from glob import glob
from typing import NamedTuple

from polity_cli.core.config.agent_records import rpc_port
from polity_cli.core.config.settings import Settings, load
from polity_cli.core.consensus.names import composed
from polity_cli.errors import PolityError
from polity_cli.system import systemd
from polity_cli.system.unit_files import args_of, read

_LOCATION = "rpc_addr", "rpc_auth_file", "state_dir", "namespace", "config"


class InstalledWork(NamedTuple):
    """A job or managed service. `name` is its default role, which stays if a service's role is renamed."""

    name: str
    role: str


def installed_work(settings: Settings, name: str) -> Iterator[InstalledWork]:
    """Yield the jobs and services of this cluster that have `name` as their name or as their role."""
    for kind in ("job", "service"):
        for file in glob(f"polity-{kind}@*.service", root_dir=systemd.FOLDER):
            options, operands = _arguments_in(f"{systemd.FOLDER}/{file}")
            if kind == "job" and operands:
                work = InstalledWork(composed(operands[0]), composed(operands[0]))
            elif kind == "service" and options:
                stem = file.partition("@")[2].removesuffix(".service").removesuffix(".mount")
                work = InstalledWork(stem, composed(options.get("role", stem)))
            else:  # the unit is masked or unreadable
                continue
            if name in work and is_for_cluster(options, settings):
                yield work


def _arguments_in(path: str) -> tuple[dict[str, str], list[str]]:
    """Return the --NAME=VALUE options of a unit's command, and the arguments that follow "--"."""
    match = re.search(r"^ExecStart=(.*)", read(path), re.MULTILINE)
    args = args_of(match[1]) if match else []
    if "--" not in args:
        return {}, []
    dashes = args.index("--")
    pairs = (arg.removeprefix("--").partition("=") for arg in args[:dashes] if arg.startswith("--"))
    return {name.replace("-", "_"): value for name, _, value in pairs}, args[dashes + 1 :]


def is_for_cluster(options: Mapping[str, str], settings: Settings) -> bool:
    """Return whether a unit with these options belongs to the cluster that `settings` refer to.

    A machine may have agents of several namespaces, or those of `polity demo`.
    """
    location = {name: value for name, value in options.items() if name in _LOCATION}
    try:
        unit_settings = load(**location, environ={})
    except PolityError:  # a broken file must not make the unit vanish
        return location.get("namespace", settings.namespace) == settings.namespace
    is_same_serf = rpc_port(unit_settings.rpc_addr) == rpc_port(settings.rpc_addr)
    return is_same_serf and unit_settings.namespace == settings.namespace
