"""The part of `judge.py` for services. Each of `_RULES` yields the problems of one kind, or of two."""

from collections.abc import Iterator

from polity_cli.client.reports import clear_words
from polity_cli.consensus.shell import shell_line, shell_word
from polity_cli.run.reasons import Cause, ending_of
from polity_cli.status.judge_holders import row_of, stuck_holders
from polity_cli.status.judge_nodes import duration
from polity_cli.status.kinds import ProblemKind
from polity_cli.status.service_state import ServiceCase
from polity_cli.status.work import HAND_OVER_S, Level, Problem, RoleFacts, SeatFacts, Service, ServiceState
from polity_cli.wire.report import LONGEST_START_S, Origin, Phase, WorkReport


def judge_service(facts: RoleFacts, now_s: float) -> tuple[Service, list[Problem]]:
    """Return the row of a service, and its problems."""
    case = ServiceCase(facts, now_s)
    row = row_of(facts, case.state)
    row.is_up = case.is_up
    problems = [problem for rule in _RULES for problem in rule(case)]
    return row, problems


# The rules


def _blocked(case: ServiceCase) -> Iterator[Problem]:
    """Report work that may still be on an earlier holder, so that no other node starts it."""
    for seat in case.blocked:
        node = str(seat.left_on)
        unblock = f"`polity service unblock {shell_word(seat.name)}` says what to do"
        if seat.pin:
            text = f"{seat.name} is blocked: it is pinned to {node}, which does not report that it runs it"
            hint = f"if {node} is only cut off, it keeps working. If it is dead, {unblock}"
        else:
            text = f"{seat.name} is blocked, because its work may still be on {node}"
            hint = (
                f"{seat.name} starts once {node} has stopped that work. "
                f"If {node} does not answer, or no longer has the service, {unblock}"
            )
        if node in case.facts.unfit:
            text += f": {case.facts.unfit[node]}"
        yield Problem(Level.ERROR, ProblemKind.BLOCKED, case.facts.role, text, hint)


def _stuck_holders(case: ServiceCase) -> Iterator[Problem]:
    """Report a holder that does no work. Beside a block, the advice to recall the role would not help."""
    if not case.blocked:
        yield from stuck_holders(case.facts, Level.ERROR)


def _crashing(case: ServiceCase) -> Iterator[Problem]:
    if case.state is not ServiceState.CRASHING:
        return
    role = case.facts.role
    nodes = ", ".join(sorted({crash.node for crash in case.crashes}))
    text = f"{role} fails again and again, on {nodes}: {case.crashes[0].reason}"
    hint = f"`polity log {shell_word(role)}` shows each failure"
    if any(member.endswith(".mount") for found in case.facts.reported for member in found.work.members):
        hint += f". To repair its data, `polity pin {shell_word(role)}` mounts the disk without the service"
    yield Problem(Level.ERROR, ProblemKind.CRASHING, role, text, hint)


def _down(case: ServiceCase) -> Iterator[Problem]:
    """Report a service that no node holds, or is about to hold."""
    if case.state is not ServiceState.DOWN or case.blocked:
        return
    facts = case.facts
    seat = min(case.unfinished, key=lambda seat: seat.age_s(case.now_s))
    last_holder = seat.log[1].holder if len(seat.log) > 1 else None
    text = f"{facts.role} is down"
    if reason := seat.reason_at(0):
        text += f": on {last_holder}, {reason}" if last_holder else f": {reason}"
    if facts.waiting:
        remedy = _why_none_starts(facts, seat)
    else:
        remedy = _why_none_waits(facts) or _how_to_start(facts, last_holder)
    retire = "polity service remove" if facts.origin == Origin.TIE else "polity forget"
    hint = f"{remedy}. `polity log {shell_word(facts.role)}` shows why. To retire the service: `{retire}`"
    yield Problem(Level.ERROR, ProblemKind.DOWN, facts.role, text, hint)


def _no_standby(case: ServiceCase) -> Iterator[Problem]:
    facts = case.facts
    in_place = ServiceState.RUNNING, ServiceState.STARTING, ServiceState.STOPPED
    if not case.working or case.state not in in_place:
        return
    if facts.waiting is None or facts.waiting:
        return
    text = f"{facts.role} has no standby"
    if len(case.working) < case.seat_count:
        text += f"; {len(case.working)} of its {case.seat_count} seats work"
    add_a_node = f"bring its other nodes back, or use the same {facts.command} on another node"
    yield Problem(
        Level.WARNING, ProblemKind.NO_STANDBY, facts.role, text, _why_none_waits(facts) or add_a_node
    )


def _vacant_seat(case: ServiceCase) -> Iterator[Problem]:
    """Report a seat that stays vacant, although runs wait for it."""
    facts = case.facts
    if case.state is not ServiceState.RUNNING or not facts.waiting:
        return
    overdue = [seat for seat in case.unfinished if seat.age_s(case.now_s) >= HAND_OVER_S]
    if not overdue or len(case.working) >= case.seat_count:
        return
    text = f"only {len(case.working)} of the {case.seat_count} seats of {facts.role} work"
    yield Problem(
        Level.WARNING, ProblemKind.VACANT_SEAT, facts.role, text, _why_none_starts(facts, overdue[0])
    )


def _unfit_nodes(case: ServiceCase) -> Iterator[Problem]:
    """Report each node that cannot take the service over, or cannot even end its work for it."""
    if case.state is ServiceState.FINISHED:
        return
    role = case.facts.role
    blocking = {seat.left_on for seat in case.blocked}
    for node, why in case.facts.unfit.items():
        if node in blocking:  # `_blocked` has said why
            continue
        if node in case.facts.strays:
            text = f"{node} cannot end its work for {role}: {why}"
            hint = f"nothing keeps other nodes from doing that work too, so end it on {node} now"
            yield Problem(Level.ERROR, ProblemKind.STRAY, role, text, hint, node)
        else:
            text = f"{node} is unfit to take {role} over: {why}"
            yield Problem(
                Level.WARNING, ProblemKind.UNFIT, role, text, _how_to_repair(case.facts, node), node
            )


def _slow_starts(case: ServiceCase) -> Iterator[Problem]:
    """Report a holder that has been starting for long. While the old work is stopping, it only waits."""
    if case.stopping:
        return
    role = case.facts.role
    for node, work, *_ in case.facts.reported:
        if not work.is_starting or work.is_pinned:
            continue
        hint = f"if it takes longer than usual, see {_where_output_is(work)} on {node}"
        if work.phase_s >= LONGEST_START_S:
            text = f"{role} is not up on {node} after {duration(LONGEST_START_S)}"
            yield Problem(Level.ERROR, ProblemKind.SLOW_START, role, text, hint, node)
        elif work.phase_s >= HAND_OVER_S:
            text = f"{role} is not up on {node} after {duration(HAND_OVER_S)}"
            yield Problem(Level.WARNING, ProblemKind.NOT_UP, role, text, hint, node)


def _stopped_for_job(case: ServiceCase) -> Iterator[Problem]:
    role = case.facts.role
    for node, work, *_ in case.facts.reported:
        if work.is_running and work.is_down and not work.is_pinned:
            text = f"{role} is stopped on {node}, while a job runs with it"
            hint = "`polity job list` shows the job. The role moves if it ends without starting the service"
            yield Problem(Level.WARNING, ProblemKind.NOT_UP, role, text, hint, node)


_RULES = (
    _blocked,
    _stuck_holders,
    _crashing,
    _down,
    _no_standby,
    _vacant_seat,
    _unfit_nodes,
    _slow_starts,
    _stopped_for_job,
)


# Their hints


def _why_none_waits(facts: RoleFacts) -> str:
    """Say why no node stands by, or return "" if no node is known that could."""
    if facts.drained:
        return f"{', '.join(facts.drained)} will stand by again once undrained"
    for node, work, *_ in facts.reported:
        units = [member for member in work.members if member.endswith(".service")]
        if work.phase == Phase.STOPPED and units:
            start = f"systemctl start {shell_word(units[-1])}"
            return f"somebody has stopped it on {node}. To let that node stand by again, run `{start}` there"
    if facts.unfit:
        return "all nodes that could run it are unfit"
    return ""


def _why_none_starts(facts: RoleFacts, seat: SeatFacts) -> str:
    if ending_of(seat.reason_at(0)).cause is Cause.UNHEALTHY:
        return "its standbys try again within a minute"
    return f"{', '.join(facts.waiting or ())} stand by, but start nothing: see the output of their runs"


def _how_to_start(facts: RoleFacts, last_holder: str | None) -> str:
    start = "start its program again" if facts.origin == Origin.BLOCK else "start the service"
    where = f" on {last_holder}" if last_holder else ""
    unit = "its unit polity-service@" if facts.origin == Origin.TIE else "its systemd unit"
    return f"no run stands by: {start}{where}, e.g. with {unit}"


def _how_to_repair(facts: RoleFacts, node: str) -> str:
    work = next((found.work for found in facts.reported if found.node == node), None)
    if work is None or work.why:
        return f"run `polity doctor` on {node}, or the role's `only_if` by hand"
    if work.failure:
        clear = clear_words(facts.role, node)
        return f"see {_where_output_is(work)} on {node}. When you have corrected the cause: `{clear}`"
    return f"run `polity doctor` on {node}"


def _where_output_is(work: WorkReport) -> str:
    if work.origin != Origin.TIE:
        return "the output of its program"
    units = [member for member in work.members if "/" not in member]
    if not units:
        return "`journalctl -u 'polity-service@*'`"
    options = " ".join(f"-u {shell_line([unit])}" for unit in units)
    return f"`journalctl {options}`"
