"""Serves `GET /health` (200 if this node can vote) and `GET /ready` (200 if a quorum can decide)."""

import asyncio
import json

from polity_cli.monitoring.http.holding import VALID_S
from polity_cli.monitoring.http.quorum import TIMEOUT_S
from polity_cli.monitoring.http.quorum_disks import QuorumDisks
from polity_cli.monitoring.http.role_reader import ReadPriority, RoleReader
from polity_cli.monitoring.http.roles import NOT_STARTED
from polity_cli.monitoring.http.server import HttpResponse
from polity_cli.monitoring.reports.store import ReportStore
from polity_cli.system.clock import boottime_s, monotonic
from polity_cli.system.loop import wait_for_event

_FRESH_S = 5.0
"""The maximum age of the disk check. This limits disk writes regardless of the number of clients."""
_POLL_S = 0.01
"""How often to poll for the disk check. A healthy disk completes a write within this time."""
_PROBE_ROLE = "ready"
"""Reading any role takes a quorum, even a role that does not exist."""


class Health:
    """Serves `/health` from this node's report, so it matches `polity status` and never accesses the disk."""

    def __init__(self, report_store: ReportStore) -> None:
        self._report_store = report_store
        self.is_voting = False
        """Whether the voter has started, and with it the inspector."""

    async def answer(self, _: str) -> HttpResponse:
        if not self.is_voting:
            return _response("the voter has not started yet: `polity agent` is waiting for the Serf agent")
        asked_s = monotonic()
        report = self._report_store.node_report(_FRESH_S)
        while report.is_stale:  # until the inspection has ended, or the disk counts as hung
            await asyncio.sleep(_POLL_S)
            report = self._report_store.node_report(_FRESH_S + monotonic() - asked_s)
        return _response(report.disk_fault)


class ReadyRoute:
    """Serves `/ready`, which requires a quorum that responds and can write.

    A recent read of any role proves that a quorum responds.
    """

    def __init__(self, reader: RoleReader, disks: QuorumDisks, started: asyncio.Event) -> None:
        self._started = started
        self._reader = reader
        self._disks = disks

    async def answer(self, _: str) -> HttpResponse:
        if not await wait_for_event(self._started, TIMEOUT_S):
            return _response(NOT_STARTED)
        read_problem, disk_problem = await asyncio.gather(self._read_problem(), self._disks.problem())
        return _response(read_problem or disk_problem)

    async def _read_problem(self) -> str:
        if boottime_s() < self._reader.read_s + VALID_S:
            return ""
        read = self._reader.request(_PROBE_ROLE, ReadPriority.OWN)
        if not self._reader.voters.has_just_failed:
            await read.wait()
        return self._reader.voters.quorum.problem


def _response(error: str) -> HttpResponse:
    body = json.dumps({"ok": not error, "error": error}).encode()
    return HttpResponse(503 if error else 200, "application/json", body + b"\n")
