"""`polity service add`, `remove` and `unblock`, and the command of the unit that `add` writes."""

from functools import partial, wraps
from typing import Any

import click

from polity_cli.cli import service_add, service_remove, terminal
from polity_cli.cli.answer import Answer
from polity_cli.cli.invocation import open_invocation
from polity_cli.cli.options import (
    Command,
    CommandGroup,
    Function,
    Location,
    Options,
    Seconds,
    SecondsRange,
    above_zero,
    add_options,
    json_option,
    max_option,
    with_location,
    with_options,
)
from polity_cli.cli.run_options import health_of, health_options, whole_seconds
from polity_cli.cli.service_list import list_services
from polity_cli.cli.service_reload import reload_services
from polity_cli.cli.service_test_fence import try_fence
from polity_cli.client.seats import check_seats
from polity_cli.config.duration import DEFAULT_TIMEOUT_S
from polity_cli.consensus.tenure import check_role
from polity_cli.errors import BadInput
from polity_cli.run.job import Bounds, Job
from polity_cli.system.clock import DAY_S
from polity_cli.units import admission, program, unblocking
from polity_cli.units.addresses import distinct
from polity_cli.units.definition import Definition, Fence
from polity_cli.units.term import SHORTEST_LEASE_S
from polity_cli.units.tie import HEALTH_OPTIONS, unit_named

_LEASE_S = 10
"""The shortest lease that hooks can renew."""
_MOST_RESTARTS = 100
"""Restarts have no pause between them, so a broken service must soon move."""

_dry_run_option = click.option("--dry-run", is_flag=True, help="Show the changes, and make none.")


def _with_job(function: Function) -> Function:
    """Add the members and the options of a tie, passed as `job` and `definition`. The role may be empty."""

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
        )
        admission.check_line(definition, lease, seats)
        job = Job(role or "", (), Bounds.of_lease(lease), wait=True, takes_over=True, health=health)
        job = job._replace(seats=seats, unit=definition.text, prefer=definition.prefer or "")
        return function(job=job, definition=definition, **given)

    return add_options(
        wrapped,
        click.argument("unit", nargs=-1, metavar="[UNIT]..."),
        click.option(
            "--role", metavar="ROLE", help="The role [the name of the last service, without .service]."
        ),
        click.option(
            "--ip",
            metavar="ADDRESS[/PREFIX]",
            multiple=True,
            help="A floating IPv4 or IPv6 address, set before the units start. May be repeated.",
        ),
        click.option(
            "--interface",
            metavar="CARD",
            multiple=True,
            help="The network card of all addresses; or repeat it for each --ip, in the same order "
            "[the card that has the address's subnet].",
        ),
        click.option(
            "--fence",
            type=click.Choice([*map(str, Fence)]),
            help="What lets another node start while the holder is silent: a reset of the holder by its "
            "watchdog device, a person's word, or just the end of the lease [none; a mount needs a choice].",
        ),
        click.option(
            "--stop-timeout",
            type=Seconds(),
            metavar="SECONDS",
            callback=above_zero,
            help="How long a stop may take before KILL, with a quorum [each unit's TimeoutStopSec=].",
        ),
        click.option(
            "--restarts",
            type=click.IntRange(0, _MOST_RESTARTS),
            metavar="N",
            help="Start a service that has crashed again on its node, up to N times in ten minutes, before "
            "the role moves. Mounts and addresses stay meanwhile [0].",
        ),
        click.option(
            "--prefer",
            metavar="NODE",
            help="The service's home: the first of its standbys. Only `polity rebalance` moves a running "
            "service there.",
        ),
        click.option(
            "--lease",
            type=SecondsRange(SHORTEST_LEASE_S - 1, DAY_S),
            metavar="SECONDS",
            default=_LEASE_S,
            show_default=True,
            callback=whole_seconds,
            help="The time after which another node takes over if this node dies. With --fence watchdog "
            "that takes about 4 s more.",
        ),
        max_option,
        health_options("the members", "and give the role back"),
    )


@click.group(
    cls=CommandGroup,
    short_help="Tie services, mounts and addresses to a role.",
    exits=(2,),
    example="polity service add nginx",
    no_args_is_help=False,
)
def service() -> None:
    """Tie services, mounts and addresses to a role, so that they are on one node."""


service.add_command(list_services)
service.add_command(reload_services)
service.add_command(try_fence)


@service.command(
    cls=Command,
    short_help="Run units and addresses only while this node holds their role.",
    exits=(2, 3, 5, 7, 8, 130),
    meanings={
        3: "no: the line needs a restart, and the service is pinned",
        8: "no systemd, not root, no watchdog device, or a member does not start",
    },
    example="polity service add nginx --lease 3 --health-cmd 'curl -fsS localhost'",
)
@_with_job
@click.option(
    "--drop",
    metavar="UNIT",
    multiple=True,
    help="A member that this line leaves out on purpose. It is stopped and untied. May be repeated.",
)
@click.option(
    "--timeout",
    type=Seconds(),
    metavar="SECONDS",
    default=DEFAULT_TIMEOUT_S,
    show_default=True,
    callback=above_zero,
    help="How long to wait for the voters, and for the start. A slower start goes on.",
)
@_dry_run_option
@json_option
@with_location
def add(
    job: Job,
    definition: Definition,
    drop: tuple[str, ...],
    timeout: float,
    dry_run: bool,
    as_json: bool,
    location: Location,
) -> int:
    """Run services and mounts only while this node holds their role. Give the same line on each node.

    The units start in the order given, and stop in reverse. If one fails, or is stopped on the holder, the
    role moves on; a restart keeps the role. The next node starts once this node has seen that all members are
    gone. Name a shared disk as a member, or nothing keeps two nodes from mounting it:

    \b
      polity service add srv-data.mount postgresql@15-main --fence watchdog

    This writes a drop-in for each UNIT, and the unit polity-service@NAME, which stands by from now on and
    after each boot. On a node without the role, starting a UNIT does nothing. Its sockets, and units with
    BindsTo= and After= on it, move with it.

    Units that run already keep running, unless another node has the role: so begin on the node where they
    run. A second `add` replaces all options. Checks, times, the lease and addresses change without a stop. If
    a change needs a restart, the command says so, also with --dry-run.

    A failure shows in `polity log`, not in `systemctl --failed`. Only --health-cmd notices a start that
    hangs, or the end of what a Type=oneshot unit has started, except a container.
    Never use `systemctl freeze` on
    polity-service@NAME: that also freezes the command that kills the services.
    """
    with open_invocation("service add", Options(timeout, as_json=as_json, location=location)) as invocation:
        dropped = [unit_named(name) for name in drop]
        return invocation.report(service_add.carry_out(invocation, job, definition, dropped, dry_run=dry_run))


@service.command(
    cls=Command,
    short_help="Stop the members of a role on this node, and untie them.",
    exits=(2, 3, 5, 7, 8, 130),
    meanings={3: "no: the service is pinned", 8: "no systemd, not root, or a member cannot be stopped"},
    example="polity service remove nginx",
)
@click.argument("unit")
@click.option(
    "--keep-running",
    is_flag=True,
    help="Leave the members running, as ordinary units. Only on the last node that has the service.",
)
@_dry_run_option
@json_option
def remove(unit: str, keep_running: bool, dry_run: bool, as_json: bool) -> int:
    """Undo `polity service add` on this node: stop the members, give the role back, delete polity's files.

    UNIT is any member, or the role. The units stay stopped. If one is enabled, the next boot starts it with
    the mounts that it needs, whichever node holds the role.

    If all other nodes answer that they do not have the service, its role is retired, as by `polity forget`.
    """
    with open_invocation("service remove", Options(as_json=as_json)) as invocation:
        answer = service_remove.carry_out(invocation, unit, keeps_running=keep_running, dry_run=dry_run)
        return invocation.report(answer)


@service.command(
    cls=Command,
    short_help="Give your word that the work of a blocked role is gone.",
    exits=(2, 5, 6, 7, 8, 130),
    example="polity service unblock db",
)
@click.argument("role")
@click.option("--yes", is_flag=True, help="Really do it.")
@with_options
def unblock(role: str, yes: bool, options: Options) -> int:
    """Let another node start ROLE, although the last holder has not seen its work end.

    First switch that node off, or see for yourself that its mounts, addresses and containers are gone. If you
    err, two nodes do the work, which destroys a shared disk. Without --yes this only names the node.

    A node that is up then forgets its failed stop commands. If it still sees a member, it keeps stopping that
    member, and with --fence watchdog it is reset. But a pinned node that is only cut off keeps working.
    """
    with open_invocation("service unblock", options) as invocation:
        session = invocation.connect()
        check_role(role)
        block = invocation.with_retries(partial(unblocking.find, session, role, invocation.deadline))
        node = block.node
        data = {"role": role, "node": node}
        if node is not None and not yes:
            raise BadInput(
                f"nothing was done: the work of {role} may still be on {node}. If another node starts beside "
                "that work, both have its address, and a shared disk is destroyed",
                hint=f"switch {node} off, or see there that the work is gone. Only then add --yes",
            )
        is_done = unblocking.lift(session, role, block, invocation.deadline)
        text = f"{role} no longer waits for {node}" if is_done else f"{role} is not blocked"
        return invocation.report(Answer({"outcome": "unblocked" if is_done else "not_blocked", **data}, text))


@service.command(hidden=True)
@_with_job
@with_location
def supervise(job: Job, definition: Definition, location: Location) -> int:
    """Stand by and work for one tie. The units that start this outlive upgrades, so its options stay."""
    terminal.log_to_terminal(prefix="")
    terminal.never_wait_for_stderr()
    program.supervise(job, definition, location.settings)
    return 0
