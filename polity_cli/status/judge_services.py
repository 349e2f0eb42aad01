"""The part of `judge.py` for services, and for the holders of other roles."""

from collections.abc import Iterator

from polity_cli.client.explain import recall_words
from polity_cli.client.reports import clear_words
from polity_cli.consensus.shell import shell_line, shell_word
from polity_cli.consensus.tenure import Tenure
from polity_cli.run.reasons import Cause, ended_with, ending_of
from polity_cli.run.slots.slot_user import split_note
from polity_cli.status.idle import LEASE_OVER
from polity_cli.status.judge_nodes import duration
from polity_cli.status.work import (
    HAND_OVER_S,
    Level,
    Maintenance,
    Problem,
    RoleFacts,
    SeatFacts,
    Service,
)
from polity_cli.system.clock import utc
from polity_cli.wire.report import LONGEST_START_S, Origin, Phase, WorkReport

_CRASHES = 3
_BRIEF_S = 600
"""A command that fails after this time has done its work for the most part."""
_STEADY_S = 60
"""A service has recovered once it has run this long, and twice as long as in its recent failures."""
_RESTART_S = 15
"""A unit starts its command again within this time, and cron takes a minute."""


def judge_service(facts: RoleFacts, now_s: float) -> tuple[Service, list[Problem]]:
    role = facts.role
    working = [seat for seat in facts.seats if seat.is_held and not (seat.idle or seat.left_on)]
    vacant = [seat for seat in facts.seats if seat.tenure.is_vacant]
    unfinished = [seat for seat in vacant if seat.tenure.exit_code != 0]
    phases = [_phase(facts, seat, now_s) for seat in working]
    problems = list(stuck_holders(facts, Level.ERROR))
    crashes = max((_crashes(facts, seat, now_s) for seat in facts.seats), key=len)
    is_paused = not working and any(seat.tenure.is_paused for seat in facts.seats)
    stopping = [seat for seat in facts.seats if seat.left_on]
    if blocked := [seat for seat in stopping if _is_blocked(facts, seat, now_s)]:
        state, problems = "down", [_blocked(facts, seat) for seat in blocked]
    elif any(seat.idle for seat in facts.seats):
        state = "idle"
    elif is_paused:
        state = "paused"
    elif crashes and (working or any(age_s(seat, now_s) < _STEADY_S for seat in vacant)):
        state = "crashing"
        nodes = ", ".join(sorted({node for node, _ in crashes}))
        text = f"{role} fails again and again, on {nodes}: {crashes[0][1]}"
        problems.append(
            Problem(Level.ERROR, state, role, text, f"`polity log {shell_word(role)}` shows each failure")
        )
    elif working:
        state = "starting" if set(phases) == {Phase.STARTING} else "running"
    elif any(seat.is_held for seat in stopping):
        state = "starting"
    elif not unfinished:
        state = "finished"
    elif facts.waiting and any(seat.left_on or age_s(seat, now_s) < HAND_OVER_S for seat in unfinished):
        state = "starting"
    else:
        state = "down"
        problems.append(_down(facts, min(unfinished, key=lambda seat: age_s(seat, now_s))))
    seats = facts.use.seats if facts.use else 1
    if working and state in ("running", "starting") and facts.waiting is not None and not facts.waiting:
        some = f"; {len(working)} of its {seats} seats work" if len(working) < seats else ""
        hint = (
            _why_none_waits(facts)
            or f"bring its other nodes back, or use the same {facts.command} on another node"
        )
        problems.append(Problem(Level.WARNING, "no_standby", role, f"{role} has no standby{some}", hint))
    stuck = [seat for seat in unfinished if age_s(seat, now_s) >= HAND_OVER_S]
    if state == "running" and facts.waiting and stuck and len(working) < seats:
        text = f"only {len(working)} of the {seats} seats of {role} work"
        problems.append(Problem(Level.WARNING, "vacant_seat", role, text, _why_none_starts(facts, stuck[0])))
    if state != "finished":
        problems += [_unfit(facts, node) for node in facts.unfit if all(it.left_on != node for it in blocked)]
    if not stopping:
        problems += _slow_starts(facts)
    service = row_of(facts, state)
    service.is_up = Phase.UP in phases or (None if "" in phases else False)
    return service, problems


def _is_blocked(facts: RoleFacts, seat: SeatFacts, now_s: float) -> bool:
    """Whether a stop takes too long. A supervisor that reports a stop will itself say when that is so."""
    if seat.pin or seat.left_on in facts.unfit:
        return True
    is_stopping = any(
        node == seat.left_on and work.phase == Phase.STOPPING for node, work, *_ in facts.reported
    )
    return age_s(seat, now_s) >= (LONGEST_START_S if is_stopping else HAND_OVER_S)


def _phase(facts: RoleFacts, seat: SeatFacts, now_s: float) -> str:
    """What the holder reports of this term, or ""."""
    found = [it.work for it in facts.reported if it.node == seat.tenure.holder and it.work.is_running]
    # A run that reports may stand by beside a holder of an earlier version, which does not.
    is_taking = found and (not seat.tenure.is_leased or age_s(seat, now_s) < HAND_OVER_S)
    phases = (it.phase for it in found if (it.seat, it.term) == (seat.name, seat.tenure.term))
    return next(phases, Phase.STARTING if is_taking else "")


def _slow_starts(facts: RoleFacts) -> Iterator[Problem]:
    for node, work, *_ in facts.reported:
        if work.phase == Phase.STARTING and work.phase_s >= HAND_OVER_S and not work.is_pinned:
            is_long = work.phase_s >= LONGEST_START_S
            after = duration(LONGEST_START_S if is_long else HAND_OVER_S)
            text = f"{facts.role} is not up on {node} after {after}"
            level, kind = (Level.ERROR, "slow_start") if is_long else (Level.WARNING, "not_up")
            yield Problem(
                level,
                kind,
                facts.role,
                text,
                f"if it takes longer than usual, see {_output(work)} on {node}",
                node,
            )


def _unfit(facts: RoleFacts, node: str) -> Problem:
    role, why = facts.role, facts.unfit[node]
    if node in facts.strays:
        hint = f"nothing keeps other nodes from doing that work too, so end it on {node} now"
        return Problem(
            Level.ERROR, "stray", role, f"{node} cannot end its work for {role}: {why}", hint, node
        )
    work = next((it.work for it in facts.reported if it.node == node), None)
    hint = f"run `polity doctor` on {node}"
    if work is None or work.why:
        hint += ", or the role's `only_if` by hand"
    elif work.failure:
        clear = clear_words(role, node)
        hint = f"see {_output(work)} on {node}. When you have corrected the cause: `{clear}`"
    return Problem(Level.WARNING, "unfit", role, f"{node} is unfit to take {role} over: {why}", hint, node)


def _output(work: WorkReport) -> str:
    units = " ".join(f"-u {shell_line([it])}" for it in work.members if "/" not in it)
    if work.origin != Origin.TIE:
        return "the output of its program"
    return f"`journalctl {units}`" if units else "`journalctl -u 'polity-service@*'`"


def _blocked(facts: RoleFacts, seat: SeatFacts) -> Problem:
    node = str(seat.left_on)
    why = f": {facts.unfit[node]}" if node in facts.unfit else ""
    text = f"{seat.name} is blocked, because its work may still be on {node}{why}"
    hint = (
        f"{seat.name} starts once {node} has stopped that work. If {node} does not answer, "
        f"`polity service unblock {shell_word(seat.name)}` says what to do"
    )
    if seat.pin:
        text = f"{seat.name} is blocked: it is pinned to {node}, which does not report that it runs it{why}"
        hint = f"if {node} is only cut off, it keeps working. If it is dead, "
        hint += f"`polity service unblock {shell_word(seat.name)}` says what to do"
    return Problem(Level.ERROR, "blocked", facts.role, text, hint)


def _down(facts: RoleFacts, seat: SeatFacts) -> Problem:
    role = facts.role
    last = next((entry.holder for entry in seat.log[1:2]), None)
    reason = reason_of(seat, 0)
    cause = f": {f'on {last}, ' if last else ''}{reason}" if reason else ""
    if facts.waiting:
        hint = _why_none_starts(facts, seat)
    else:
        start = "start its program again" if facts.origin == Origin.BLOCK else "start the service"
        unit = "its unit polity-service@" if facts.origin == Origin.TIE else "its systemd unit"
        hint = (
            _why_none_waits(facts)
            or f"no run stands by: {start}{f' on {last}' if last else ''}, e.g. with {unit}"
        )
    retire = "polity service remove" if facts.origin == Origin.TIE else "polity forget"
    hint += f". `polity log {shell_word(role)}` shows why. To retire the service: `{retire}`"
    return Problem(Level.ERROR, "down", role, f"{role} is down{cause}", hint)


def _why_none_waits(facts: RoleFacts) -> str:
    if facts.drained:
        return f"{', '.join(facts.drained)} will stand by again once undrained"
    for node, work, *_ in facts.reported:
        if work.phase == Phase.STOPPED and (units := [it for it in work.members if it.endswith(".service")]):
            start = f"systemctl start {shell_word(units[-1])}"
            return f"somebody has stopped it on {node}. To let that node stand by again, run `{start}` there"
    return "all nodes that could run it are unfit" if facts.unfit else ""


def _why_none_starts(facts: RoleFacts, seat: SeatFacts) -> str:
    if ending_of(reason_of(seat, 0)).cause is Cause.UNHEALTHY:
        return "its standbys try again within a minute"
    return f"{', '.join(facts.waiting or ())} stand by, but start nothing: see the output of their runs"


def _crashes(facts: RoleFacts, seat: SeatFacts, now_s: float) -> list[tuple[str, str]]:
    """Node and reason of the failures since the service last recovered, newest first, if they are enough."""
    crashes, longest_s = list[tuple[str, str]](), 0
    # Nodes that take one turn each end with 0 too. A service comes back to a node on which it has ended.
    turns = [it.holder for it in seat.log if it.holder and now_s - it.at <= _BRIEF_S] + [
        *(facts.waiting or ())
    ]
    is_repeated = len(set(turns)) < len(turns)
    for index in reversed(range(len(seat.log) - 1)):
        after, entry, reason = seat.log[index], seat.log[index + 1], reason_of(seat, index)
        if entry.holder is None:
            continue
        lasted_s = after.at - entry.at
        vacant_s = (seat.log[index - 1].at if index else now_s) - after.at
        is_restart = is_repeated and ending_of(reason) == (Cause.ENDED, 0) and vacant_s <= _RESTART_S
        is_crash = (ending_of(reason).is_failure and lasted_s <= _BRIEF_S) or (
            is_restart and lasted_s <= _STEADY_S
        )
        if not is_crash or _has_recovered(lasted_s, longest_s):
            crashes, longest_s = [], 0
        if is_crash:
            crashes.insert(0, (entry.holder, reason))
            longest_s = max(longest_s, lasted_s)
    is_steady = not seat.tenure.is_vacant and _has_recovered(age_s(seat, now_s), longest_s)
    return crashes if len(crashes) >= _CRASHES and not is_steady else []


def _has_recovered(ran_s: float, longest_failure_s: float) -> bool:
    return ran_s > max(_STEADY_S, 2 * longest_failure_s)


def stuck_holders(facts: RoleFacts, level_if_idle: Level = Level.WARNING) -> Iterator[Problem]:
    for name, tenure, gone, idle, *_ in facts.seats:
        holds = f"{tenure.holder} holds {name} (term {tenure.term}){gone}"
        if idle:
            why = "the lease of its run is over" if idle == LEASE_OVER else "no run has started there"
            start = "" if gone else f"start `polity run` on {tenure.holder}, or "
            hint = f"{start}let another node have the role: `{recall_words(name, tenure)}`"
            yield Problem(level_if_idle, "idle", facts.role, f"{holds}, but no command runs: {why}", hint)
        elif gone:
            hint = f"if it is gone for good, `{recall_words(name, tenure)}` makes the role vacant"
            yield Problem(Level.WARNING, "holder_gone", facts.role, holds, hint)


def row_of(facts: RoleFacts, state: str) -> Service:
    holders = [seat.tenure.holder for seat in facts.seats if seat.tenure.holder and seat.is_held]
    since = max((seat.log[0].at for seat in facts.seats if seat.log), default=None)
    seats = facts.use.seats if facts.use else max(1, len(holders))
    service = Service(
        facts.role,
        state,
        holders,
        seats,
        utc(since) if since else None,
        facts.waiting,
        facts.unfit,
        [*facts.drained],
    )
    holders_first = sorted(facts.reported, key=lambda it: it.node not in holders)
    service.members = next((it.work.members for it in holders_first if it.work.members), ())
    service.restarts = sum(found.work.restarts for found in facts.reported if found.work.is_running)
    for seat in facts.seats:
        if seat.pin is not None:
            service.pin = Maintenance(
                facts.role, seat.pin.reason, utc(seat.pin.since) if seat.pin.since else None
            )
    return service


def age_s(seat: SeatFacts, now_s: float) -> float:
    """A tenure without a log was decided before the present voters were enrolled, so it counts as old.

    So does one that a clock far ahead has logged.
    """
    return abs(now_s - (seat.log[0].at if seat.log else 0))


def reason_of(seat: SeatFacts, index: int) -> str:
    """The voters that were asked may lack the reason of a vacancy, but not its exit code."""
    if index >= len(seat.log):
        return "" if seat.tenure.exit_code is None else ended_with(seat.tenure.exit_code)
    entry = seat.log[index]
    code = Tenure(entry.term, entry.holder, entry.claim).exit_code
    return split_note(entry.reason)[0] or ("" if code is None else ended_with(code))
