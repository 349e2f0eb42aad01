"""Serves `GET /role/NAME`, which returns 200 on the node that holds the role and 503 on all others."""

import asyncio
import json

from polity_cli.core.consensus.names import composed
from polity_cli.core.consensus.tenure import Tenure, check_role
from polity_cli.errors import BadInput
from polity_cli.monitoring.http.holding import REFRESH_S, TenureReading, holds, is_valid
from polity_cli.monitoring.http.ledger_view import LedgerView
from polity_cli.monitoring.http.quorum import TIMEOUT_S
from polity_cli.monitoring.http.role_reader import ReadPriority, RoleReader
from polity_cli.monitoring.http.server import BadRequest, HttpResponse
from polity_cli.monitoring.http.unknown_names import UnknownNames
from polity_cli.system.clock import boottime_s
from polity_cli.system.loop import wait_for_event

NOT_STARTED = "`polity agent` is still starting: it is waiting for the Serf agent or its ledger"
_TOO_MANY_LOOKUPS = (
    "this node does not know the role, and has received too many requests for unknown roles to look it up"
)
_WAIT_S = 2 * TIMEOUT_S
"""How long a client waits for a read, which may be queued behind the reads of other roles."""
_SEND_MARGIN_S = 0.1
"""A reading must stay valid for this long, so that it does not expire before the response is sent."""


class RoleRoute:
    """Serves role checks for the node of `view`, once the caller has set `started`."""

    def __init__(self, reader: RoleReader, unknown: UnknownNames, view: LedgerView) -> None:
        self.started = asyncio.Event()
        self._reader = reader
        self._unknown = unknown
        self._view = view

    async def answer(self, name: str) -> HttpResponse:
        role = composed(name)
        if role not in self._reader.readings:
            try:
                check_role(role)
            except BadInput as error:
                raise BadRequest(404, str(error)) from None
        if not await wait_for_event(self.started, TIMEOUT_S):
            return _unknown_holder_response(role, NOT_STARTED)

        if role not in self._reader.readings and role not in self._view.names:
            exists = await self._unknown.exists(role)
            if exists is None:
                return _unknown_holder_response(
                    role, self._unknown.voters.quorum.problem or _TOO_MANY_LOOKUPS
                )
            if not exists:
                return _response(503, role, None, 0, None, "no node holds it")

        reading = self._valid_reading(role)
        if reading is None:
            read = self._request(role)
            if not self._reader.voters.has_just_failed:
                await wait_for_event(read, _WAIT_S)
                reading = self._valid_reading(role)
        elif boottime_s() > reading.started_s + REFRESH_S:
            self._request(role)

        if reading is None:
            return _unknown_holder_response(
                role, self._reader.voters.quorum.problem or "the voters did not respond in time"
            )
        return self._report(role, reading)

    def on_announcement(self, role: str, tenure: Tenure) -> None:
        """Read a known role again if its term has risen, and an unknown role if this node has won it."""
        role = composed(role)
        self._view.add_name(role)
        reading = self._reader.readings.get(role)
        needs_read = (
            tenure.holder == self._view.node if reading is None else tenure.term > reading.tenure.term
        )
        if needs_read:
            self._reader.request(role, ReadPriority.AHEAD)

    def _request(self, role: str) -> asyncio.Event:
        reading = self._reader.readings.get(role)
        is_own = reading is not None and reading.tenure.holder == self._view.node
        return self._reader.request(role, ReadPriority.OWN if is_own else ReadPriority.ASKED)

    def _valid_reading(self, role: str) -> TenureReading | None:
        reading = self._reader.readings.get(role)
        return reading if reading is not None and is_valid(reading, boottime_s() + _SEND_MARGIN_S) else None

    def _report(self, role: str, reading: TenureReading) -> HttpResponse:
        tenure = reading.tenure
        is_held = holds(self._view.node, reading, boottime_s())
        if is_held:
            error = ""
        elif tenure.holder is None:
            error = "no node holds it"
        elif tenure.is_paused:
            error = "it is paused"
        elif tenure.holder != self._view.node:
            error = f"{tenure.holder} holds it"
        else:
            error = f"{tenure.holder} has just acquired it, and is waiting until no other node can return 200"
        term, since = self._reader.dates.get(role, (tenure.term, None))
        since = since if term == tenure.term else None
        return _response(200 if is_held else 503, role, tenure.holder, tenure.term, since, error)


def _unknown_holder_response(role: str, why: str) -> HttpResponse:
    return _response(503, role, None, None, None, f"cannot determine who holds {role}: {why}")


def _response(
    status: int, role: str, holder: str | None, term: int | None, since: str | None, error: str
) -> HttpResponse:
    data = {"role": role, "holder": holder, "term": term, "since": since, "error": error}
    return HttpResponse(status, "application/json", json.dumps(data).encode() + b"\n")
