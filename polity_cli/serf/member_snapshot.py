"""Shares one copy of Serf's member list between the threads of `polity agent`."""

import re
import threading
from collections.abc import Callable, Collection
from math import inf
from typing import override

from polity_cli.serf.client import SerfClient
from polity_cli.serf.types import Member, member_records, parse_member
from polity_cli.system.clock import monotonic

_FRESH_S = 0.1
"""How long a list is reused. That covers the threads that one change wakes, and is below a gossip tick."""


class MemberSnapshot:
    """The latest member list. Thread-safe.

    Parsing takes most of the time of a read, so only the records that have changed are parsed.
    """

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._records: dict[str, object] = {}
        self._by_name: dict[str, Member] = {}
        self._members: tuple[Member, ...] = ()
        self._read_s = -inf

    def read(self, fetch: Callable[[], dict[str, object]]) -> tuple[Member, ...]:
        """Return the members, and call `fetch` for their records unless a thread has just done so."""
        started_s = monotonic()
        if started_s < self._read_s + _FRESH_S:
            return self._members
        records = fetch()  # without the lock, because each caller has its own timeout for a hung Serf
        with self._lock:
            if started_s > self._read_s:
                if records != self._records:
                    self._by_name = self._parse(records)
                    self._records = records
                    self._members = tuple(self._by_name.values())
                self._read_s = started_s
            return self._members

    def parse(self, records: dict[str, object]) -> dict[str, Member]:
        """Parse the records of some members, without storing them."""
        with self._lock:
            return self._parse(records)

    def _parse(self, records: dict[str, object]) -> dict[str, Member]:
        return {
            name: self._by_name[name] if record == self._records.get(name) else parse_member(record)
            for name, record in records.items()
        }


class SnapshotClient(SerfClient):
    """A connection that shares its member list with all other such connections of this process."""

    snapshot = MemberSnapshot()

    @override
    def members(self) -> tuple[Member, ...]:
        return self.snapshot.read(lambda: self._connection("members").call("members", None, member_records))

    def members_named(self, names: Collection[str]) -> dict[str, Member]:
        """Return those of the nodes that Serf knows. The reply does not grow with the cluster."""
        request = {"Name": f"({'|'.join(map(re.escape, names))})"}
        records = self._connection("members-filtered").call("members-filtered", request, member_records)
        return self.snapshot.parse(records)
