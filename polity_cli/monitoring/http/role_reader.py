"""Reads from a quorum who holds the roles that HTTP clients ask for, and caches the results.

A role is read on demand, and about once a second at most, however many clients ask. An agent without clients
sends the voters no queries. Only roles that exist get here (see `unknown_names.py`), so they all fit into the
cache.
"""

import asyncio
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from enum import IntEnum
from math import inf
from typing import NamedTuple

from polity_cli.core.consensus.tenure import Tenure
from polity_cli.errors import NoQuorum
from polity_cli.monitoring.http.holding import VALID_S, TenureReading, is_valid, updated
from polity_cli.monitoring.http.ledger_view import LedgerView
from polity_cli.monitoring.http.quorum import Quorum
from polity_cli.monitoring.http.quorum_worker import QuorumWorker
from polity_cli.system.clock import Deadline, boottime_s

_PAUSE_S = 0.05
"""The pause after all pending reads, which batches the requests for many roles into a few listings."""
_SWEEP_S = 10.0
"""How often unused roles are evicted from the cache, which requires a pass over every role."""
_START_TIME_TIMEOUT_S = 0.5
"""The timeout for reading when a tenure started. It is short because it delays the next read."""
_MAX_BACKLOG = 100
"""Up to this many reads ahead never cause a listing, which costs far more than the lock that caused one."""


class ReadPriority(IntEnum):
    """The order in which roles are read, if each needs a query of its own."""

    OWN = 0
    """A client asks for a role that this node holds."""
    ASKED = 1
    """A client asks for another role."""
    AHEAD = 2
    """No client has asked yet, but a new holder's wait starts at the first read."""


class _FoundTenures(NamedTuple):
    """The result of a read: each role's name as the voters store it, and its tenure."""

    started_s: float
    roles: Mapping[str, tuple[str, Tenure]]
    is_list: bool


class RoleReader:
    """Reads roles in a single task (`run`) on the server's event loop, so reads never overlap.

    Role names are in composed Unicode form. Times are those of `boottime_s`.

    Attributes:
        readings: The latest reading of each role.
        dates: For each role a term, and when that term started, if known.
        read_s: When the last successful read started.
    """

    def __init__(self, quorum: Quorum, view: LedgerView) -> None:
        self.voters = QuorumWorker("http-reader", quorum)
        self.readings: dict[str, TenureReading] = {}
        self.dates: dict[str, tuple[int, str | None]] = {}
        self.read_s = -inf
        self._view = view
        self._wanted: dict[str, ReadPriority] = {}
        self._done: dict[str, asyncio.Event] = {}
        self._changed: set[str] = set()
        """The roles that may have changed hands since the read in progress started."""
        self._asked: set[str] = set()
        """The roles that a client has ever asked for. Most others are locks, whose readings need not stay."""
        self._recent_s: dict[str, float] = {}
        """The roles that clients have asked for recently, and are therefore likely to ask for again."""

    def request(self, role: str, priority: ReadPriority) -> asyncio.Event:
        """Schedule a read of `role`. The event is set when the read is over, even if it has failed.

        For a client, a read that is already in progress is sufficient.
        """
        if priority is ReadPriority.AHEAD:
            self._changed.add(role)
        else:
            self._asked.add(role)
        self._wanted[role] = min(priority, self._wanted.get(role, priority))
        self.voters.has_work.set()
        return self._done.setdefault(role, asyncio.Event())

    async def run(self) -> None:
        await self.voters.serve(self.read_all, _PAUSE_S)

    async def read_all(self) -> bool:
        """Read until no requests are pending, and return whether there were any."""
        was_wanted = bool(self._wanted)
        while self._wanted:
            if await self._read(self._count_requested_roles()):
                await self._read(demand=1)  # listings may omit a role for a long time; do not starve it
        return was_wanted

    async def _read(self, demand: int) -> bool:
        """Read the most urgent role, or all if that is faster. Return whether a listing omitted a role."""
        wanted = sorted(self._wanted, key=self._wanted.__getitem__)
        self._changed.clear()
        tenures = await self.voters.ask(_query, wanted, self.readings.copy() if demand > 1 else {}, demand)
        if tenures is None:
            for done in self._pop_requests(list(self._wanted)):
                done.set()
            return False
        self._store(tenures)
        read = [role for role in wanted if role in tenures.roles]
        asked = {role: tenures.roles[role] for role in read if self._wanted[role] is not ReadPriority.AHEAD}
        finished = self._pop_requests(read)
        for role in self._changed.intersection(read):
            self.request(role, ReadPriority.AHEAD)
        await self._read_start_times(asked)
        for done in finished:
            done.set()
        return tenures.is_list and len(read) < len(wanted)

    def _pop_requests(self, roles: Collection[str]) -> list[asyncio.Event]:
        """Remove the requests for these roles, and return their events."""
        for role in roles:
            if self._wanted.pop(role) is not ReadPriority.AHEAD:
                self._recent_s[role] = boottime_s()
        return [self._done.pop(role) for role in roles]

    def _store(self, tenures: _FoundTenures) -> None:
        ended_s = boottime_s()
        for role, (_, tenure) in tenures.roles.items():
            previous = self.readings.get(role)
            self.readings[role] = updated(previous, tenure, tenures.started_s, ended_s)
            if previous is None or previous.tenure != tenure:
                self._view.save(self.readings)
        if tenures.started_s // _SWEEP_S != self.read_s // _SWEEP_S:
            for role, reading in list(self.readings.items()):
                is_old = (
                    reading.tenure.is_unused and role not in tenures.roles and not is_valid(reading, ended_s)
                )
                if is_old or (reading.tenure.is_vacant and role not in self._asked):
                    del self.readings[role]
                    self.dates.pop(role, None)
                    self._asked.discard(role)
        self.read_s = tenures.started_s

    async def _read_start_times(self, tenures: Mapping[str, tuple[str, Tenure]]) -> None:
        """Read the missing start dates of these tenures, for as long as no other client waits."""
        deadline = Deadline(_START_TIME_TIMEOUT_S)
        for role, (name, tenure) in tenures.items():
            if not tenure.is_initial and self.dates.get(role, (0, None))[0] != tenure.term:
                if date := await self.voters.ask(_query_start_time, name, tenure, deadline):
                    self.dates[role] = date
                is_awaited = ReadPriority.OWN in self._wanted.values()
                if is_awaited or self.voters.quorum.problem or deadline.left_s() < _START_TIME_TIMEOUT_S / 2:
                    return

    def _count_requested_roles(self) -> int:
        """Return the number of roles with a pending or recent request from a client, or in a long backlog."""
        since_s = boottime_s() - VALID_S
        self._recent_s = {role: at_s for role, at_s in self._recent_s.items() if at_s > since_s}
        asked = (role for role, priority in self._wanted.items() if priority is not ReadPriority.AHEAD)
        return len(self._recent_s.keys() | (self._wanted if len(self._wanted) > _MAX_BACKLOG else asked))


def _query(
    quorum: Quorum, wanted: Sequence[str], readings: Mapping[str, TenureReading], demand: int
) -> _FoundTenures:
    """Read the first wanted role, or list all roles, which also refreshes `readings` at no extra cost."""
    if quorum.is_listing_quicker(demand):
        started_s = boottime_s()
        if listed := quorum.all_roles():
            used = (role for role, reading in readings.items() if not reading.tenure.is_unused)
            roles = {role: named for role in {*wanted, *used} if (named := listed.find(role))}
            return _FoundTenures(started_s, roles, is_list=True)
    started_s = boottime_s()
    return _FoundTenures(started_s, {wanted[0]: quorum.role(wanted[0])}, is_list=False)


def _query_start_time(
    quorum: Quorum, name: str, tenure: Tenure, deadline: Deadline
) -> tuple[int, str | None] | None:
    with suppress(NoQuorum):  # a missing date must not fail the read
        return tenure.term, quorum.date(name, tenure, deadline)
    return None
