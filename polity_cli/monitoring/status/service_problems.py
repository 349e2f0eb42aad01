"""Finds the problems of a service. Each function in `_RULES` yields one or two kinds of problem."""

from collections.abc import Iterator

from polity_cli.core.consensus.tenure import PAUSED
from polity_cli.core.wire.report import LONGEST_START_S
from polity_cli.monitoring.status import service_hints
from polity_cli.monitoring.status.holder_problems import row_of, stuck_holders
from polity_cli.monitoring.status.kinds import ProblemKind
from polity_cli.monitoring.status.node_problems import duration
from polity_cli.monitoring.status.service_state import ServiceCase
from polity_cli.monitoring.status.work import Level, Problem, RoleFacts, Service, ServiceState
from polity_cli.monitoring.view.progress import ProgressState, progress_of_report
from polity_cli.monitoring.view.role_uses import HAND_OVER_S
from polity_cli.system.shell import shell_word


def evaluate_service(facts: RoleFacts, now_s: float) -> tuple[Service, list[Problem]]:
    """Return the row of a service, and its problems."""
    case = ServiceCase(facts, now_s)
    row = row_of(facts, case.state)._replace(is_up=case.is_up, stopping_on=case.stopping_on)
    problems = [*rule(case) for rule in _RULES]
    return row, problems


def _blocked(case: ServiceCase) -> Iterator[Problem]:
    """Report a service that cannot start because it may still be running on a previous holder."""
    for seat in case.blocked:
        node = str(seat.left_on)
        unblock = f"run `polity service unblock {shell_word(seat.name)}` for instructions"
        if seat.pin:
            text = f"{seat.name} is blocked: it is pinned to {node}, which does not report it as running"
            hint = (
                f"if {node} is only unreachable, the service is still running there. If it is down, {unblock}"
            )
        else:
            text = f"{seat.name} is blocked, because it may still be running on {node}"
            hint = (
                f"{seat.name} will start once {node} confirms that it has stopped. If {node} is down, or "
                f"the service was removed from it, {unblock}"
            )
        if node in case.facts.unfit:
            text += f": {case.facts.unfit[node]}"
        yield Problem(Level.ERROR, ProblemKind.BLOCKED, case.facts.role, text, hint)


def _stuck_holders(case: ServiceCase) -> Iterator[Problem]:
    """Report a holder that is down or idle, unless the service is blocked, where a recall would not help."""
    if not case.blocked:
        yield from stuck_holders(case.facts, Level.ERROR)


def _crashing(case: ServiceCase) -> Iterator[Problem]:
    if case.state is not ServiceState.CRASHING:
        return
    role = case.facts.role
    nodes = ", ".join(sorted({crash.node for crash in case.crashes}))
    text = f"{role} keeps failing on {nodes}: {case.crashes[0].reason}"
    hint = service_hints.for_crashes(case.facts, case.crashes[0].reason)
    yield Problem(Level.ERROR, ProblemKind.CRASHING, role, text, hint)


def _down(case: ServiceCase) -> Iterator[Problem]:
    """Report a service that no node holds, or is about to hold."""
    if case.state is not ServiceState.DOWN or case.blocked:
        return
    facts = case.facts
    seat = min(case.unfinished, key=lambda seat: seat.age_s(case.now_s))
    last_holder = seat.log[1].holder if len(seat.log) > 1 else None
    text = f"{facts.role} is down"
    if last_holder == PAUSED:
        text += ": no node has started it since it was resumed"
    elif reason := seat.reason_at(0):
        text += f": on {last_holder}, {reason}" if last_holder else f": {reason}"
    yield Problem(Level.ERROR, ProblemKind.DOWN, facts.role, text, service_hints.for_down(facts, seat))


def _no_standby(case: ServiceCase) -> Iterator[Problem]:
    facts = case.facts
    active_states = ServiceState.RUNNING, ServiceState.STARTING, ServiceState.STOPPED
    if not case.working or case.state not in active_states:
        return
    if facts.waiting is None or facts.waiting:
        return
    text = f"{facts.role} has no standby"
    if len(case.working) < case.seat_count:
        text += f"; {len(case.working)} of its {case.seat_count} instances are running"
    add_a_node = f"bring its other nodes back, or use the same {facts.command} on another node"
    yield Problem(
        Level.WARNING,
        ProblemKind.NO_STANDBY,
        facts.role,
        text,
        service_hints.why_none_waits(facts) or add_a_node,
    )


def _vacant_seat(case: ServiceCase) -> Iterator[Problem]:
    """Report a seat that stays vacant, although runs wait for it."""
    facts = case.facts
    if case.state is not ServiceState.RUNNING or not facts.waiting:
        return
    overdue = [seat for seat in case.unfinished if seat.age_s(case.now_s) >= HAND_OVER_S]
    if not overdue or len(case.working) >= case.seat_count:
        return
    text = f"only {len(case.working)} of the {case.seat_count} instances of {facts.role} are running"
    yield Problem(
        Level.WARNING,
        ProblemKind.VACANT_SEAT,
        facts.role,
        text,
        service_hints.why_none_starts(facts, overdue[0]),
    )


def _ineligible_nodes(case: ServiceCase) -> Iterator[Problem]:
    """Report each node that is not eligible to take over the service, or that cannot stop it."""
    if case.state is ServiceState.FINISHED:
        return
    role = case.facts.role
    blocking = {seat.left_on for seat in case.blocked}
    for node, why in case.facts.unfit.items():
        if node in blocking:  # `_blocked` has already reported the reason
            continue
        if node in case.facts.strays:
            text = f"{node} cannot stop {role}: {why}"
            hint = (
                "another node may start the service at the same time (split brain), so stop it manually on "
                f"{node} now"
            )
            yield Problem(Level.ERROR, ProblemKind.STRAY, role, text, hint, node)
        else:
            text = f"{node} is not eligible to take over {role}: {why}"
            yield Problem(
                Level.WARNING,
                ProblemKind.UNFIT,
                role,
                text,
                service_hints.for_unfit_node(case.facts, node),
                node,
            )


def _slow_starts(case: ServiceCase) -> Iterator[Problem]:
    """Report a service that is slow to come up, unless it is waiting for the previous holder to stop."""
    if case.stopping:
        return
    role = case.facts.role
    for node, work, *_ in case.facts.reported:
        state = progress_of_report(node, work).state
        is_unit_stopping = state is ProgressState.STOPPING and work.is_unit_stopping
        if work.is_pinned or not (state is ProgressState.STARTING or is_unit_stopping):
            continue
        summary = "still stopping" if is_unit_stopping else "not up"
        hint = f"if it takes longer than usual, see {service_hints.where_output_is(work)} on {node}"
        if work.phase_s >= LONGEST_START_S:
            text = f"{role} is {summary} on {node} after {duration(LONGEST_START_S)}"
            yield Problem(Level.ERROR, ProblemKind.SLOW_START, role, text, hint, node)
        elif work.phase_s >= HAND_OVER_S:
            text = f"{role} is {summary} on {node} after {duration(HAND_OVER_S)}"
            yield Problem(Level.WARNING, ProblemKind.NOT_UP, role, text, hint, node)


def _stopped_for_job(case: ServiceCase) -> Iterator[Problem]:
    role = case.facts.role
    for node, work, *_ in case.facts.reported:
        if work.is_running and work.is_down and not work.is_pinned:
            text = f"{role} is stopped on {node} while one of its jobs is running"
            hint = (
                "`polity job list` shows the job. If the job exits without starting the service, the "
                "service moves to another node"
            )
            yield Problem(Level.WARNING, ProblemKind.NOT_UP, role, text, hint, node)


_RULES = (
    _blocked,
    _stuck_holders,
    _crashing,
    _down,
    _no_standby,
    _vacant_seat,
    _ineligible_nodes,
    _slow_starts,
    _stopped_for_job,
)
