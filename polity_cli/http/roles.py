"""`GET /role/NAME`: 200 on the node that holds the role, 503 on every other node."""

import asyncio
import json

from polity_cli.consensus.names import composed
from polity_cli.consensus.tenure import Tenure, check_role
from polity_cli.errors import BadInput
from polity_cli.http.holding import VALID_S, Reading, holds, is_valid
from polity_cli.http.role_reader import RoleReader
from polity_cli.http.server import BadRequest, Response
from polity_cli.system.clock import boottime_s

_REFRESH_S = 0.75
"""A request that finds an older reading still uses it, but also starts a new read."""
_SEND_MARGIN_S = 0.1
"""A reading must stay valid for this long, so that it does not expire before the response is sent."""


class Roles:
    """Answers for `node`, which is empty until the agent knows its name."""

    def __init__(self, reader: RoleReader) -> None:
        self.node = ""
        self._reader = reader

    async def answer(self, name: str) -> Response:
        role = composed(name)
        if role not in self._reader.readings:
            try:
                check_role(role)
            except BadInput as error:
                raise BadRequest(404, str(error)) from None

        reading = self._valid_reading(role)
        if reading is None:
            read = self._reader.request([role])
            if boottime_s() >= self._reader.failed_s + VALID_S:  # after a recent failure, do not wait
                await asyncio.wrap_future(read)
                reading = self._valid_reading(role)
        elif boottime_s() > reading.started_s + _REFRESH_S:
            self._reader.request([role])

        if reading is None:
            why = self._reader.problem or "the voters answer too late"
            return _response(503, role, None, None, None, f"cannot tell who holds {role}: {why}")
        return self._report(role, reading)

    def on_announcement(self, role: str, tenure: Tenure) -> None:
        """Read a known role again if its term has risen, and an unknown role if this node has won it."""
        role = composed(role)
        reading = self._reader.readings.get(role)
        is_news = tenure.holder == self.node if reading is None else tenure.term > reading.tenure.term
        if is_news:
            self._reader.request([role], fresh=True)

    def _valid_reading(self, role: str) -> Reading | None:
        reading = self._reader.readings.get(role)
        return reading if reading is not None and is_valid(reading, boottime_s() + _SEND_MARGIN_S) else None

    def _report(self, role: str, reading: Reading) -> Response:
        tenure = reading.tenure
        is_held = holds(self.node, reading, boottime_s())
        if is_held:
            error = ""
        elif tenure.holder is None:
            error = "no node holds it"
        elif tenure.holder != self.node:
            error = f"{tenure.holder} holds it"
        else:
            error = f"{tenure.holder} has won it a moment ago, and waits until no other node can answer 200"
        term, since = self._reader.dates.get(role, (tenure.term, None))
        since = since if term == tenure.term else None
        return _response(200 if is_held else 503, role, tenure.holder, tenure.term, since, error)


def _response(
    status: int, role: str, holder: str | None, term: int | None, since: str | None, error: str
) -> Response:
    data = {"role": role, "holder": holder, "term": term, "since": since, "error": error}
    return Response(status, "application/json", json.dumps(data).encode() + b"\n")
