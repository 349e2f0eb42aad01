"""Reads the roles' logs to find out when and why each role last changed its holder.

The local ledger has every tenure that this node's voter accepted, and reading it puts no load on the other
voters. They are queried only if the local voter missed a role's latest tenure or its reason: a voter that
catches up after booting or joining logs the tenure without a reason, and with the time of the catch-up. For a
job, they are also queried if the local voter missed anything since the last success. Each update queries a
few roles and leaves the rest to later updates.
"""

import re
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from heapq import nlargest
from itertools import islice
from typing import NamedTuple

from polity_cli.core.client.session import Session
from polity_cli.core.consensus.drain_marks import is_mark
from polity_cli.core.consensus.endings import Cause
from polity_cli.core.consensus.history import HistoryEntry, merged, missing
from polity_cli.core.consensus.slot import is_after, order_of
from polity_cli.core.consensus.tenure import PAUSED, Tenure, kind_of_claim
from polity_cli.core.operations import own_voter
from polity_cli.core.operations.log_copy import own_log_store
from polity_cli.core.transport.port import ANSWER_S
from polity_cli.errors import NoQuorum
from polity_cli.roles.run.reasons import RUN_STARTS
from polity_cli.roles.run.slots.runs import SlotOutcome, SlotRun, read_log, slot_runs, with_lease_expiry
from polity_cli.roles.run.slots.slot_user import split_note
from polity_cli.system.clock import DAY_S, Deadline, time, utc

MAX_CHANGES = 20
CHANGES_OF_ROLE = 5
"""This limit keeps a role whose holder changes every minute from displacing the other roles' changes."""
MAX_SLOTS = 100
SLOTS_OF_ROLE = 7
_LOG_ENTRY_LIMIT = 2 * SLOTS_OF_ROLE + 2
"""How many log entries are read per role.

Each slot takes two entries of the log: a tenure, and the vacancy after it.
"""
_LEDGER_ROW_LIMIT = 2 * _LOG_ENTRY_LIMIT
"""How many ledger rows are read per role at first.

A ledger also has rows for tenures that were accepted but never chosen.
"""
_ALL_ROWS = 2_000
"""The row limit for reading a whole log. This is more rows than a ledger keeps for one role."""
_QUERY_BUDGET_S = 0.02
"""An update starts no new query after this time, because a browser or a metrics scrape is waiting."""
_ONE_SHOT_QUERY_S = 10.0
"""The time limit for a one-shot command, which has no later update that could fill the gaps."""
_ONE_SHOT_CONFIRM_S = 0.3
"""How long a one-shot command spends confirming tenure times that are probably correct.

This covers about a hundred roles if the voters run `polity agent`, and about two if they run as hooks.
"""
_BRIEF_VACANCY_S = 60
"""A shorter vacancy counts as part of the next change: a node took the role over from a dead holder."""


class HolderChange(NamedTuple):
    """A change of a role's holder. `at` is a Unix time. `previous_holder` is None if it is unknown."""

    role: str
    term: int
    holder: str | None
    previous_holder: str | None
    at: int
    reason: str
    transferred: bool
    cause: Cause
    """Why the previous holder's run has ended."""

    def data(self) -> dict[str, object]:
        """Return the change as a JSON object."""
        fields = {**self._asdict(), "at": utc(self.at)}
        del fields["cause"]
        return fields


class RecentChanges:
    """The recent history of all roles. Call `update` with the current tenures, as a quorum reported them.

    Set `is_once` if there will be only one update, as in `polity metrics`. That update may take longer, and
    does not query the voters about vacant locks.
    """

    def __init__(self, *, is_once: bool = False, now: Callable[[], float] = time) -> None:
        self._now = now
        self._is_once = is_once
        self._tenures: dict[str, Tenure] = {}
        self._log_gaps: dict[str, Tenure] = {}
        self._asked_terms: dict[str, int] = {}
        """For each role, the term up to which its log has been read from a quorum."""
        self._unexplained: dict[str, int] = {}
        """The roles whose latest change lacks only its reason, each with the time of that change."""
        self._latest: dict[str, HolderChange] = {}
        self._changes: dict[tuple[str, int], HolderChange] = {}
        self._slots: dict[str, list[SlotRun]] = {}
        self._services: Collection[str] = ()
        self._logs: dict[str, Sequence[HistoryEntry]] = {}
        self._clocks_agree = True
        self._last_copy = ""

    def latest(self, role: str) -> HolderChange | None:
        """Return the change that started the current tenure of a role, or None if it is not known yet.

        Its reason is that of this tenure alone, without the reason why the previous tenure ended.
        """
        return self._latest.get(role)

    def log(self, role: str) -> Sequence[HistoryEntry]:
        """Return the role's log, newest first, or nothing if the current tenure's entry is unknown.

        Earlier tenures are included only for a service, or if the log contains a pause.
        """
        return self._logs.get(role, ())

    def runs(self, role: str) -> Sequence[SlotRun]:
        """Return the runs of a role's latest slots, newest first, going back at least to its last success."""
        return self._slots.get(role, ())

    def newest(self) -> list[HolderChange]:
        """Return the latest changes of all roles, newest first, without the changes made for slots."""
        return nlargest(MAX_CHANGES, self._changes.values(), key=lambda change: (change.at, change.term))

    def slots(self) -> list[tuple[str, SlotRun]]:
        """Return the latest slots with their roles, newest first. Each role's latest slot is included."""
        latest = [(role, runs[0]) for role, runs in self._slots.items()]
        others = [(role, run) for role, runs in self._slots.items() for run in runs[1:SLOTS_OF_ROLE]]
        result = latest + nlargest(MAX_SLOTS - len(latest), others, key=_start_time)
        return sorted(result, key=_start_time, reverse=True)

    def update(
        self,
        session: Session,
        tenures: Mapping[str, Tenure],
        *,
        may_ask: bool = True,
        services: Collection[str] = (),
        running: Collection[str] = (),
        clocks_agree: bool = True,
    ) -> None:
        """Read the logs of the roles whose tenure has changed. With `may_ask`, also ask the voters.

        `running` lists the roles that are known to have an unexpired lease.
        """
        former_services = self._services
        self._services = services
        self._clocks_agree = clocks_agree
        for role in self._tenures.keys() - tenures.keys():
            self._forget(role)
        has_new_copy = self._note_log_copy(session)
        for role, tenure in tenures.items():
            is_new_service = role in services and role not in former_services
            if self._tenures.get(role) != tenure or is_new_service or has_new_copy:
                self._read_ledger(session, role, tenure)
        if may_ask:
            self._ask_voters(session)
            self._check_leases(session, running)
        self._changes = {(change.role, change.term): change for change in self.newest()}

    def _note_log_copy(self, session: Session) -> bool:
        """Return whether this node's voter has copied the other voters' logs since the last update."""
        before = self._last_copy
        if store := own_log_store(session):
            self._last_copy = store.last_copy()
        return self._last_copy != before

    def _read_ledger(self, session: Session, role: str, tenure: Tenure) -> None:
        """Read a new tenure from this node's ledger, and note whether the other voters must fill a gap."""
        self._tenures[role] = tenure
        for outdated in (self._latest, self._logs, self._log_gaps, self._unexplained):
            outdated.pop(role, None)
        known = _entries_up_to(tenure, _read_local_log(session, role, tenure))
        had_slot = any(run.recorded == tenure.slot for run in self._slots.get(role, ()))
        if not self._store(role, tenure, known):
            self._store_slots(role, slot_runs([], tenure))
            if not self._is_once or self._state_depends_on_log(role, tenure):
                self._log_gaps[role] = tenure
        elif tenure.slot and self._needs_other_logs(role, known, had_slot=had_slot):
            self._log_gaps[role] = tenure
        elif not known[0].reason:
            self._queue_for_confirmation(role, tenure, known[0].at)

    def _needs_other_logs(self, role: str, own_log: Sequence[HistoryEntry], *, had_slot: bool) -> bool:
        """Return whether the other voters may have log entries that change the state of a job."""
        if not had_slot and _is_end_in_doubt(self._slots[role]):
            return True
        return _may_lack_runs(own_log, self._asked_terms.get(role, 1))

    def _state_depends_on_log(self, role: str, tenure: Tenure) -> bool:
        is_unfinished_job = bool(tenure.slot) and tenure.exit_code != 0
        return role in self._services or is_unfinished_job or _is_maintenance(role, tenure)

    def _queue_for_confirmation(self, role: str, tenure: Tenure, at: int) -> None:
        """Queue a tenure that has no reason, by urgency, for the voters to confirm its time and reason."""
        is_service = role in self._services
        is_end = tenure.is_vacant and (tenure.slot or is_service)  # its reason says how the command exited
        if is_end or _is_maintenance(role, tenure) or (is_service and not self._is_once):
            self._log_gaps[role] = tenure
        elif not tenure.is_vacant or (not self._is_once and at > self._now() - DAY_S):
            self._unexplained[role] = at

    def _ask_voters(self, session: Session) -> None:
        """Ask a quorum about the roles with gaps in their logs, for a limited time."""
        with suppress(NoQuorum):  # the next update asks again
            if self._is_once:
                self._fill_gaps(session, Deadline(_ONE_SHOT_QUERY_S))
                deadline = Deadline(_ONE_SHOT_CONFIRM_S)
                while self._unexplained and deadline.left_s():
                    self._check_newest_change(session)
            elif self._log_gaps:
                self._fill_gaps(session, Deadline(_QUERY_BUDGET_S))
            elif self._unexplained:
                # Check only one change. Most changes have no reason, so other voters seldom know more.
                self._check_newest_change(session)

    def _fill_gaps(self, session: Session, deadline: Deadline) -> None:
        while self._log_gaps and deadline.left_s():
            role = next(iter(self._log_gaps))
            self._fetch_log(session, role)
            del self._log_gaps[role]

    def _check_newest_change(self, session: Session) -> None:
        """Query the voters about the newest change that has no reason.

        The newest comes first because a voter logs a tenure that it missed with the time of its catch-up.
        """
        role = max(self._unexplained, key=self._unexplained.__getitem__)
        self._fetch_log(session, role)
        del self._unexplained[role]

    def _fetch_log(self, session: Session, role: str) -> None:
        """Read a role's log from a quorum, and store it. Raises NoQuorum."""
        tenure = self._tenures[role]
        log = session.tenures(
            role,
            current=tenure,
            limit=_LOG_ENTRY_LIMIT,
            earliest=self._clocks_agree,
            deadline=Deadline(ANSWER_S),
        )
        self._asked_terms[role] = tenure.term
        if not self._store(role, tenure, log):
            self._store_slots(role, slot_runs([], tenure))  # the voters were added after this tenure
            return
        if len(log) < _LOG_ENTRY_LIMIT:
            return
        with suppress(NoQuorum):  # hooks may be too slow for a long log, and a retry would not help
            if tenure.slot and self._slots[role][0].fate is SlotOutcome.UNKNOWN:
                self._store(role, tenure, read_log(session, role, tenure, 1, deadline=self._query_deadline()))
            elif session.has_agent and _has_no_success(self.runs(role)):
                log = read_log(session, role, tenure, 1, deadline=self._query_deadline(), counts=_is_success)
                self._store(role, tenure, log)

    def _check_leases(self, session: Session, running: Collection[str]) -> None:
        """Detect runs whose node has died. Only the lease shows this, because the tenure does not change."""
        deadline = self._query_deadline()
        with suppress(NoQuorum):  # the next update asks again
            for role, runs in self._slots.items():
                if role not in running:
                    tenure = self._tenures[role]
                    self._slots[role] = with_lease_expiry(session, role, tenure, runs, deadline=deadline)

    def _query_deadline(self) -> Deadline:
        return Deadline(_ONE_SHOT_QUERY_S if self._is_once else ANSWER_S)

    def _store(self, role: str, tenure: Tenure, log: Sequence[HistoryEntry]) -> bool:
        """Store the changes and slots of a log, newest first. Return False if the log lacks `tenure`."""
        log = _entries_up_to(tenure, log)
        if not log or (log[0].term, log[0].claim) != (tenure.term, tenure.claim):
            return False
        self._store_slots(role, slot_runs(log, tenure))
        log = log[:_LOG_ENTRY_LIMIT]
        keeps_history = role in self._services or any(entry.holder == PAUSED for entry in log)
        self._logs[role] = log if keeps_history else log[:1]
        self._latest[role] = _change_at(role, log, 0)._replace(
            reason=_reason(log[0]), cause=log[0].ending.cause
        )
        # An entry that was stored as a change may since have turned out to be a brief vacancy or a job's run.
        for entry in log:
            self._changes.pop((role, entry.term), None)
        if not is_mark(role):
            for change in islice(_changes(role, log), CHANGES_OF_ROLE):
                self._changes[role, change.term] = change
        return True

    def _store_slots(self, role: str, runs: Sequence[SlotRun]) -> None:
        """Store the latest runs of a role, keeping any runs and results that only an earlier read had."""
        earlier = {run.recorded: run for run in self._slots.pop(role, ()) if run.ended_at is not None}
        if not runs:
            return
        older = {slot: run for slot, run in earlier.items() if is_after(runs[0].recorded, slot)}
        by_slot = older | {run.recorded: run for run in reversed(runs)}
        runs = [by_slot[slot] for slot in sorted(by_slot, key=order_of, reverse=True)]
        last_success = next((index for index, run in enumerate(runs) if _is_success(run)), len(runs))
        latest = runs[: max(SLOTS_OF_ROLE, last_success + 1)]
        known = (earlier.get(run.recorded, run) if run.is_in_doubt else run for run in latest)
        self._slots[role] = [run.settled_by(self._tenures[role]) for run in known]

    def _forget(self, role: str) -> None:
        for known in (
            self._tenures,
            self._log_gaps,
            self._unexplained,
            self._latest,
            self._logs,
            self._slots,
        ):
            known.pop(role, None)
        self._asked_terms.pop(role, None)
        self._changes = {key: change for key, change in self._changes.items() if key[0] != role}


def _entries_up_to(tenure: Tenure, log: Sequence[HistoryEntry]) -> list[HistoryEntry]:
    """Return the log without the entries after `tenure`.

    A crashing service can start new terms while its log is being read.
    """
    return [entry for entry in log if entry.term <= tenure.term]


def _is_maintenance(role: str, tenure: Tenure) -> bool:
    return tenure.is_paused or is_mark(role)


def _read_local_log(session: Session, role: str, tenure: Tenure) -> list[HistoryEntry]:
    """Return the log of a role from this node's ledger, back to the latest slots if the role has any."""
    rows = own_voter.history(session, role, _LEDGER_ROW_LIMIT)
    log = merged([rows], tenure)
    if not tenure.slot or len(rows) < _LEDGER_ROW_LIMIT:
        return log
    has_few_slots = sum(bool(row.slot) for row in rows) < SLOTS_OF_ROLE
    if has_few_slots or _has_no_success(slot_runs(log)):
        return merged([own_voter.history(session, role, _ALL_ROWS)], tenure)
    return log


def _may_lack_runs(log: Sequence[HistoryEntry], known_term: int) -> bool:
    """Return whether one voter's log may be missing a run or its result.

    Only terms since both the last success and `known_term` are considered.
    """
    successes = [run.term for run in slot_runs(log) if run.term and _is_success(run)]
    first_term = max([known_term, *successes])
    recent = [entry for entry in log if entry.term >= first_term]
    if not recent or recent[-1].term > first_term or missing(recent):
        return True
    # A run records its slot shortly after its election, so a voter may have seen only the election.
    lacks_slot = any(kind_of_claim(entry.claim).expires and not entry.slot for entry in recent[1:])
    return lacks_slot or any(run.is_in_doubt for run in slot_runs(recent))


def _is_end_in_doubt(runs: Sequence[SlotRun]) -> bool:
    """Return whether the result of the last finished attempt is uncertain.

    A running attempt is skipped, because it does not decide whether the job counts as failed.
    """
    return next((run.is_in_doubt for run in runs if run.fate is not SlotOutcome.RUNNING), False)


def _is_success(run: SlotRun) -> bool:
    return run.exit_code == 0


def _has_no_success(runs: Sequence[SlotRun]) -> bool:
    return bool(runs) and not any(map(_is_success, runs))


def _start_time(role_and_run: tuple[str, SlotRun]) -> int:
    return role_and_run[1].begun_at or 0


def _changes(role: str, log: Sequence[HistoryEntry]) -> Iterator[HolderChange]:
    """Yield the changes of holder in a log, without slots, brief vacancies and starts on the holder."""
    for index, entry in enumerate(log):
        # A vacancy belongs to the tenure that it ends.
        held = log[index + 1] if entry.holder is None and index + 1 < len(log) else entry
        if held.slot or _is_start(log, index):
            continue
        if index > 0 and _is_brief_vacancy(log, index):
            continue
        yield _change_at(role, log, index)


def _is_start(log: Sequence[HistoryEntry], index: int) -> bool:
    """Return whether this entry only records the new term of a run that started on the existing holder."""
    entry = log[index]
    if not entry.is_transfer or entry.ending.cause is Cause.LEASE_OVER:
        return False
    if index + 1 < len(log):
        return log[index + 1].holder == entry.holder
    return _reason(entry) == RUN_STARTS


def _change_at(role: str, log: Sequence[HistoryEntry], index: int) -> HolderChange:
    """Return the change for the entry at this index.

    A brief vacancy before it is skipped, but the reason for that vacancy is included.
    """
    entry = log[index]
    before = list(log[index + 1 : index + 3])
    reasons = [_reason(entry)]
    cause = entry.ending.cause
    if before and entry.holder is not None and _is_brief_vacancy(log, index + 1):
        vacancy = before.pop(0)
        reasons.insert(0, re.sub(r"^the (?=command )", "the previous ", _reason(vacancy)))
        if _reason(vacancy):
            cause = vacancy.ending.cause
    previous = before[0].holder if before else None
    reason = "; ".join(reason for reason in reasons if reason)
    return HolderChange(role, entry.term, entry.holder, previous, entry.at, reason, entry.is_transfer, cause)


def _reason(entry: HistoryEntry) -> str:
    return split_note(entry.reason)[0]


def _is_brief_vacancy(log: Sequence[HistoryEntry], index: int) -> bool:
    """Return whether the entry at this index is a vacancy that was soon filled."""
    return log[index].holder is None and log[index - 1].at - log[index].at < _BRIEF_VACANCY_S
