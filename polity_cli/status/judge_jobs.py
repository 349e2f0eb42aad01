"""The part of `judge.py` for roles with slots."""

from contextlib import suppress
from datetime import datetime
from functools import lru_cache
from typing import NamedTuple

from polity_cli.client.explain import recall_words
from polity_cli.consensus.shell import shell_word
from polity_cli.consensus.slot import is_after
from polity_cli.errors import BadInput
from polity_cli.run.reasons import Cause, ending_of
from polity_cli.run.slots.cron import next_slot, slot_of, zone_named
from polity_cli.run.slots.runs import MAY_TAKE_S, Fate, SlotRun, pause_of
from polity_cli.status.work import Level, Problem, RoleFacts, ScheduledJob


class _Times(NamedTuple):
    """The slots of a cron line: the latest whose command must have started, the latest, and the next."""

    due: str
    latest: str
    next: str


def judge_job(facts: RoleFacts, now_s: float) -> tuple[ScheduledJob, list[Problem]]:
    role, use, seat = facts.role, facts.use, facts.seats[0]
    line, zone = (use.line, use.zone) if use else ("", "")
    times = _times_of(line, zone, int(now_s // 60)) if line else None
    last = seat.runs[0] if seat.runs else None
    state, text = _state_of(last, is_recorded=use is not None), ""
    hint = f"`polity slots {shell_word(role)}` lists its latest runs"
    if last is not None and state in ("failed", "cut_off"):
        text = (
            f"{role}, in the slot {last.slot}{f' on {last.node}' if last.node else ''}, {last.how_it_ended}"
        )
        hint += ". To repeat this one, type its line with --rerun" * (use is not None)
    if seat.tenure.is_paused:  # the pause itself may have cut the command off
        problems = [Problem(Level.ERROR, state, role, text, hint)] if state == "failed" else []
        return ScheduledJob(role, "paused", line or None, zone or None, last, None), problems
    if last is not None and state == "running" and times and is_after(times.latest, last.slot):
        state = "overrun"
        text = f"{role} still runs on {last.node} for the slot {last.slot}, and {times.latest} is due"
        hint = (
            f"look at the command on {last.node}; if it hangs, stop it there. "
            "`polity run --max-runtime` limits a command"
        )
    elif times and is_after(times.due, seat.tenure.slot) and not pause_of(times.due, seat.log):
        state = "missed"
        before = f"; the last was {seat.tenure.slot}" if seat.tenure.slot else ""
        text = f"{role} has missed the slot {times.due} of '{line}'{before}"
        hint = "check the crontabs and cron's mail. `polity forget` retires a role"
        if seat.tenure.is_of_a_run and not seat.idle:
            hint = f"another command works under the role on {seat.tenure.holder}"
        elif not seat.tenure.is_vacant:
            hint = f"{seat.tenure.holder} holds the role. If no command runs there: "
            hint += f"`{recall_words(seat.name, seat.tenure)}`"
    job = ScheduledJob(role, state, line or None, zone or None, last, times and times.next)
    return job, [Problem(Level.ERROR, state, role, text, hint)] if text else []


def _state_of(run: SlotRun | None, *, is_recorded: bool) -> str:
    """Without a record, a recall may be the usual end: the library's `elect(slot=)` has no other."""
    if run is None or (
        run.fate is Fate.CUT_OFF and not is_recorded and ending_of(run.reason).cause is Cause.OTHER
    ):
        return "unknown"
    if run.fate is Fate.ENDED:
        return "failed" if run.exit_code else "done"
    return str(run.fate.value)


@lru_cache(maxsize=1024)
def _times_of(line: str, zone_name: str, minute: int) -> _Times | None:
    """None if this node cannot read the line or lacks the zone. Many jobs share a line."""
    if (zone := zone_named(zone_name)) is not None:
        with suppress(BadInput):
            now, earlier = (datetime.fromtimestamp(60 * minute - ago_s, zone) for ago_s in (0, MAY_TAKE_S))
            return _Times(slot_of(line, earlier), slot_of(line, now), next_slot(line, now))
    return None
