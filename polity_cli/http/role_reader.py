"""Reads from a quorum who holds the roles that HTTP clients ask for, and caches the results.

A role is read on demand, and about once a second at most, however many clients ask. An agent without clients
sends the voters no queries. Only roles that exist get here (see `unknown_names.py`), so they all fit into the
cache.
"""

import threading
from collections.abc import Iterable, Mapping
from concurrent.futures import Future
from contextlib import suppress
from enum import IntEnum
from math import inf

from polity_cli.consensus.tenure import Tenure
from polity_cli.errors import NoQuorum
from polity_cli.http.holding import VALID_S, Reading, is_valid, updated
from polity_cli.http.ledger_view import LedgerView
from polity_cli.http.quorum import SESSION_S, Quorum
from polity_cli.system.clock import Deadline, boottime_s
from polity_cli.system.threads import shared_future

_PAUSE_S = 0.05
"""The pause once all roles are read, which gathers the requests for many roles into few lists."""
_DATE_S = 0.5
"""The time limit for the start date of a tenure. Short, because the next read waits meanwhile."""


class Urgency(IntEnum):
    """The order in which roles are read, if each needs a query of its own."""

    OWN = 0
    """A client asks for a role that this node holds."""
    ASKED = 1
    """A client asks for another role."""
    AHEAD = 2
    """No client has asked yet, but a new holder's wait starts at the first read."""


class RoleReader:
    """Call `run` in a dedicated thread, and the other methods from any thread.

    Role names are in composed Unicode form. Times are those of `boottime_s`.

    Attributes:
        readings: The latest reading of each role.
        dates: For each role a term, and when that term started, if known.
        read_s: When the last successful read started.
    """

    def __init__(self, quorum: Quorum, view: LedgerView) -> None:
        self.quorum = quorum
        self.readings: dict[str, Reading] = {}
        self.dates: dict[str, tuple[int, str | None]] = {}
        self.read_s = -inf
        self._view = view
        self._changed = threading.Condition()
        self._queues: dict[Urgency, dict[str, Future[None]]] = {urgency: {} for urgency in Urgency}
        self._current: dict[str, Future[None]] = {}
        self._recent_s: dict[str, float] = {}
        """The roles that were wanted lately. They are likely to be wanted again."""
        self._is_stopped = False

    def request(self, role: str, urgency: Urgency) -> Future[None]:
        """Schedule a read of `role`. The future completes when the read is over, even if it has failed.

        For a client, a read that is already in progress will do.
        """
        with self._changed:
            if urgency is not Urgency.AHEAD and role in self._current:
                return self._current[role]
            self._changed.notify()
            for queued, queue in self._queues.items():
                if role in queue and queued <= urgency:
                    return queue[role]
                if role in queue:
                    return self._queues[urgency].setdefault(role, queue.pop(role))
            return self._queues[urgency].setdefault(role, shared_future())

    def stop(self) -> None:
        with self._changed:
            self._is_stopped = True
            self._changed.notify()

    def run(self) -> None:
        """Read until `stop` is called."""
        while not self._is_stopped:
            with self._changed:
                is_wanted = self._changed.wait_for(lambda: self._is_stopped or self._queued(), SESSION_S)
            if not is_wanted:
                self.quorum.close()
            elif not self._is_stopped:
                self.read_next()
                with self._changed:
                    if not self._queued():
                        self._changed.wait_for(lambda: self._is_stopped, _PAUSE_S)
        self.quorum.close()

    def read_next(self) -> None:
        """Read the most urgent role, or all roles if that is quicker. A failure ends all requests."""
        with self.quorum.attempt():
            if self.quorum.is_listing_quicker(self._demand()):
                self._read_list()
            if self._queued():
                self._read_role()
        if self.quorum.problem:
            self._take(self._queued())
        self._finish()

    def _read_list(self) -> None:
        """Read the queued roles, and refresh all other readings too, which saves their queries."""
        with self._changed:
            waiting = {role: urgency for urgency, queue in self._queues.items() for role in queue}
            self._take(waiting)
        started_s = boottime_s()
        listed = self.quorum.all_roles()
        found = {}
        if listed is not None:
            used = [role for role, reading in self.readings.items() if not reading.tenure.is_unused]
            found = {role: named for role in {*waiting, *used} if (named := listed.find(role))}
            self._store(found, started_s)
        with self._changed:
            for role, urgency in waiting.items():
                if role not in found:
                    self._requeue(role, urgency)
        self._read_dates({role: found[role] for role in self._current if waiting[role] is not Urgency.AHEAD})
        self._finish()

    def _read_role(self) -> None:
        with self._changed:
            urgency, role = next((urgency, role) for urgency, queue in self._queues.items() for role in queue)
            self._take([role])
        started_s = boottime_s()
        found = {role: self.quorum.role(role)}
        self._store(found, started_s)
        if urgency is not Urgency.AHEAD:
            self._read_dates(found)

    def _store(self, found: Mapping[str, tuple[str, Tenure]], started_s: float) -> None:
        ended_s = boottime_s()
        for role, (_, tenure) in found.items():
            previous = self.readings.get(role)
            self.readings[role] = updated(previous, tenure, started_s, ended_s)
            if previous is None or previous.tenure != tenure:
                self._view.save(self.readings)
        if started_s // SESSION_S != self.read_s // SESSION_S:
            for role, reading in list(self.readings.items()):
                if reading.tenure.is_unused and role not in found and not is_valid(reading, ended_s):
                    del self.readings[role]
                    self.dates.pop(role, None)
        self.read_s = started_s

    def _read_dates(self, found: Mapping[str, tuple[str, Tenure]]) -> None:
        """Read the missing start dates of these tenures, for as long as no other client waits."""
        deadline = Deadline(_DATE_S)
        for role, (name, tenure) in found.items():
            if tenure.term and self.dates.get(role, (0, None))[0] != tenure.term:
                with suppress(NoQuorum):  # a missing date must not fail the read
                    self.dates[role] = tenure.term, self.quorum.date(name, tenure, deadline)
                if self._queues[Urgency.OWN] or deadline.left_s() < _DATE_S / 2:
                    return

    def _queued(self) -> list[str]:
        with self._changed:
            return [role for queue in self._queues.values() for role in queue]

    def _demand(self) -> int:
        """Return the number of roles that are wanted now, or were a moment ago."""
        since_s = boottime_s() - VALID_S
        self._recent_s = {role: at_s for role, at_s in self._recent_s.items() if at_s > since_s}
        return len({*self._recent_s, *self._queued()})

    def _take(self, roles: Iterable[str]) -> None:
        """Move the requests for these roles from their queues to the read in progress."""
        with self._changed:
            for role in roles:
                done = next(queue.pop(role) for queue in self._queues.values() if role in queue)
                if role in self._current:
                    self._current[role].set_result(None)
                self._current[role], self._recent_s[role] = done, boottime_s()

    def _requeue(self, role: str, urgency: Urgency) -> None:
        """Give a request back, because the list lacks its role."""
        done = self._current.pop(role)
        self.request(role, urgency).add_done_callback(lambda _: done.set_result(None))

    def _finish(self) -> None:
        with self._changed:
            finished, self._current = self._current, {}
        for done in finished.values():
            done.set_result(None)
