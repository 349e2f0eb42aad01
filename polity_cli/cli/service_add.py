"""What `polity service add` does with its options: checks them, writes the files, and awaits the result."""

import os
import sys
from collections.abc import Sequence
from contextlib import nullcontext
from math import inf
from typing import Any

from polity_cli.cli import terminal
from polity_cli.cli.answer import Answer
from polity_cli.cli.invocation import Invocation
from polity_cli.cli.options import Location
from polity_cli.client.drains import check_unreserved
from polity_cli.client.seats import check_seats
from polity_cli.client.session import Session
from polity_cli.config.environment import variable
from polity_cli.config.paths import expanded
from polity_cli.consensus.shell import shell_line
from polity_cli.errors import NoQuorum, NotFounded, SerfError, Unfit
from polity_cli.run.job import Bounds, Job
from polity_cli.system import systemd
from polity_cli.system.clock import Deadline
from polity_cli.system.systemd import State
from polity_cli.system.unit_files import Changes
from polity_cli.units import admission, inspection, install, layout, neighbours
from polity_cli.units.addresses import Address
from polity_cli.units.adoption import Adoption
from polity_cli.units.bulletin import BLOCKED, RUNS, STANDS_BY, UNFIT
from polity_cli.units.definition import Definition, Fence, fed_for_s, fenced_bounds
from polity_cli.units.install import Plan, Way
from polity_cli.units.members import UNCHECKED
from polity_cli.units.tie import Tie
from polity_cli.units.watchdog_devices import TIMEOUTS_S

HEALTH = ("health_cmd", "health_interval", "health_timeout", "health_retries", "health_start_period")
_LOOK_S = 0.1
"""How often `add` looks whether the node has won the role or stands by. Each look costs a process."""
_VARIABLES = Location(
    "SERF_RPC_ADDR", "POLITY_RPC_AUTH_FILE", "POLITY_STATE_DIR", "POLITY_NAMESPACE", "POLITY_CONFIG"
)
_PATHS = ("rpc_auth_file", "state_dir", "config")


def carry_out(
    invocation: Invocation, job: Job, definition: Definition, dropped: Sequence[str], *, dry_run: bool
) -> Answer:
    """Check the line, tie its members, and wait until they run or the node stands by. Raises PolityError."""
    inspection.check_systemd(as_root=not dry_run)
    states = inspection.find(definition.units)
    definition = definition._replace(units=tuple(states))
    admission.check_node(definition, states, invocation.settings.state_dir)
    tie, definition = admission.choose_tie(definition, dropped)
    admission.check_fence(tie, definition)
    job = job._replace(role=check_unreserved(definition.role))
    check_seats(job.role, job.seats)
    options = _options(job, definition, invocation.options.location)
    command = [*own_program(), "service", "supervise", *options, "--", *definition.units]
    _warn(definition, states, options)
    session = _checked_session(invocation, tie, definition, is_optional=dry_run)
    with nullcontext() if dry_run else layout.changing():
        plan = install.plan(tie, command, states, lambda: Adoption(job).obstacle(session) if session else "")
        invocation.close()
        changes = layout.plan(tie, layout.wanted_files(tie, command))
        data = {
            **facts_of(definition),
            "role": job.role,
            "files": changes.paths,
            "interrupts": plan.interrupts,
        }
        note = "\n".join(stop_times(definition, job.bounds, states))
        if dry_run or session is None:
            return preview(data, changes, _effects(plan, tie, definition, "would"))._replace(note=note)
        if plan.running or plan.cause:
            for line in _effects(plan, tie, definition, "polity will"):
                terminal.say(line)
        install.add(tie, definition, changes, plan.way)
    for path in changes.written:
        terminal.say(f"wrote {path}")
    outcome, text = _wait_for_outcome(invocation, tie, definition, session.node)
    if invocation.options.as_json:
        for line in note.splitlines():
            terminal.say(line)
    return Answer({"outcome": outcome, **data}, text, note=note)


def _warn(definition: Definition, states: dict[str, State], options: list[str]) -> None:
    for state in states.values():
        for caveat in inspection.caveats(definition, state):
            terminal.say(f"warning: {caveat}")
    for problem, hint in neighbours.left_behind(definition, states, options):
        terminal.say(f"warning: {problem}")
        terminal.say(f"  {hint}")


def _checked_session(
    invocation: Invocation, tie: Tie, definition: Definition, *, is_optional: bool
) -> Session | None:
    """Ask the other nodes about this line. A dry run also works without them, and then gets None."""
    try:
        session = invocation.connect()
        timeout_s = invocation.options.timeout
        warnings = admission.check_cluster(session, tie, definition, invocation.interruption, timeout_s)
    except (SerfError, NoQuorum, NotFounded) as error:
        if not is_optional:
            raise
        terminal.say(f"warning: the other nodes were not asked: {error}")
        return None
    for warning in warnings:
        terminal.say(f"warning: {warning}")
    return session


def _effects(plan: Plan, tie: Tie, definition: Definition, will: str) -> list[str]:
    """Say what the plan does to running work."""
    running = ", ".join(plan.running)
    if plan.way is Way.KEEP:
        return []
    if plan.way is Way.ADOPT:
        return [f"{will} adopt {running} without a restart"]
    if plan.way is Way.RELOAD and plan.holds:
        if plan.cause:
            return [f"{will} restart {definition.text}, because {plan.cause}"]
        return [f"{will} change the line without a restart"]
    lines = []
    if running:
        lines.append(f"{will} stop {running} on this node, because {plan.cause or 'it only stands by'}")
    if plan.way is Way.START:
        lines.append(f"{will} enable and start {tie.supervisor}")
    elif plan.cause and not plan.holds:
        lines.append(
            f"on the holder of {definition.role}, this line needs a restart if {plan.cause} there too"
        )
    return lines


def facts_of(definition: Definition) -> dict[str, Any]:
    """Return the keys of a JSON answer that name the members."""
    last = (definition.services or definition.mounts or [""])[-1]
    return {"unit": last, "members": [*definition.addresses, *definition.units]}


def stop_times(definition: Definition, bounds: Bounds, states: dict[str, State]) -> list[str]:
    """Say how long a stop may take, with a quorum and without."""
    if not states:
        return []
    times = ", and ".join(_own_time(unit, state) for unit, state in states.items())
    planned = f"in a planned stop, polity waits {times}"
    if definition.patience_s < inf:
        planned += f", but {definition.patience_s:g} s in all"
    return [planned, f"without a quorum, {_time_without_quorum(definition, bounds)}"]


def _own_time(unit: str, state: State) -> str:
    limit = state["TimeoutStopUSec"] or state["TimeoutUSec"]
    return f"as long as {unit} needs to stop" if limit == "infinity" else f"up to {limit} for {unit}"


def _time_without_quorum(definition: Definition, bounds: Bounds) -> str:
    if definition.fence == Fence.MANUAL:
        return "it waits as long. No other node takes over until this one is back, or you unblock the role"
    if definition.fence == Fence.WATCHDOG:
        timeout_s = TIMEOUTS_S[0]
        lock = fenced_bounds(bounds, timeout_s)
        reset_s = int(fed_for_s(lock, timeout_s) + timeout_s - lock.grace_s)
        kill = f"a stop may take {lock.kill_grace_s:.3g} s before KILL"
        return f"{kill}, and about {reset_s} s before this machine is reset"
    kill = f"a stop may take {bounds.kill_grace_s:g} s before KILL"
    return f"{kill}, and about {bounds.lease_s - bounds.grace_s:g} s before another node starts"


def own_program() -> list[str]:
    script = os.path.abspath(sys.argv[0])
    return [script] if os.path.basename(script) == "polity" else [sys.executable, "-P", "-m", "polity_cli"]


def lasting_location(location: Location) -> dict[str, str]:
    """Return the location as options. systemd passes on neither environment nor working directory."""
    values = {}
    for name, given, name_of_variable in zip(Location._fields, location, _VARIABLES, strict=True):
        if value := given or variable(os.environ, str(name_of_variable)):
            values[name] = os.path.abspath(expanded(value)) if name in _PATHS else value
    return values


def _options(job: Job, definition: Definition, location: Location) -> list[str]:
    """Return the options of the supervisor's command."""
    values: dict[str, object] = {"role": definition.role, "lease": job.bounds.lease_s, "max": job.seats}
    if job.health is not None:
        values |= dict(zip(HEALTH, job.health, strict=True))
    values |= lasting_location(location)
    values["fence"] = definition.fence
    values["stop_timeout"] = definition.stop_timeout_s
    values["restarts"] = definition.restarts
    values["prefer"] = definition.prefer
    pairs = [*values.items(), *(("ip", address) for address in definition.addresses)]
    pairs += [("interface", card) for card in definition.interfaces]
    return [f"--{name.replace('_', '-')}={value}" for name, value in pairs if value is not None]


def preview(data: dict[str, Any], changes: Changes, then: list[str]) -> Answer:
    """Return the answer of a dry run: the changes of files, and the lines in `then`."""
    lines = []
    for path, text in changes.written.items():
        lines += [f"would write {path}:", *(f"  {line}" for line in text.splitlines() if line)]
    lines += [f"would delete {path}" for path in changes.deleted]
    return Answer({"outcome": "dry_run", **data}, "\n".join([*lines, *then]))


def _wait_for_outcome(invocation: Invocation, tie: Tie, definition: Definition, node: str) -> tuple[str, str]:
    """Wait until the members run or the node stands by. Returns the outcome and its text. Raises Unfit."""
    names = [tie.supervisor, *definition.units]
    tied = f"{definition.text} is tied to {definition.role}"
    journal = f"`journalctl {' '.join(f'-u {shell_line([name])}' for name in names)}`"
    deadline = Deadline(invocation.options.timeout)
    has_held = False
    while True:
        own, *units = systemd.show(names, ["StatusText", "ActiveState", "SubState"])
        status = own["StatusText"]
        holds = status.startswith(RUNS)
        is_up = all(unit["ActiveState"] == "active" for unit in units)
        if holds and is_up and all(Address(text).present() for text in definition.addresses):
            return "running", f"{node} holds {definition.role}, and runs {definition.text}"
        if (has_held and not holds) or own["SubState"] in ("auto-restart", "failed", "dead"):
            raise Unfit(f"{tied}, but does not start", hint=f"{journal} says why")
        if status.startswith(STANDS_BY):
            return "standing_by", f"{node} is {status}"
        if status.startswith(UNFIT):
            raise Unfit(
                f"{tied}, but {node} {status}", hint="the node stands by as soon as that is corrected"
            )
        is_blocked = status.startswith(BLOCKED) and UNCHECKED not in status  # a first look may only be slow
        if is_blocked or not deadline.left_s() or invocation.interruption.wait(_LOOK_S):
            why = "is still starting" if holds or not status else f"does not run yet; polity says: {status}"
            return "waiting", f"{tied}, and {why}. {journal} shows the progress"
        has_held |= holds
