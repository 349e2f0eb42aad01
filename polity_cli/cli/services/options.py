"""Defines the options of a managed service, which `polity service add` stores and its supervisor reads."""

from functools import wraps
from typing import Any

import click

from polity_cli.cli.common.options import (
    Function,
    Seconds,
    SecondsRange,
    above_zero,
    add_options,
    max_option,
    whole_seconds,
)
from polity_cli.cli.runs.options import health_of, health_options
from polity_cli.core.operations.seats import check_seats
from polity_cli.core.wire.fence import Fence
from polity_cli.roles.run.spec import Bounds, RunSpec, ServiceSpec
from polity_cli.services.units.definition import SHORTEST_LEASE_S, Definition
from polity_cli.services.units.managed_service import HEALTH_OPTIONS, unit_named
from polity_cli.services.units.resources.addresses import distinct
from polity_cli.services.units.setup import admission
from polity_cli.system.clock import DAY_S

_DEFAULT_LEASE_S = 10
"""The shortest lease that hooks can renew."""
_MAX_RESTARTS = 100
"""There is no pause between restarts, so this limit makes a broken service fail over soon."""


def with_service_definition(function: Function) -> Function:
    """Add the arguments that define a service, passed as `spec` and `definition`. The role may be empty."""

    @wraps(function)
    def wrapped(
        *, unit: tuple[str, ...], ip: tuple[str, ...], role: str | None, lease: int, seats: int, **given: Any
    ) -> Any:
        health = health_of(*(given.pop(name) for name in HEALTH_OPTIONS))
        if role is not None:
            check_seats(role, seats)
        definition = Definition(
            role=role or "",
            addresses=distinct(ip),
            units=tuple(map(unit_named, unit)),
            fence=given.pop("fence"),
            stop_timeout_s=given.pop("stop_timeout"),
            restarts=given.pop("restarts") or None,
            interfaces=given.pop("interface"),
            prefer=given.pop("prefer"),
            local=given.pop("local"),
            is_never_paused=given.pop("never_paused"),
        )
        admission.check_definition(definition, lease, seats)
        work = ServiceSpec(definition.text)
        spec = RunSpec(role or "", work, Bounds.of_lease(lease), wait=True, takes_over=True, health=health)
        spec = spec._replace(seats=seats, prefer=definition.prefer or "", is_service=True)
        return function(spec=spec, definition=definition, **given)

    return add_options(
        wrapped,
        click.argument("unit", nargs=-1, metavar="[UNIT]..."),
        click.option(
            "--role",
            metavar="ROLE",
            help="The service's name [default: the last service or else mount unit, without its suffix, or "
            "the first --ip].",
        ),
        click.option(
            "--ip",
            metavar="ADDRESS[/PREFIX]",
            multiple=True,
            help="A virtual IP address (IPv4 or IPv6), which is added before the units start. May be "
            "repeated.",
        ),
        click.option(
            "--interface",
            metavar="NAME",
            multiple=True,
            help="The network interface for all virtual IPs. To use several, repeat it for each --ip, in "
            "the same order [default: the interface on the address's subnet].",
        ),
        click.option(
            "--fence",
            type=click.Choice([*map(str, Fence)]),
            help="How to prevent split brain when the active node is unreachable: lock it out of the disk, "
            "reset it with its watchdog, wait for manual confirmation, or only wait for its lease to expire "
            "[default: none; required with a mount, a container or a oneshot service].",
        ),
        click.option(
            "--local",
            metavar="NAME",
            multiple=True,
            help="Confirm that this unit, mount point or volume affects only its own node, so that it may be "
            "active on several. May be repeated.",
        ),
        click.option(
            "--never-paused",
            is_flag=True,
            help="Confirm that this virtual machine is never paused while it runs the service, so that "
            "--fence watchdog protects a disk.",
        ),
        click.option(
            "--stop-timeout",
            type=Seconds(),
            metavar="SECONDS",
            callback=above_zero,
            help="How long a stop may take before SIGKILL, while there is a quorum [default: each unit's "
            "TimeoutStopSec=; 60 seconds for a failed unit that has none].",
        ),
        click.option(
            "--restarts",
            type=click.IntRange(0, _MAX_RESTARTS),
            metavar="N",
            help="Restart a crashed service on the same node up to N times in ten minutes before failing "
            "over. Mounts and virtual IPs stay in place [default: 0].",
        ),
        click.option(
            "--prefer",
            metavar="NODE",
            help="The preferred node, which goes first among the standbys. Only `polity rebalance` moves a "
            "running service there.",
        ),
        click.option(
            "--lease",
            type=SecondsRange(SHORTEST_LEASE_S - 1, DAY_S),
            metavar="SECONDS",
            default=_DEFAULT_LEASE_S,
            show_default=True,
            callback=whole_seconds,
            help="How soon another node takes over if this node dies. Units need at least 3. --fence "
            "watchdog adds a delay, by default about 4 seconds.",
        ),
        max_option,
        health_options("the service", "and fail over"),
    )
