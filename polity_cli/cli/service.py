"""`polity service add` and `remove`, and the command of the unit that `add` writes."""

import os
import sys
from functools import wraps
from typing import Any

import click

from polity_cli.cli import terminal
from polity_cli.cli.answer import Answer
from polity_cli.cli.invocation import Invocation, open_invocation
from polity_cli.cli.options import (
    Command,
    CommandGroup,
    Function,
    Location,
    Options,
    SecondsRange,
    add_options,
    json_option,
    max_option,
    with_location,
)
from polity_cli.cli.run_options import health_of, health_options, whole_seconds
from polity_cli.client.seats import check_seats
from polity_cli.config.environment import variable
from polity_cli.config.paths import expanded
from polity_cli.consensus.shell import shell_word
from polity_cli.errors import BadInput, Unfit
from polity_cli.run.job import Bounds, Job
from polity_cli.system import systemd
from polity_cli.system.clock import DAY_S, Deadline
from polity_cli.system.signals import StopSignal
from polity_cli.units import inspection, install
from polity_cli.units.group import sockets_of
from polity_cli.units.supervisor import RUNS, STANDS_BY, Supervisor
from polity_cli.units.term import SHORTEST_LEASE_S
from polity_cli.units.tie import Tie

_LEASE_S = 10
"""The shortest lease that hooks can renew. It leaves a unit over 4 s to stop."""
_LOOK_S = 0.1
"""How often `add` looks whether the node has won the role or stands by. Each look costs a process."""
_VARIABLES = Location(
    "SERF_RPC_ADDR", "POLITY_RPC_AUTH_FILE", "POLITY_STATE_DIR", "POLITY_NAMESPACE", "POLITY_CONFIG"
)
_HEALTH = ("health_cmd", "health_interval", "health_timeout", "health_retries", "health_start_period")
_PATHS = ("rpc_auth_file", "state_dir", "config")

_dry_run_option = click.option("--dry-run", is_flag=True, help="Show the changes, and make none.")


def _with_job(function: Function) -> Function:
    """Add UNIT and the options that describe its run, passed as one `job`. Its role may be empty."""

    @wraps(function)
    def wrapped(*, unit: str, role: str | None, lease: int, seats: int, **given: Any) -> Any:
        health = health_of(*(given.pop(name) for name in _HEALTH))
        if role is not None:
            check_seats(role, seats)
        job = Job(role or "", (), Bounds.of_lease(lease), wait=True, takes_over=True, health=health)
        return function(job=job._replace(seats=seats, unit=Tie.of(unit).unit), **given)

    return add_options(
        wrapped,
        click.argument("unit"),
        click.option("--role", metavar="ROLE", help="The role [the unit's name without .service]."),
        click.option(
            "--lease",
            type=SecondsRange(SHORTEST_LEASE_S, DAY_S),
            metavar="SECONDS",
            default=_LEASE_S,
            show_default=True,
            callback=whole_seconds,
            help="The time after which another node takes over if this node dies. A unit that loses its "
            "role has about half of it to stop.",
        ),
        max_option,
        health_options("UNIT", "and give the role back"),
    )


@click.group(
    cls=CommandGroup,
    short_help="Tie a systemd unit to a role, or untie it.",
    exits=(2,),
    example="polity service add nginx",
    no_args_is_help=False,
)
def service() -> None:
    """Tie a systemd unit to a role, so that it runs on one node, or untie it."""


@service.command(
    cls=Command,
    short_help="Run UNIT only while this node holds its role.",
    exits=(2, 5, 7, 8, 130),
    meanings={8: "no systemd, not root, or the unit does not start"},
    example="polity service add nginx --lease 3 --health-cmd 'curl -fsS localhost'",
)
@_with_job
@_dry_run_option
@json_option
@with_location
def add(job: Job, dry_run: bool, as_json: bool, location: Location) -> int:
    """Run the systemd service UNIT only while this node holds its role. Give the same line on each node.

    Never tie a unit that uses a shared disk: polity keeps only processes apart, so two nodes would mount the
    disk, which can destroy its file system.

    This writes a drop-in for UNIT, and the unit polity-service@UNIT, which stands by from now on and after
    each boot. If UNIT runs, it is stopped first. On a node without the role, starting UNIT does nothing. Its
    sockets, and units with BindsTo= and After= on it, move with it.

    If UNIT fails, or is stopped on the holder, the role moves on. A restart keeps the role. A second `add`
    replaces all options, and stops UNIT only if they differ.

    A failure shows in `polity log`, not in `systemctl --failed`. Only --health-cmd notices a start that
    hangs, or the end of what a Type=oneshot unit has started. Never use `systemctl freeze` on
    polity-service@UNIT: that also freezes the command that kills UNIT.
    """
    with open_invocation("service add", Options(as_json=as_json, location=location)) as invocation:
        inspection.check_systemd(as_root=not dry_run)
        tie, state = inspection.find(job.unit)
        inspection.check_unit(tie, state)
        job = job._replace(unit=tie.unit, role=job.role or tie.stem)
        check_seats(job.role, job.seats)
        if (other := install.tie_of_role(job.role)) not in (None, tie):
            raise BadInput(
                f"{other and other.unit} has the role {job.role} already, and a role runs one unit",
                hint=f"choose another --role, or give {tie.unit} BindsTo= and After= on that unit",
            )
        wanted = tie.files(
            _supervisor_command(job, location),
            sockets_of(state),
            kill_grace_s=job.bounds.kill_grace_s,
            is_oneshot=state["Type"] == "oneshot",
        )
        changes = install.plan(tie, wanted)
        data = {"unit": tie.unit, "role": job.role, "files": changes.paths}
        stops = bool(changes.paths) and state["ActiveState"] not in ("inactive", "failed")
        for caveat in inspection.caveats(tie, state):
            terminal.say(caveat)
        if dry_run:
            then = [f"would stop {tie.unit}"] * stops + [f"would enable and start {tie.supervisor}"]
            return invocation.report(_preview(data, changes, then))
        # Without a quorum the unit would stop, and start nowhere.
        session = invocation.connect()
        session.tenure_of(job.role, deadline=invocation.deadline)
        node = session.node
        invocation.close()
        if stops:
            terminal.say(f"stopping {tie.unit}, which starts again where {job.role} is held")
        install.add(tie, changes)
        for path in changes.written:
            terminal.say(f"wrote {path}")
        outcome, text = _wait_for_outcome(invocation, tie, job.role, node)
        return invocation.report(Answer({"outcome": outcome, **data}, text))


@service.command(
    cls=Command,
    short_help="Stop UNIT on this node, and untie it from its role.",
    exits=(2, 8, 130),
    meanings={8: "no systemd, or not root"},
    example="polity service remove nginx",
)
@click.argument("unit")
@_dry_run_option
@json_option
def remove(unit: str, dry_run: bool, as_json: bool) -> int:
    """Undo `polity service add` on this node: stop UNIT, give its role back, and delete polity's files.

    UNIT stays stopped. If it is enabled, the next boot starts it, whichever node holds the role.
    """
    with open_invocation("service remove", Options(as_json=as_json)) as invocation:
        Tie.of(unit)
        inspection.check_systemd(as_root=not dry_run)
        tie, state = inspection.find(unit)
        changes = install.plan(tie, {})
        data = {"unit": tie.unit, "files": changes.paths}
        if not changes.paths:
            return invocation.report(Answer({"outcome": "not_tied", **data}, f"{tie.unit} has no role here"))
        if dry_run:
            return invocation.report(_preview(data, changes, [f"would leave {tie.unit} stopped"]))
        install.remove(tie, changes)
        text = f"{tie.unit} is stopped, and has no role on this node any more."
        if state["UnitFileState"] == "enabled":
            text += (
                " It is enabled, so the next boot starts it, even if another node runs it. To prevent that: "
                f"`systemctl disable {shell_word(tie.unit)}`"
            )
        return invocation.report(Answer({"outcome": "removed", **data}, text))


@service.command(hidden=True)
@_with_job
@with_location
def supervise(job: Job, location: Location) -> int:
    """The command of the unit that `polity service add` writes. Those units outlive upgrades."""
    terminal.log_to_terminal(prefix="")
    terminal.never_wait_for_stderr()
    Supervisor(job, location.settings, StopSignal()).serve()
    return 0


def _supervisor_command(job: Job, location: Location) -> list[str]:
    """systemd passes on neither the environment nor the working directory of `add`."""
    script = os.path.abspath(sys.argv[0])
    program = [script] if os.path.basename(script) == "polity" else [sys.executable, "-P", "-m", "polity_cli"]
    values: dict[str, object] = {"role": job.role, "lease": job.bounds.lease_s, "max": job.seats}
    if job.health is not None:
        values |= dict(zip(_HEALTH, job.health, strict=True))
    for name, given, name_of_variable in zip(Location._fields, location, _VARIABLES, strict=True):
        if value := given or variable(os.environ, str(name_of_variable)):
            values[name] = os.path.abspath(expanded(value)) if name in _PATHS else value
    options = (f"--{name.replace('_', '-')}={value}" for name, value in values.items())
    return [*program, "service", "supervise", *options, "--", job.unit]


def _preview(data: dict[str, Any], changes: install.Changes, then: list[str]) -> Answer:
    lines = []
    for path, text in changes.written.items():
        lines += [f"would write {path}:", *(f"  {line}" for line in text.splitlines() if line)]
    lines += [f"would delete {path}" for path in changes.deleted]
    return Answer({"outcome": "dry_run", **data}, "\n".join([*lines, *then]))


def _wait_for_outcome(invocation: Invocation, tie: Tie, role: str, node: str) -> tuple[str, str]:
    """Wait until the unit runs or the node stands by. Returns the outcome and its text. Raises Unfit."""
    deadline, has_held = Deadline(invocation.options.timeout), False
    while True:
        own, unit = systemd.show([tie.supervisor, tie.unit], ["StatusText", "ActiveState"])
        status = own["StatusText"]
        holds = status.startswith(RUNS)
        if holds and unit["ActiveState"] == "active":
            return "running", f"{node} holds {role}, and runs {tie.unit}"
        if status.startswith(STANDS_BY) and not has_held:
            return "standing_by", f"{node} is {status}"
        if (has_held and not holds) or not deadline.left_s() or invocation.interruption.wait(_LOOK_S):
            break
        has_held |= holds
    if own["ActiveState"] == "active" and status and (holds or not has_held):
        return "waiting", f"{tie.unit} is tied to {role}, and does not run yet; polity says: {status}"
    units = f"-u {shell_word(tie.unit)} -u {shell_word(tie.supervisor)}"
    raise Unfit(f"{tie.unit} is tied to {role}, but does not start", hint=f"`journalctl {units}` says why")
