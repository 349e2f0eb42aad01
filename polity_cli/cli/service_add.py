"""What `polity service add` does with its options: checks them, writes the files, and awaits the result."""

import os
import sys
from math import inf
from typing import Any

from polity_cli.cli import terminal
from polity_cli.cli.answer import Answer
from polity_cli.cli.invocation import Invocation
from polity_cli.cli.options import Location
from polity_cli.client.drains import check_unreserved
from polity_cli.client.seats import check_seats
from polity_cli.config.environment import variable
from polity_cli.config.paths import expanded
from polity_cli.consensus.shell import shell_word
from polity_cli.errors import Unfit
from polity_cli.run.job import Bounds, Job
from polity_cli.system import systemd
from polity_cli.system.clock import Deadline
from polity_cli.system.systemd import State
from polity_cli.system.unit_files import Changes
from polity_cli.units import admission, inspection, install, layout, neighbours
from polity_cli.units.definition import Definition, Fence, fed_for_s, fenced_bounds
from polity_cli.units.members import UNCHECKED, Members, is_down
from polity_cli.units.supervisor import BLOCKED, RUNS, STANDS_BY, UNFIT
from polity_cli.units.watchdog_owner import TIMEOUTS_S

HEALTH = ("health_cmd", "health_interval", "health_timeout", "health_retries", "health_start_period")
_LOOK_S = 0.1
"""How often `add` looks whether the node has won the role or stands by. Each look costs a process."""
_VARIABLES = Location(
    "SERF_RPC_ADDR", "POLITY_RPC_AUTH_FILE", "POLITY_STATE_DIR", "POLITY_NAMESPACE", "POLITY_CONFIG"
)
_PATHS = ("rpc_auth_file", "state_dir", "config")


def carry_out(invocation: Invocation, job: Job, definition: Definition, *, dry_run: bool) -> Answer:
    inspection.check_systemd(as_root=not dry_run)
    states = inspection.find(definition.units)
    definition = definition._replace(units=tuple(states))
    admission.check_node(definition, states, invocation.settings.state_dir)
    tie, definition = admission.choose_tie(definition)
    role = check_unreserved(definition.role)
    check_seats(role, job.seats)
    options = _options(job, definition, invocation.options.location)
    command = [*own_program(), "service", "supervise", *options, "--", *definition.units]
    wanted = layout.wanted_files(tie, command)
    changes, restarts = layout.plan(tie, wanted), not install.keeps_running(tie, command)
    data = {**facts_of(definition), "role": role, "files": changes.paths}
    running = [unit for unit, state in states.items() if restarts and not is_down(state)]
    for state in states.values():
        for caveat in inspection.caveats(definition, state):
            terminal.say(f"warning: {caveat}")
    for problem, hint in neighbours.left_behind(definition, states, options):
        terminal.say(f"warning: {problem}")
        terminal.say(f"  {hint}")
    for line in stop_times(definition, job.bounds, states):
        terminal.say(line)
    if dry_run:
        then = [*(f"would stop {unit}" for unit in running), f"would enable and start {tie.supervisor}"]
        return preview(data, changes, then)
    session = invocation.connect()
    node = session.node
    timeout_s = invocation.options.timeout
    for warning in admission.check_cluster(session, tie, definition, invocation.interruption, timeout_s):
        terminal.say(f"warning: {warning}")
    invocation.close()
    if running:
        terminal.say(f"stopping {', '.join(running)}, to start again where {role} is held")
    with layout.changing():
        install.add(tie, definition, changes, restarts=restarts)
    for path in changes.written:
        terminal.say(f"wrote {path}")
    outcome, text = _wait_for_outcome(invocation, Members(tie, definition), node)
    return Answer({"outcome": outcome, **data}, text)


def facts_of(definition: Definition) -> dict[str, Any]:
    """For JSON."""
    last = (definition.services or definition.mounts or [""])[-1]
    return {"unit": last, "members": [*definition.addresses, *definition.units]}


def stop_times(definition: Definition, bounds: Bounds, states: dict[str, State]) -> list[str]:
    if not states:
        return []
    if definition.is_plain:
        calm = f"{bounds.longest_s - bounds.beat_s:g} s before KILL; --stop-timeout gives more"
    else:
        calm = ", ".join(
            f"{it['TimeoutStopUSec'] or it['TimeoutUSec']} for {unit}" for unit, it in states.items()
        )
        calm += f", and {definition.patience_s:g} s in all" if definition.patience_s < inf else ""
    if definition.fence == Fence.MANUAL:
        hurried = f"{calm}. No other node takes over until this node is back, or a person unblocks the role"
    elif definition.fence == Fence.WATCHDOG:
        lock = fenced_bounds(bounds, timeout_s := TIMEOUTS_S[0])
        reset_s = fed_for_s(lock, timeout_s) + timeout_s - lock.grace_s
        hurried = (
            f"{lock.kill_grace_s:.3g} s before KILL, and about {int(reset_s)} s before this machine is reset"
        )
    else:
        rest_s = bounds.lease_s - bounds.grace_s
        hurried = f"{bounds.kill_grace_s:g} s before KILL, and about {rest_s:g} s before another node starts"
    return [f"with a quorum, a stop may take {calm}", f"without a quorum, a stop may take {hurried}"]


def own_program() -> list[str]:
    script = os.path.abspath(sys.argv[0])
    return [script] if os.path.basename(script) == "polity" else [sys.executable, "-P", "-m", "polity_cli"]


def lasting_location(location: Location) -> dict[str, str]:
    """systemd passes on neither the environment nor the working directory of `add`."""
    values = {}
    for name, given, name_of_variable in zip(Location._fields, location, _VARIABLES, strict=True):
        if value := given or variable(os.environ, str(name_of_variable)):
            values[name] = os.path.abspath(expanded(value)) if name in _PATHS else value
    return values


def _options(job: Job, definition: Definition, location: Location) -> list[str]:
    values: dict[str, object] = {"role": definition.role, "lease": job.bounds.lease_s, "max": job.seats}
    if job.health is not None:
        values |= dict(zip(HEALTH, job.health, strict=True))
    values |= lasting_location(location)
    values |= {"fence": definition.fence, "stop_timeout": definition.stop_timeout_s}
    values["restarts"] = definition.restarts
    pairs = [*values.items(), *(("ip", address) for address in definition.addresses)]
    return [f"--{name.replace('_', '-')}={value}" for name, value in pairs if value is not None]


def preview(data: dict[str, Any], changes: Changes, then: list[str]) -> Answer:
    lines = []
    for path, text in changes.written.items():
        lines += [f"would write {path}:", *(f"  {line}" for line in text.splitlines() if line)]
    lines += [f"would delete {path}" for path in changes.deleted]
    return Answer({"outcome": "dry_run", **data}, "\n".join([*lines, *then]))


def _wait_for_outcome(invocation: Invocation, members: Members, node: str) -> tuple[str, str]:
    """Wait until the members run or the node stands by. Returns the outcome and its text. Raises Unfit."""
    definition, names = members.definition, [members.tie.supervisor, *members.definition.units]
    tied = f"{definition.text} is tied to {definition.role}"
    journal = f"`journalctl {' '.join(f'-u {shell_word(name)}' for name in names)}`"
    deadline, has_held = Deadline(invocation.options.timeout), False
    while True:
        own, *units = systemd.show(names, ["StatusText", "ActiveState", "SubState"])
        status = own["StatusText"]
        holds = status.startswith(RUNS)
        is_up = all(unit["ActiveState"] == "active" for unit in units)
        if holds and is_up and all(address.present() for address in members.addresses):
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
