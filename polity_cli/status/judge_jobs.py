"""The part of `judge.py` for roles with slots. A job is well when it has succeeded, not when it runs."""

from collections.abc import Iterator, Mapping, Sequence
from itertools import takewhile

from polity_cli.client.explain import recall_words
from polity_cli.client.reports import clear_words
from polity_cli.consensus.shell import shell_word
from polity_cli.consensus.slot import is_after
from polity_cli.run.reasons import ending_of
from polity_cli.run.slots.attempts import split_attempt
from polity_cli.run.slots.cron import time_of
from polity_cli.run.slots.runs import MAY_TAKE_S, Fate, SlotRun, pause_of, slot_time
from polity_cli.status.jobs_with_services import judge_placement, miss_by_service
from polity_cli.status.schedules import Schedule, judge_schedules, judge_zones, schedules_of
from polity_cli.status.work import Level, Problem, RoleFacts, ScheduledJob
from polity_cli.system.clock import utc
from polity_cli.wire.report import NodeReport, Origin

_FAILURES = "failed", "cut_off"


def judge_job(
    facts: RoleFacts, now_s: float, reports: Mapping[str, NodeReport], *, is_time_known: bool
) -> tuple[ScheduledJob, list[Problem]]:
    seat, schedules = facts.seats[0], schedules_of(facts, now_s)
    last = seat.runs[0] if seat.runs else None
    ended = (run for run in seat.runs if run.fate is not Fate.RUNNING)
    failures = list(takewhile(lambda run: _state_of(facts, run) in _FAILURES, ended))
    state, problems = _state_of(facts, last), [_failed(facts, failures)] if failures else []
    upcoming = min((it.times.next for it in schedules if it.times), default=None)
    if seat.tenure.is_paused:  # the pause itself may have cut the command off
        state, upcoming, problems = "paused", None, [it for it in problems if it.kind == "failed"]
    elif is_time_known and (late := next(_late(facts, schedules, now_s, reports), None)):
        state, problems = "overrun" if late.kind == "overrun" else "missed", [late]
    elif unreadable := list(judge_zones(facts, schedules)):
        state = "unknown" if state == "done" else state
        problems += unreadable
    problems += [*_ended_children(facts), *judge_placement(facts, reports)]
    line, zone = schedules[0][:2] if schedules else ("", "")
    job = ScheduledJob(facts.role, state, line or None, zone or None, last, upcoming)
    job.failures, job.last_success = len(failures), _last_success(facts, now_s)
    job.nodes = sorted({it.node for schedule in schedules for it in schedule.nodes})
    return job, [*problems, *judge_schedules(facts, schedules, now_s), *_lack_of_nodes(facts, job.nodes)]


def _state_of(facts: RoleFacts, run: SlotRun | None) -> str:
    """Without a record, a recall may be the usual end: the library's `elect(slot=)` has no other."""
    if run is None or (run.fate is Fate.CUT_OFF and not facts.use and ending_of(run.reason).is_withdrawn):
        return "unknown"
    if run.fate is Fate.ENDED:
        return "failed" if run.exit_code else "done"
    return str(run.fate.value)


def _last_success(facts: RoleFacts, now_s: float) -> str | None:
    """The voters' logs are short, but the node that has succeeded still knows."""
    logged = next((run.ended_at or run.begun_at for run in facts.seats[0].runs if run.exit_code == 0), None)
    reported = (it.work.succeeded_at for it in facts.reported if it.work.succeeded_at <= now_s + MAY_TAKE_S)
    return utc(at) if (at := logged or max(reported, default=0)) else None


def _failed(facts: RoleFacts, failures: Sequence[SlotRun]) -> Problem:
    run, word = failures[0], shell_word(facts.role)
    text = f"{facts.role}, in the slot {run.slot}{f' on {run.node}' if run.node else ''}, {run.how_it_ended}"
    if failures[1:]:
        text += f"; {len(failures)} attempts in a row have failed"
    if facts.origin == Origin.TIMER:
        hint, again = f"`polity job logs {word}` shows its output", ". To repeat it, use `polity job run`"
    else:
        hint, again = (
            f"see `polity slots {word}`",
            ". To repeat the run, type its line with --rerun",
        )
    if run != facts.seats[0].runs[0]:
        again = ". A new attempt is running, and its success clears this"
    return Problem(Level.ERROR, _state_of(facts, run), facts.role, text, hint + again * bool(facts.use))


def _ended_children(facts: RoleFacts) -> Iterator[Problem]:
    """Warn if the latest run that has ended counts as a success, although polity has ended a part of it."""
    run = next((run for run in facts.seats[0].runs if run.fate is not Fate.RUNNING), None)
    if run is None or run.exit_code != 0:
        return
    if not any(found.work.children_ended_in == run.recorded for found in facts.reported):
        return
    text = (
        f"{facts.role}, in the slot {run.slot} on {run.node}, left processes behind that polity had to end, "
        "so its work may be incomplete"
    )
    hint = "raise --linger of the job, or give --linger 0 if those processes do not matter"
    if facts.origin == Origin.TIMER:
        hint = f"`polity job logs {shell_word(facts.role)}` names them; {hint}"
    yield Problem(Level.WARNING, "children_ended", facts.role, text, hint)


def _late(
    facts: RoleFacts, schedules: Sequence[Schedule], now_s: float, reports: Mapping[str, NodeReport]
) -> Iterator[Problem]:
    role, seat = facts.role, facts.seats[0]
    used = split_attempt(seat.tenure.slot)[0]
    if schedules and (slot_time(used) or 0) > now_s + 2 * MAY_TAKE_S:
        text = f"{role} cannot run until after {used}, because a node with a wrong clock has used that slot"
        hint = (
            "first correct the clocks. A slot is never taken back, so if this stays, give the job a new role "
            f"on all nodes, and then retire {role} with {_retire(facts)}"
        )
        yield Problem(Level.ERROR, "future_slot", role, text, hint)
    running = next((run for run in seat.runs[:1] if run.fate is Fate.RUNNING), None)
    for schedule in schedules:
        if schedule.times is None:
            continue
        due, latest, _ = schedule.times
        if running and is_after(latest, running.slot) and schedule.expects(latest):
            text = f"{role} still runs on {running.node} for the slot {running.slot}, and {latest} is due"
            hint = f"look at the command on {running.node}; if it hangs, stop it there. "
            hint += "--max-runtime limits a command"
            yield Problem(Level.ERROR, "overrun", role, text, hint)
        elif is_after(due, seat.tenure.slot) and schedule.expects(due) and not pause_of(due, seat.log):
            before = f"; the last was {seat.tenure.slot}" if seat.tenure.slot else ""
            text = f"{role} has missed the slot {due} of '{schedule.line}'{before}"
            miss = miss_by_service(facts, reports, now_s - time_of(due).timestamp())
            if miss is not None and seat.tenure.is_vacant:
                yield Problem(Level.ERROR, "missed", role, f"{text}; {miss.cause}", miss.hint)
            else:
                yield Problem(Level.ERROR, "missed", role, text, _why_missed(facts))


def _why_missed(facts: RoleFacts) -> str:
    seat = facts.seats[0]
    if seat.tenure.is_of_a_run and not seat.idle:
        return f"the role is in use by another command on {seat.tenure.holder}"
    if not seat.tenure.is_vacant:
        recall = recall_words(seat.name, seat.tenure)
        return f"{seat.tenure.holder} holds the role. If no command runs there: `{recall}`"
    is_added = facts.origin == Origin.TIMER
    where = "`journalctl -u 'polity-job*'` on its nodes" if is_added else "the crontabs and cron's mail"
    return f"check {where}. To retire the job: {_retire(facts)}"


def _retire(facts: RoleFacts) -> str:
    return "`polity job remove`" if facts.origin == Origin.TIMER else "`polity forget`"


def _lack_of_nodes(facts: RoleFacts, nodes: Sequence[str]) -> Iterator[Problem]:
    """Only `polity job add` shows that a node lacks a job: a line in a crontab may not have run yet."""
    role, found = facts.role, [it for it in facts.reported if it.node in nodes]
    for node, work, *_ in found:
        if work.failure:
            text = f"{node} cannot run {role}: {work.failure}"
            hint = (
                f"see `polity doctor` on {node}. If this warning stays after the repair: "
                f"`{clear_words(role, node)}`"
            )
            yield Problem(Level.WARNING, "unfit", role, text, hint, node)
    fit = [it.node for it in found if not (it.why_unfit or it.is_drained)]
    if facts.origin == Origin.TIMER and len(fit) < 2 and not facts.may_be_elsewhere:
        text = (
            f"only {fit[0]} can run {role}, so the job stops if that node fails"
            if fit
            else f"no node can run {role}"
        )
        hint = "repair or undrain its other nodes, or run the same `polity job add` on another node"
        yield Problem(Level.WARNING, "one_node", role, text, hint)
