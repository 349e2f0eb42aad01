"""The commands of a role's slots, from its log: when each command started, and how it ended.

The reason with which a role is given back says how the command has ended.
"""

from collections.abc import Sequence
from contextlib import suppress
from enum import Enum
from time import time
from typing import NamedTuple

from polity_cli.client.explain import shell_word
from polity_cli.client.session import Session
from polity_cli.consensus.history import HistoryEntry
from polity_cli.consensus.slot import NO_SLOT, is_after, order_of
from polity_cli.errors import NoQuorum, SerfError, SlotTaken
from polity_cli.run.cron import latest_slots, time_of
from polity_cli.run.job import QUERY_TIMEOUT_S
from polity_cli.system.clock import Deadline, utc

NOT_STARTED = "nothing was started"
KILLED = "polity run was killed"
_ENDED_WITH = "the command ended with "
_LONG_H = 2
_MAY_TAKE_S = 300
"""How late a command may start: the election takes time, and an earlier command may still run."""


def ended_with(code: int) -> str:
    """The reason of a run that gives its role back after its command."""
    return f"{_ENDED_WITH}{code}"


class Fate(Enum):
    RUNNING = "running"
    ENDED = "ended"
    CUT_OFF = "cut_off"
    """The role was lost, or polity was killed, before the command had ended."""
    MISSED = "missed"
    """No command has started."""


class SlotRun(NamedTuple):
    """The command of a slot. The times are in seconds since 1970; None if they are not known."""

    slot: str
    fate: Fate
    node: str | None = None
    term: int | None = None
    begun_at: int | None = None
    ended_at: int | None = None
    exit_code: int | None = None
    reason: str = ""
    """Why the command was cut off."""

    @property
    def how_it_ended(self) -> str:
        """The fate as the end of a sentence."""
        took = ""
        if self.begun_at is not None and self.ended_at is not None:
            took = f" after {max(0, self.ended_at - self.begun_at)} s"
        match self.fate:
            case Fate.RUNNING:
                return "is running"
            case Fate.ENDED:
                return f"ended with {self.exit_code}{took}"
            case Fate.CUT_OFF:
                return f"was cut off{took}{self.reason and f': {self.reason}'}"
        return "was missed"

    @property
    def is_good(self) -> bool:
        return self.fate is Fate.RUNNING or self.exit_code == 0

    def data(self) -> dict[str, object]:
        """For JSON."""
        return {
            "slot": self.slot,
            "fate": self.fate.value,
            "node": self.node,
            "term": self.term,
            "begun": None if self.begun_at is None else utc(self.begun_at),
            "ended": None if self.ended_at is None else utc(self.ended_at),
            "exit_code": self.exit_code,
            "reason": self.reason,
        }


def slot_runs(entries: Sequence[HistoryEntry]) -> list[SlotRun]:
    """The commands that these tenures started for slots. Tenures and commands are listed newest first."""
    runs = []
    for index, entry in enumerate(entries):
        if not entry.slot:
            continue
        run = SlotRun(entry.slot, Fate.RUNNING, entry.holder, entry.term, entry.at)
        if index:
            after = entries[index - 1]
            code = after.reason.removeprefix(_ENDED_WITH)
            if after.reason == NOT_STARTED:
                continue
            if code != after.reason and code.isdecimal():
                run = run._replace(fate=Fate.ENDED, exit_code=int(code), ended_at=after.at)
            else:
                run = run._replace(fate=Fate.CUT_OFF, ended_at=after.at, reason=after.reason)
        runs.append(run)
    return runs


def why_lost(runs: Sequence[SlotRun], slot: str) -> str:
    """Why a slot that can no longer be used has no finished command; "" if it has one, or may get one."""
    run = next((run for run in runs if run.slot == slot), None)
    if run is not None:
        return f"its command {run.how_it_ended}" if run.fate is Fate.CUT_OFF else ""
    reaches_back = bool(runs) and is_after(slot, runs[-1].slot)
    later = [run.slot for run in runs if is_after(run.slot, slot)]
    return f"the command for {later[-1]} began first" if reaches_back and later else ""


def not_run(session: Session, role: str, slot: str) -> SlotTaken | None:
    """The error for a used slot whose command did not run, or may not have; None if it ran in time."""
    with suppress(NoQuorum, SerfError):
        if why := why_lost(slot_runs(session.tenures(role, deadline=Deadline(QUERY_TIMEOUT_S))), slot):
            return SlotTaken(
                f"the slot {slot} of {role} is lost: {why}",
                is_news=True,
                hint=f"to run it all the same: `polity run {shell_word(role)} -- ...`",
            )
    if (hours := _hours_since(slot)) >= _LONG_H:
        return SlotTaken(
            f"nothing was started for {role}: the latest time of its cron line was {hours:.0f} h ago",
            is_news=True,
            hint=f"{slot} is done. If the job is due now, --slot and cron differ in times or time zone",
        )
    return None


def _hours_since(slot: str) -> float:
    """The hours since the time of a cron line; 0 for other slots."""
    with suppress(ValueError):
        return (time() - time_of(slot).timestamp()) / 3600
    return 0.0


def due_slots(line: str, count: int) -> list[str]:
    """The latest slots of a cron line for which a command must have started by now. Raises BadInput."""
    before_s = time() - _MAY_TAKE_S
    # A line has at most one slot a minute.
    slots = latest_slots(line, count + _MAY_TAKE_S // 60)
    return [slot for slot in slots if time_of(slot).timestamp() < before_s][:count]


def with_missed(runs: Sequence[SlotRun], due: Sequence[str]) -> list[SlotRun]:
    """These runs, plus a missed run for each `due` slot that has no run, newest first.

    Slots before the oldest run are left out, because the voters may have forgotten their commands.
    """
    known = {run.slot for run in runs}
    oldest = runs[-1].slot if runs else NO_SLOT
    missed = [SlotRun(slot, Fate.MISSED) for slot in due if slot not in known and is_after(slot, oldest)]
    return sorted([*runs, *missed], key=lambda run: order_of(run.slot), reverse=True)
