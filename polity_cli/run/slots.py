"""The commands of a role's slots, from its log: when each command started, and how it ended.

The reason with which a role is given back says how the command has ended. A node that dies gives nothing
back, so the lease says whether the command of the current tenure can still run.
"""

from collections.abc import Sequence
from contextlib import suppress
from enum import Enum
from time import time
from typing import NamedTuple

from polity_cli.client.explain import shell_word
from polity_cli.client.role_names import answered
from polity_cli.client.session import Session
from polity_cli.consensus.history import HistoryEntry
from polity_cli.consensus.slot import NO_SLOT, is_after, order_of
from polity_cli.consensus.tenure import Tenure
from polity_cli.errors import NoQuorum, SerfError, SlotTaken
from polity_cli.run.cron import latest_slots, time_of
from polity_cli.run.job import QUERY_TIMEOUT_S
from polity_cli.run.takeover import lease_is_over
from polity_cli.system.clock import Deadline, utc

NOT_STARTED = "nothing was started"
KILLED = "polity run was killed"
_ENDED_WITH = "the command ended with "
_LEASE_OF = "the lease of "
_TENURES_PER_SLOT = 4
"""Tenures to read at first for each slot: a slot adds two to the log, and other holders add more."""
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
    """The role was lost, polity was killed, or the node died, before the command had ended."""
    MISSED = "missed"
    """No command has started."""
    UNKNOWN = "unknown"
    """The slot was used, but the voters no longer know how its command ended."""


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
            # A take-over may come a day after the node died.
            at_most = "at most " if self.reason.startswith(_LEASE_OF) else ""
            took = f" after {at_most}{max(0, self.ended_at - self.begun_at)} s"
        match self.fate:
            case Fate.RUNNING:
                return "is running"
            case Fate.ENDED:
                return f"ended with {self.exit_code}{took}"
            case Fate.CUT_OFF:
                return f"was cut off{took}{self.reason and f': {self.reason}'}"
            case Fate.UNKNOWN:
                return "was used; the voters no longer know how it ended"
        return "was missed"

    @property
    def is_good(self) -> bool:
        return self.fate in (Fate.RUNNING, Fate.UNKNOWN) or self.exit_code == 0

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


def read_runs(session: Session, role: str, count: int, *, deadline: Deadline) -> list[SlotRun]:
    """Ask a quorum what became of the slots of a role: the latest `count` or more, newest first.

    Raises the errors of a query.
    """
    name, outcome = session.who_is_meant(role, deadline=deadline)
    current = answered(name, outcome, session.electorate())
    if current.slot == NO_SLOT:
        return []
    runs = slot_runs(read_log(session, name, current, count, deadline=deadline), current)
    return judged_by_lease(session, name, current, runs, deadline=deadline)


def read_log(
    session: Session, role: str, current: Tenure, count: int, *, deadline: Deadline
) -> list[HistoryEntry]:
    """The log from `current` back to the latest `count` slots, however many other tenures lie between."""
    limit = _TENURES_PER_SLOT * count
    while True:
        log = session.tenures(role, current=current, limit=limit, deadline=deadline)
        if len(log) < limit or len(slot_runs(log)) >= count:
            return log
        limit *= 8


def judged_by_lease(
    session: Session, role: str, current: Tenure, runs: Sequence[SlotRun], *, deadline: Deadline
) -> list[SlotRun]:
    """These runs, with the command of the `current` tenure cut off if its lease is over. Raises NoQuorum."""
    if not runs or runs[0].fate is not Fate.RUNNING or runs[0].term != current.term:
        return list(runs)
    if session.ledger is not None and session.ledger.lease(role).left_s:
        return list(runs)  # this spares the other voters a query for each healthy command
    leases = session.leases(role, deadline=deadline)
    # A run records its lease before it uses its slot. But a change of the electorate drops the leases' names.
    is_dropped = current.is_leased and not any(lease.left_s or lease.older_s for lease in leases)
    if not is_dropped and not lease_is_over(current, leases):
        return list(runs)
    if session.tenure_of(role, deadline=deadline) != current:
        return list(runs)  # the command may have ended well since the log was read
    return [runs[0]._replace(fate=Fate.CUT_OFF, reason=f"{_LEASE_OF}{current.holder} is over"), *runs[1:]]


def slot_runs(entries: Sequence[HistoryEntry], current: Tenure | None = None) -> list[SlotRun]:
    """The commands that these tenures started for slots. Tenures and commands are listed newest first.

    The `current` tenure knows the latest slot even if the log does not reach back to it.
    """
    runs = []
    for index, entry in enumerate(entries):
        if not entry.slot:
            continue
        run = SlotRun(entry.slot, Fate.RUNNING, entry.holder, entry.term, entry.at)
        if index:
            after = entries[index - 1]
            code = after.reason.removeprefix(_ENDED_WITH)
            if after.term > entry.term + 1 + after.skips_a_term:
                run = run._replace(fate=Fate.UNKNOWN)
            elif after.reason == NOT_STARTED:
                continue
            elif code != after.reason and code.isdecimal():
                run = run._replace(fate=Fate.ENDED, exit_code=int(code), ended_at=after.at)
            else:
                run = run._replace(fate=Fate.CUT_OFF, ended_at=after.at, reason=after.reason)
        runs.append(run)
    if current is not None and is_after(current.slot, runs[0].slot if runs else NO_SLOT):
        runs.insert(0, _unlogged(current))
    return runs


def _unlogged(current: Tenure) -> SlotRun:
    """The latest slot of a role whose log lacks that slot. A cron time stands in for the start."""
    run = SlotRun(current.slot, Fate.UNKNOWN, begun_at=_time_s(current.slot))
    if current.is_vacant or current.slot == current.after_slot:
        return run
    return run._replace(fate=Fate.RUNNING, node=current.holder, term=current.term)


def _time_s(slot: str) -> int | None:
    """The time of a cron line's slot, in seconds since 1970; None for other slots."""
    with suppress(ValueError):
        return int(time_of(slot).timestamp())
    return None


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
