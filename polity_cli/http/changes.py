"""Finds out since when nodes hold their roles, and why, from the logs of the roles.

All of this is in the logs of the roles. This node's ledger has every tenure that its voter accepted, and
reading it costs the other voters nothing. They are asked only about roles whose latest tenure this voter
missed, or has no reason for although it is recent: a few roles each time, the others later.
"""

from collections.abc import Iterator, Mapping, Sequence
from heapq import nlargest
from itertools import islice
from time import monotonic, time
from typing import NamedTuple

from polity_cli.client.session import Session
from polity_cli.consensus.history import HistoryEntry, merged
from polity_cli.consensus.tenure import MAX_TERM, Tenure
from polity_cli.errors import NoQuorum
from polity_cli.run.slots import SlotRun, slot_runs
from polity_cli.system.clock import Deadline, utc

MAX_CHANGES = 20
CHANGES_OF_ROLE = 5
"""So that a role that a busy job takes every minute hides no other."""
MAX_SLOTS = 100
SLOTS_OF_ROLE = 7
_TENURES = 2 * SLOTS_OF_ROLE + 2
"""A slot has a tenure and the vacancy after it."""
_ROWS = 2 * _TENURES
"""A ledger also has tenures that were never chosen."""
_ASK_FOR_S = 0.02
_ASK_ONCE_FOR_S = 10.0
_ANSWER_S = 2.0
_RECENT_S = 86_400
_BRIEF_S = 60
"""A vacancy that ends so soon belongs to the change after it: somebody took the role from a dead holder."""


class Change(NamedTuple):
    """A role that changed hands. `at` is in seconds since 1970, and `previous_holder` None if not known."""

    role: str
    term: int
    holder: str | None
    previous_holder: str | None
    at: int
    reason: str
    transferred: bool

    def data(self) -> dict[str, object]:
        """For JSON."""
        return {**self._asdict(), "at": utc(self.at)}


class Changes:
    """What the logs of all roles say. Call `update` with the current tenures, as a quorum reported them.

    With `is_once` there will be only one update, for metrics. It takes more time, and asks only about slots.
    """

    def __init__(self, *, is_once: bool = False) -> None:
        self._is_once = is_once
        self._tenures: dict[str, Tenure] = {}
        self._changed: set[str] = set()
        self._to_ask: dict[str, Tenure] = {}
        self._unexplained: dict[str, int] = {}
        """Roles of which only the reason is missing, and when each has changed."""
        self._latest: dict[str, Change] = {}
        self._changes: dict[tuple[str, int], Change] = {}
        self._slots: dict[str, list[SlotRun]] = {}

    def of(self, role: str) -> Change | None:
        """The change that began the current tenure of a role; None if it is not known yet."""
        return self._latest.get(role)

    def newest(self) -> list[Change]:
        """The latest changes of all roles, except those that only served a slot; the newest first."""
        return nlargest(MAX_CHANGES, self._changes.values(), key=lambda change: (change.at, change.term))

    def slots(self) -> list[tuple[str, SlotRun]]:
        """The latest slots, each with its role, the newest first. The latest one of each role is there."""
        latest = [(role, runs[0]) for role, runs in self._slots.items()]
        others = [(role, run) for role, runs in self._slots.items() for run in runs[1:]]
        found = latest + nlargest(MAX_SLOTS - len(latest), others, key=_begun_at)
        return sorted(found, key=_begun_at, reverse=True)

    def update(self, session: Session, tenures: Mapping[str, Tenure], *, may_ask: bool = True) -> set[str]:
        """Read the logs of the roles that have changed; return the roles with news since the last return."""
        for role in self._tenures.keys() - tenures.keys():
            self._forget(role)
        for role, tenure in tenures.items():
            if self._tenures.get(role) != tenure:
                self._read(session, role, tenure)
        if may_ask:
            self._ask(session)
        self._changes = {(change.role, change.term): change for change in self.newest()}
        changed, self._changed = self._changed, set()
        return changed

    def _read(self, session: Session, role: str, tenure: Tenure) -> None:
        """Take a new tenure from this node's ledger, and note what the other voters have to add."""
        self._tenures[role] = tenure
        self._changed.add(role)
        for outdated in (self._latest, self._to_ask, self._unexplained):
            outdated.pop(role, None)
        rows = [] if session.ledger is None else session.ledger.history(role, MAX_TERM, _ROWS)
        known = merged([rows], tenure)
        if not self._take(role, tenure, known):
            if tenure.slot or not self._is_once:
                self._to_ask[role] = tenure
        elif _lacks_reason(known[0]):
            if tenure.is_vacant and tenure.slot:  # this reason tells how the command has ended
                self._to_ask[role] = tenure
            else:
                self._unexplained[role] = known[0].at

    def _ask(self, session: Session) -> None:
        """Ask a quorum about roles of which too little is known, until the time for that is used up."""
        until_s = monotonic() + (_ASK_ONCE_FOR_S if self._is_once else _ASK_FOR_S)
        if self._unexplained and not self._to_ask and not self._is_once:
            # Only the newest, because the others seldom know more: most changes are made without a reason.
            role = max(self._unexplained, key=self._unexplained.__getitem__)
            del self._unexplained[role]
            self._to_ask[role] = self._tenures[role]
        while self._to_ask and monotonic() < until_s:
            role, tenure = next(iter(self._to_ask.items()))
            try:
                log = session.tenures(role, current=tenure, limit=_TENURES, deadline=Deadline(_ANSWER_S))
            except NoQuorum:
                return  # the next update asks again
            del self._to_ask[role]
            self._changed.add(role)
            self._take(role, tenure, log)

    def _take(self, role: str, tenure: Tenure, log: Sequence[HistoryEntry]) -> bool:
        """Take over what a log says, newest tenure first; return False if it lacks the current tenure."""
        if not log or (log[0].term, log[0].claim) != (tenure.term, tenure.claim):
            return False
        log = log[:_TENURES]
        self._latest[role] = _change(role, log, 0)
        found = islice(_changes(role, log), CHANGES_OF_ROLE)
        self._changes |= {(role, change.term): change for change in found}
        self._slots.pop(role, None)
        if runs := slot_runs(log)[:SLOTS_OF_ROLE]:
            self._slots[role] = runs
        return True

    def _forget(self, role: str) -> None:
        for known in (self._tenures, self._to_ask, self._unexplained, self._latest, self._slots):
            known.pop(role, None)
        self._changes = {key: change for key, change in self._changes.items() if key[0] != role}


def _begun_at(found: tuple[str, SlotRun]) -> int:
    return found[1].begun_at or 0


def _lacks_reason(entry: HistoryEntry) -> bool:
    """Whether other voters may know the reason of a recent tenure. This one may only have heard of it."""
    return not entry.reason and entry.at > time() - _RECENT_S


def _changes(role: str, log: Sequence[HistoryEntry]) -> Iterator[Change]:
    """The changes of hands in a log, without slots and brief vacancies."""
    for at, entry in enumerate(log):
        served = log[at + 1] if entry.holder is None and at + 1 < len(log) else entry
        if not served.slot and not (at and _is_brief(log, at)):
            yield _change(role, log, at)


def _change(role: str, log: Sequence[HistoryEntry], at: int) -> Change:
    entry = log[at]
    before = list(log[at + 1 : at + 3])
    reasons = [entry.reason]
    if before and entry.holder is not None and _is_brief(log, at + 1):
        reasons.insert(0, before.pop(0).reason)
    previous = before[0].holder if before else None
    reason = "; ".join(reason for reason in reasons if reason)
    return Change(role, entry.term, entry.holder, previous, entry.at, reason, entry.is_transfer)


def _is_brief(log: Sequence[HistoryEntry], at: int) -> bool:
    """Whether this tenure is a vacancy that soon ended."""
    return log[at].holder is None and log[at - 1].at - log[at].at < _BRIEF_S
