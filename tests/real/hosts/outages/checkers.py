"""Pure judges of what was seen. Each yields its findings.

O1  No service, mount, address or job is on more nodes than it has seats.
O2  Work keeps its process, unless an action may stop just that work.
O3  Exit codes are true. After 0, the promise holds; so it does after the repeat of an interrupted command.
O4  A command changes only what it names, a refusal changes nothing, and no drop-in is left behind.
O5  The work comes to rest, and `polity status` then says what the machines do.
O6  After all faults have ended, the hints bring all work back.
O7  No command and no unit prints a traceback.
O8  Once faults end, each service that has an eligible node returns before the operator follows any hint.
O9  A server that fails its health checks is gone in bounded time, and status reports a full disk.
O10 `service add` leaves a resource running unmanaged only if it fails, and reports that.

`writes.py` has the claims about data.
"""

from collections import defaultdict
from collections.abc import Iterator

from tests.real.hosts.outages.contracts import (
    is_planned,
    is_refusal,
    may_change,
    may_end_halfway,
    may_stop,
    setting_of,
)
from tests.real.hosts.outages.promises import keeps_promise
from tests.real.hosts.outages.steps import TIMEOUT_S, Action, Result
from tests.real.hosts.outages.view import COLD, ELECTED, JOBS, MOUNT, POOL, ROLES, SECOND_SEAT, View

_EXIT_CODES = (0, 2, 3, 4, 5, 6, 7, 8)
_SAVING_SERVERS = ("db.service", "web.service", "pool.service")
_OF_A_STOPPED_JOB = (122, 123, 130, 143)


def on_two_nodes(first: dict, second: dict) -> Iterator[str]:
    """A look reads one host after the other, so only what two looks have seen was there at the same time."""
    nodes = defaultdict(list)
    for node, running in first.items():
        for member, _ in running.items() & second[node].items():
            nodes[member].append(node)
    for member, having in nodes.items():
        if len(having) > (2 if member == f"{POOL}.service" else 1):
            yield f"O1: {member} is on {' and '.join(having)}"


def check_step(results: list[Result], before: View, after: View) -> Iterator[str]:
    """`before` and `after` are at rest."""
    effective = [result for result in results if _may_have_acted(result, before, after)]
    crossed = filter(may_end_halfway, results) if len(results) > 1 else ()
    yield from _lost_work([*effective, *crossed], before, after)
    yield from _wrong_failures(results, before)
    yield from _broken_promises(effective, before, after)
    yield from _unasked_changes(effective, before, after)
    yield from _wrong_drop_ins(after)
    yield from _silently_unmanaged(effective, after)
    for result in results:
        if result.action.verb in ("hang", "fill disk") and result.exit_code != 0:
            yield f"O9: {result.action.target} is unhealthy on {result.action.node}, but keeps running"


def planned_stops(results: list[Result], before: View, after: View) -> Iterator[tuple[str, str]]:
    """Yield the node and the name of each server that must have saved its data during a step."""
    if not all(is_planned(result.action, before) for result in results):
        return
    for node, machine in before.machines.items():
        for role in machine.services:
            if before.may_fail(role):
                continue
            for unit in machine.work(role).intersection(_SAVING_SERVERS):
                if machine.running[unit] != after.machines[node].running.get(unit):
                    yield node, unit.removesuffix(".service")


def _may_have_acted(result: Result, before: View, after: View) -> bool:
    """A repeated command may refuse because the first one has done it all."""
    if result.is_repeated and result.action.verb == "job run":
        return True
    return not is_refusal(result, before) or (result.is_repeated and keeps_promise(result, before, after))


def _lost_work(effective: list[Result], before: View, after: View) -> Iterator[str]:
    unpinned = _without_pins(
        before, [result.action.role for result in effective if result.action.verb == "unpin"]
    )
    for node, machine in before.machines.items():
        failing = [role for role in machine.services if before.may_fail(role) and not machine.runs(role)]
        for member, _ in machine.running.items() - after.machines[node].running.items():
            if any(member in machine.members(role) for role in failing):
                continue
            views = [unpinned]
            if len(effective) > 1:
                views += [
                    _with_service(unpinned, it.action) for it in effective if it.action.verb == "service add"
                ]
            if not any(may_stop(it.action, view, node, member) for it in effective for view in views):
                yield f"O2: {member} was stopped on {node}"


def _with_service(view: View, add: Action) -> View:
    """The view that a second command may meet after this `add`."""
    machine = view.machines[add.node]
    machine = machine._replace(services=machine.services | {add.role: add.line})
    return view._replace(machines=view.machines | {add.node: machine})


def _without_pins(view: View, roles: list[str]) -> View:
    """The view that the second of two commands may meet. The role "" stands for all."""
    work = view.status["work"]
    pins = [row for row in work["pinned"] if not {"", row["name"]}.intersection(roles)]
    return view._replace(status=view.status | {"work": work | {"pinned": pins}})


def _disturbs(action: Action) -> bool:
    """Whether another command may find a voter missing meanwhile."""
    restarts_agent = action.verb == "upgrade" or (action.verb in ("init", "join") and bool(action.target))
    return restarts_agent or not action.is_polity


def _wrong_failures(results: list[Result], before: View) -> Iterator[str]:
    is_calm = before.is_whole and (len(results) == 1 or not any(_disturbs(it.action) for it in results))
    for action, exit_code, *_ in results:
        if not action.is_polity or (action.verb in ("job run", "run") and exit_code in _OF_A_STOPPED_JOB):
            continue
        if exit_code not in _EXIT_CODES:
            yield f"O3: exit code {exit_code} of {action}"
        elif exit_code in (5, 6, 7) and is_calm and action.timeout_s == TIMEOUT_S:
            yield f"O3: all nodes are well, despite exit code {exit_code} of {action}"
        elif exit_code == 0 and "--health-cmd=false" in action.words:
            yield f"O3: a failing check was accepted by {action}"


def _broken_promises(effective: list[Result], before: View, after: View) -> Iterator[str]:
    """Of two actions on the same work, the later one may undo the earlier one."""
    if before.has_quorum and not after.has_quorum:
        return  # the status is that of before
    broken = [it for it in effective if it.exit_code == 0 and not keeps_promise(it, before, after)]
    for result in broken:
        if not any(_may_undo(other, result, before) for other in effective if other not in broken):
            yield f"O3: exit code 0 is not true of {result.action}"


def _may_undo(later: Result, earlier: Result, before: View) -> bool:
    roles = {later.action.role, earlier.action.role}
    if earlier.action.verb == "pin" and later.action.verb in ("transfer", "recall", "resign", "rebalance"):
        return earlier.action.role in before.marked("paused")
    return len(roles) == 1 or "" in roles or roles == {COLD, "db"}


def _unasked_changes(effective: list[Result], before: View, after: View) -> Iterator[str]:
    old = _settings(before)
    new = _settings(after)
    for kind, name in sorted({key for key, _ in old.items() ^ new.items()}):
        was_known = before.has_quorum or kind in ("service", "job", "option")
        was_set = (kind, name) in old
        if was_known and not any(may_change(it.action, kind, name, was_set=was_set) for it in effective):
            yield f"O4: {kind} {name} went from {old.get((kind, name))} to {new.get((kind, name))}"


def _settings(view: View) -> dict:
    settings = {("holder", ELECTED): view.holder(ELECTED)}
    settings |= {("electorate", key): view.status["electorate"][key] for key in ("polity", "rule")}
    for mark in ("pinned", "paused", "drained"):
        settings |= {(mark, name): True for name in view.marked(mark)}
    for node, machine in view.machines.items():
        settings |= {("service", f"{role} on {node}"): line for role, line in machine.services.items()}
        settings |= {("job", f"{role} on {node}"): line for role, line in machine.jobs.items()}
        settings |= {("option", f"{setting_of(option)} on {node}"): option for option in machine.options}
    return settings


def _silently_unmanaged(effective: list[Result], after: View) -> Iterator[str]:
    if any("--keep-running" in result.action.words for result in effective):
        return
    for action, exit_code, output, *_ in effective:
        if action.verb == "service add" and (exit_code == 0 or "does not manage it" not in output):
            for member in sorted(action.line.members & after.machines[action.node].loose):
                yield f"O10: {member} runs unmanaged on {action.node}, but `add` has not reported that"


def _wrong_drop_ins(view: View) -> Iterator[str]:
    for node, machine in view.machines.items():
        units = {unit for line in machine.services.values() for unit in line.units}
        if units != machine.guarded:
            yield f"O4: {node} has tied {sorted(units)}, but drop-ins for {sorted(machine.guarded)}"


def unrest(view: View) -> Iterator[str]:
    """Yields what still moves, or differs from the status. That is a finding only if it lasts."""
    if view.undissolved:
        return  # each of two polities has its own status
    yield from work_without_quorum(view)
    for node, machine in view.machines.items():
        for unit in machine.in_transition:
            yield f"O5: {unit} is still starting or stopping on {node}"
    if len(view.working(POOL)) > view.seats(POOL):
        yield f"O1: {POOL} is on {view.working(POOL)}, with one seat"
    if not view.has_quorum:
        if view.exit_code != 5:
            yield f"O5: status exits with {view.exit_code} without a quorum"
        return
    has_errors = any(problem["level"] == "error" for problem in view.problems)
    if view.exit_code != (3 if has_errors else 0):
        yield f"O5: status exits with {view.exit_code}"
        return
    reporting = {
        row["node"] for row in view.status["nodes"] if row["has_report"] and row["status"] == "alive"
    }
    has_process = any(view.machines[node].runs_cold_backup for node in view.connected)
    if (has_process or view.row(COLD).get("state") == "running") and view.runs("db"):
        yield "O5: the cold backup does not end"
    uses_disk = any(MOUNT in machine.work("db") for machine in view.machines.values())
    if view.is_disk_full and uses_disk and not view.has_problem("db", "data_unwritable"):
        yield "O9: the disk of db is full, but status reports no error"
    if missing := set(view.connected) - reporting:
        yield f"O5: status has no report of {sorted(missing)}"
    for role in ROLES:
        if why := _service_differs(view, role):
            yield f"O5: status calls {role} {view.row(role).get('state')}, {why}"
    for role in JOBS:
        listed = set(view.row(role).get("nodes", ()))
        if wrong := listed.symmetric_difference(view.having(role)).intersection(view.connected):
            yield f"O5: status errs in whether {sorted(wrong)} have the job {role}"


def work_without_quorum(view: View) -> Iterator[str]:
    for role in set(ROLES) - view.unheard:
        for node in view.working(role):
            has_quorum = view.has_quorum and node in view.connected
            if not has_quorum and not view.is_pinned(role, node):
                yield f"O5: {role} runs on {node} without a quorum or a pin"


def _service_differs(view: View, role: str) -> str:
    row = view.row(role)
    state = row.get("state")
    holders = set(view.holders(role))
    is_pinned = role in view.marked("pinned")
    if others := set(view.working(role)).intersection(view.connected) - holders:
        return f"but it is on {sorted(others)}"
    if strangers := set(view.standbys(role)) - set(view.having(role)):
        return f"with the standbys {sorted(strangers)}, which do not have it"
    if state in (None, "paused"):
        return ""
    up = {node for node in view.connected if set(row["members"]) <= set(view.machines[node].running)}
    is_up = bool(holders & up)
    if view.is_stranded(role) and view.has_problem(role, "idle"):
        return ""
    if role == POOL and is_up:
        return _seats_differ(view, holders - up)
    if state == "running":
        return "" if is_up else f"but it is not on {sorted(holders)}"
    if state == "crashing" and is_up:  # the verdict outlasts the crashes
        return ""
    if view.runs(role):
        return "but it runs"
    if (is_pinned and row["is_stopped"]) or view.may_fail(role):
        return ""
    if role == "db" and any(view.machines[node].runs_long_backup for node in holders):
        return ""
    if view.exit_code == 0 or state == "starting":
        return "and nothing starts"
    if view.has_problem(role, "blocked"):
        has_cause = not view.is_whole or view.is_blocked_by_removal(role)
        return "" if has_cause else "and blocked, although all nodes are there"
    if view.standbys(role):
        return f"although {view.standbys(role)} stand by"
    return _missing_supervisors(view, role)


def _missing_supervisors(view: View, role: str) -> str:
    """Only between two terms may a supervisor neither stand by, nor give a reason."""
    nodes = sorted(set(view.having(role)).intersection(view.connected))
    hints = [problem["hint"] for problem in view.problems if problem["role"] == role]
    if nodes and any(hint.startswith("there is no standby") for hint in hints):
        return f"and does not say why {nodes} do not stand by"
    return ""


def _seats_differ(view: View, idle_holders: set[str]) -> str:
    """Judges `POOL` while one of its seats works."""
    if POOL in view.marked("pinned") or view.may_fail(POOL):
        return ""
    if view.has_problem(POOL, "blocked") and (not view.is_whole or view.is_blocked_by_removal(POOL)):
        return ""
    if idle := idle_holders.intersection(view.connected):
        return f"but it is not on {sorted(idle)}"
    ready = [node for node in view.standbys(POOL) if view.machines[node].services[POOL].values("--max")]
    if ready and len(view.working(POOL)) < 2 and SECOND_SEAT not in view.marked("paused"):
        return f"with a free seat, although {ready} stand by"
    return "" if idle_holders or view.row(POOL)["state"] in ("running", "crashing") else "but it runs"


def not_returned(view: View) -> Iterator[str]:
    """Yields each service that is down after all faults have ended, although nothing forbids its start."""
    for role in ROLES:
        is_forbidden = role in view.marked("pinned") or role in view.marked("paused")
        needs_operator = view.is_blocked_by_removal(role) or view.is_stranded(role)
        if not (view.runs(role) or is_forbidden or needs_operator) and (nodes := view.eligible(role)):
            yield f"O8: {role} does not return by itself, although {nodes} could run it"


def missing_work(view: View) -> Iterator[str]:
    """Yields what is still wrong at the end of a healing."""
    for role in ROLES:
        if view.having(role) and not view.runs(role):
            yield f"O6: {role} runs nowhere"
        elif idle := set(view.having(role)) - {*view.holders(role), *view.standbys(role)}:
            yield f"O6: {sorted(idle)} do not stand by for {role}"
    for problem in view.problems:
        if problem["level"] == "error" and problem["kind"] != "crashing":
            yield f"O6: {problem['text']}; the hint is: {problem['hint']}"


def tracebacks(outputs: dict[str, str]) -> Iterator[str]:
    for source, text in outputs.items():
        for sign in ("Traceback (most recent call last)", "POLITY_DEBUG"):
            if (start := text.find(sign)) >= 0:
                yield f"O7: {source}: {text[max(0, start - 300) : start + 3000]}"
