"""Judges whether the work of the roles is being done: for `polity status`, the page, metrics and `doctor`.

An error needs proof. What a role without a record is for cannot be known, so such a role causes an error only
by a command that has failed or died in its slot. The judge asks nobody, and gets the time from its caller.
"""

from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

from polity_cli.client.explain import recall_words
from polity_cli.client.seats import split_seat
from polity_cli.consensus.shell import shell_word
from polity_cli.consensus.slot import NO_SLOT
from polity_cli.consensus.tenure import Tenure
from polity_cli.consensus.uses import Kind
from polity_cli.run.reasons import STILL_HERE, Cause, ended_with, ending_of
from polity_cli.run.slots.slot_user import split_note
from polity_cli.status.idle import LEASE_OVER
from polity_cli.status.judge_jobs import judge_job
from polity_cli.status.work import Level, Maintenance, Problem, RoleFacts, SeatFacts, Service, Work
from polity_cli.system.clock import utc

_HAND_OVER_S = 10
"""A vacancy with a standby is a hand-over for this long. Hooks need some seconds for one."""
_CRASHES = 3
_BRIEF_S = 600
"""A command that fails after this time has done its work for the most part."""
_STEADY_S = 60
"""A service has recovered once it has run this long, and twice as long as in its recent failures."""
_FORGOTTEN_H = 4
"""A drain or a pause this old is a warning: longer than most maintenance, and shorter than a night."""


class Voters(NamedTuple):
    """`spare` voters may fail before the quorum is lost. `advice` is that of `polity voters`."""

    population: int
    spare: int
    advice: str


def judge(
    roles: Iterable[RoleFacts],
    now_s: float,
    voters: Voters | None = None,
    marks: Mapping[str, SeatFacts] | None = None,
) -> Work:
    """`now_s` is a Unix time. `marks` has the drained nodes."""
    problems, services, jobs, held, vacant = list[Problem](), [], [], [], []
    pauses: list[SeatFacts] = []
    for facts in roles:
        seats = [seat for seat in facts.seats if seat.tenure.is_paused]
        pauses += seats
        kind = facts.use and facts.use.kind
        if kind is Kind.SERVICE:
            service, found = _judge_service(facts, now_s)
            services.append(service)
        elif kind is Kind.JOB or (kind is None and facts.seats[0].tenure.slot != NO_SLOT):
            job, found = judge_job(facts, now_s)
            jobs.append(job)
            if job.state != "cut_off":  # that has its own words for a holder that is gone
                found += _stuck_holders(facts)
        elif seats and not any(seat.is_held for seat in facts.seats):
            found = []
        elif any(seat.is_held for seat in facts.seats):
            found = list(_stuck_holders(facts))
            held.append(_row(facts, "idle" if any(seat.idle for seat in facts.seats) else "held"))
        else:
            found = []
            vacant.append(facts.role)
        problems += found
    if voters is not None and voters.spare == 0:
        voter = "one more voter" if voters.population > 1 else "the only voter"
        text = f"the quorum has nothing to spare: if {voter} fails, all work stops"
        problems.append(Problem(Level.WARNING, "no_spare", None, text, voters.advice or "`polity voters`"))
    names = {seat.name for seat in pauses}
    paused = {it.name: it for it in pauses if split_seat(it.name)[0] not in names - {it.name}}
    problems += _forgotten(marks or {}, paused, now_s)
    problems.sort(key=lambda it: it.level is not Level.ERROR)
    return Work(problems, services, jobs, held, vacant, _maintenance(marks or {}), _maintenance(paused))


def _maintenance(found: Mapping[str, SeatFacts]) -> list[Maintenance]:
    return [
        Maintenance(name, seat.log[0].reason, utc(seat.log[0].at))
        if seat.log
        else Maintenance(name, "", None)
        for name, seat in found.items()
    ]


def _forgotten(
    marks: Mapping[str, SeatFacts], paused: Mapping[str, SeatFacts], now_s: float
) -> Iterator[Problem]:
    for kind, state, command, found in (
        ("long_drain", "drained", "undrain", marks),
        ("long_pause", "paused", "resume", paused),
    ):
        for name, seat in found.items():
            if (hours := _age_s(seat, now_s) // 3600) >= _FORGOTTEN_H:
                time = f"for {hours:.0f} h" if seat.log else "since an unknown time"
                why = f": {reason}" if (reason := _reason(seat, 0)) else ""
                hint = f"if that is over, and only then: `polity {command} {shell_word(name)}`"
                role = name if found is paused else None
                yield Problem(Level.WARNING, kind, role, f"{name} has been {state} {time}{why}", hint)


def _judge_service(facts: RoleFacts, now_s: float) -> tuple[Service, list[Problem]]:
    role = facts.role
    working = [seat for seat in facts.seats if seat.is_held and not (seat.idle or seat.left_on)]
    unfinished = [seat for seat in facts.seats if seat.tenure.is_vacant and seat.tenure.exit_code != 0]
    problems = list(_stuck_holders(facts, Level.ERROR))
    crashes = max((_crashes(seat, now_s) for seat in facts.seats), key=len)
    is_paused = not working and any(seat.tenure.is_paused for seat in facts.seats)
    stopping = [seat for seat in facts.seats if seat.left_on]
    if blocked := [it for it in stopping if it.left_on in facts.unfit or _age_s(it, now_s) >= _HAND_OVER_S]:
        state, problems = "down", [_blocked(facts, seat) for seat in blocked]
    elif any(seat.idle for seat in facts.seats):
        state = "idle"
    elif is_paused:
        state = "paused"
    elif crashes and (working or any(_age_s(seat, now_s) < _STEADY_S for seat in unfinished)):
        state = "crashing"
        nodes = ", ".join(sorted({node for node, _ in crashes}))
        text = f"{role} fails again and again, on {nodes}: {crashes[0][1]}"
        problems.append(
            Problem(Level.ERROR, state, role, text, f"`polity log {shell_word(role)}` shows each failure")
        )
    elif working:
        state = "running"
    elif any(seat.is_held for seat in stopping):
        state = "starting"
    elif not unfinished:
        state = "finished"
    elif facts.waiting and any(_age_s(seat, now_s) < _HAND_OVER_S for seat in unfinished):
        state = "starting"
    else:
        state = "down"
        problems.append(_down(facts, min(unfinished, key=lambda seat: _age_s(seat, now_s))))
    seats = facts.use.seats if facts.use else 1
    if state == "running" and facts.waiting is not None and not facts.waiting:
        some = f"; {len(working)} of its {seats} seats work" if len(working) < seats else ""
        hint = _drained_hint(facts) or "start the same `polity run` on another node"
        problems.append(Problem(Level.WARNING, "no_standby", role, f"{role} has no standby{some}", hint))
    stuck = [seat for seat in unfinished if _age_s(seat, now_s) >= _HAND_OVER_S]
    if state == "running" and facts.waiting and stuck and len(working) < seats:
        text = f"only {len(working)} of the {seats} seats of {role} work"
        problems.append(Problem(Level.WARNING, "vacant_seat", role, text, _why_none_starts(facts, stuck[0])))
    for node, why in facts.unfit.items():
        if any(seat.left_on == node for seat in blocked):
            continue
        if why.startswith(STILL_HERE):
            text = f"{node} cannot end its work for {role}: {why.removeprefix(STILL_HERE)}"
            hint = f"nothing keeps other nodes from doing that work too, so end it on {node} now"
            problems.append(Problem(Level.ERROR, "stray", role, text, hint))
        else:
            text = f"{node} is unfit to take {role} over: {why}"
            hint = f"run `polity doctor` on {node}, or the role's `only_if` by hand"
            problems.append(Problem(Level.WARNING, "unfit", role, text, hint))
    return _row(facts, state), problems


def _blocked(facts: RoleFacts, seat: SeatFacts) -> Problem:
    node = str(seat.left_on)
    why = f": {facts.unfit[node].removeprefix(STILL_HERE)}" if node in facts.unfit else ""
    text = f"{seat.name} is blocked, because its work may still be on {node}{why}"
    hint = (
        f"it goes on once {node} sees that work gone. If {node} cannot, as when it is switched off, "
        f"`polity service unblock {shell_word(seat.name)}` says what to do"
    )
    return Problem(Level.ERROR, "blocked", facts.role, text, hint)


def _down(facts: RoleFacts, seat: SeatFacts) -> Problem:
    role = facts.role
    last = next((entry.holder for entry in seat.log[1:2]), None)
    reason = _reason(seat, 0)
    cause = f": {f'on {last}, ' if last else ''}{reason}" if reason else ""
    if facts.waiting:
        hint = _why_none_starts(facts, seat)
    elif facts.drained:
        hint = _drained_hint(facts)
    elif facts.unfit:
        hint = "all nodes that could run it are unfit"
    else:
        hint = f"no run stands by: start the service{f' on {last}' if last else ''}, as by its systemd unit"
    hint += f". `polity log {shell_word(role)}` has the history, and `polity forget` retires a role"
    return Problem(Level.ERROR, "down", role, f"{role} is down{cause}", hint)


def _drained_hint(facts: RoleFacts) -> str:
    return f"the runs on {', '.join(facts.drained)} stand by again after the drain" if facts.drained else ""


def _why_none_starts(facts: RoleFacts, seat: SeatFacts) -> str:
    if ending_of(_reason(seat, 0)).cause is Cause.UNHEALTHY:
        return "its standbys try again within a minute"
    return f"{', '.join(facts.waiting or ())} stand by, but start nothing: see the output of their runs"


def _crashes(seat: SeatFacts, now_s: float) -> list[tuple[str, str]]:
    """Node and reason of the failures since the service last recovered, newest first, if they are enough."""
    crashes, longest_s = list[tuple[str, str]](), 0
    for index in reversed(range(len(seat.log) - 1)):
        after, entry, reason = seat.log[index], seat.log[index + 1], _reason(seat, index)
        if entry.holder is None:
            continue
        lasted_s = after.at - entry.at
        is_crash = _is_failure(reason) and lasted_s <= _BRIEF_S
        if not is_crash or _has_recovered(lasted_s, longest_s):
            crashes, longest_s = [], 0
        if is_crash:
            crashes.insert(0, (entry.holder, reason))
            longest_s = max(longest_s, lasted_s)
    is_steady = not seat.tenure.is_vacant and _has_recovered(_age_s(seat, now_s), longest_s)
    return crashes if len(crashes) >= _CRASHES and not is_steady else []


def _has_recovered(ran_s: float, longest_failure_s: float) -> bool:
    return ran_s > max(_STEADY_S, 2 * longest_failure_s)


def _is_failure(reason: str) -> bool:
    cause, code = ending_of(reason)
    is_bad_code = cause in (Cause.ENDED, Cause.TIMED_OUT) and code != 0
    return is_bad_code or cause in (Cause.UNHEALTHY, Cause.DETACHED, Cause.KILLED, Cause.NOT_STARTED)


def _stuck_holders(facts: RoleFacts, level_if_idle: Level = Level.WARNING) -> Iterator[Problem]:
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


def _row(facts: RoleFacts, state: str) -> Service:
    holders = [seat.tenure.holder for seat in facts.seats if seat.tenure.holder and seat.is_held]
    since = max((seat.log[0].at for seat in facts.seats if seat.log), default=None)
    seats = facts.use.seats if facts.use else max(1, len(holders))
    return Service(
        facts.role,
        state,
        holders,
        seats,
        utc(since) if since else None,
        facts.waiting,
        facts.unfit,
        [*facts.drained],
    )


def _age_s(seat: SeatFacts, now_s: float) -> float:
    """A tenure without a log was decided before the present voters were enrolled, so it counts as old."""
    return now_s - (seat.log[0].at if seat.log else 0)


def _reason(seat: SeatFacts, index: int) -> str:
    """The voters that were asked may lack the reason of a vacancy, but not its exit code."""
    if index >= len(seat.log):
        return "" if seat.tenure.exit_code is None else ended_with(seat.tenure.exit_code)
    entry = seat.log[index]
    code = Tenure(entry.term, entry.holder, entry.claim).exit_code
    return split_note(entry.reason)[0] or ("" if code is None else ended_with(code))
