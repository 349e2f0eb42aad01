"""Checks for `GET /ready` that enough voters can write. Voters with a broken disk still answer reads."""

import asyncio
from math import inf

from polity_cli.core.client.client import Client
from polity_cli.core.membership.voters import answering_voters
from polity_cli.core.operations.reports import alive_nodes, read_reports
from polity_cli.errors import PolityError
from polity_cli.monitoring.http.quorum import TIMEOUT_S
from polity_cli.monitoring.status.work import few
from polity_cli.system.clock import Deadline, boottime_s
from polity_cli.system.loop import Worker
from polity_cli.system.stop import Stop

_FRESH_S = 4.0
"""The maximum age of the result, and of each voter's disk check. Together they stay below 10 s."""
_WAIT_S = 0.5
"""How long a client waits for a new result. One frozen voter must not make every probe time out."""


class QuorumDisks:
    """Asks the voters for their reports on demand, in a thread of its own, and caches the result."""

    def __init__(self, client: Client, stop: Stop) -> None:
        self._client = client
        self._stop = stop
        self._worker = Worker("http-disks")
        self._check: asyncio.Task[None] | None = None
        self._problem = ""
        self._checked_s = -inf

    async def problem(self) -> str:
        """Return why too few voters can write, or "" if that is not known to be the case."""
        if boottime_s() >= self._checked_s + _FRESH_S:
            if self._check is None or self._check.done():
                self._check = asyncio.create_task(self._refresh())
            await asyncio.wait([self._check], timeout=_WAIT_S)
        return self._problem

    async def _refresh(self) -> None:
        self._problem = await self._worker.run(self._ask)
        self._checked_s = boottime_s()

    def _ask(self) -> str:
        try:
            with self._client.session(self._stop, TIMEOUT_S) as session:
                listed = {entry.node for entry in session.voter_list(deadline=Deadline(TIMEOUT_S)).voters}
                alive = listed.intersection(alive_nodes(session))
                reports = read_reports(session, alive, roles=(), fresh_s=_FRESH_S)
                if not any(report.disk_fault for report in reports.values()):
                    return ""  # a roll call would only repeat what a read proves
                voters = answering_voters(session, deadline=Deadline(TIMEOUT_S)).with_reports(reports)
        except PolityError:  # a failed check is no evidence that the disks have changed
            return self._problem
        if voters.quorum_margin >= 0:
            return ""
        return f"too few voters can write to disk to form a quorum; check {few(list(voters.disk_faults))}"
