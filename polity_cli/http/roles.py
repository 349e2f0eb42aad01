"""`GET /role/NAME`: 200 on the node that holds a role, 503 on every other."""

import json

from polity_cli.consensus.names import composed
from polity_cli.consensus.tenure import Tenure, check_role
from polity_cli.errors import BadInput
from polity_cli.http.future import Future
from polity_cli.http.holding import VALID_S, Known, holds, is_valid
from polity_cli.http.request import BadRequest
from polity_cli.http.role_reader import RoleReader
from polity_cli.http.server import REPEAT_S, Response
from polity_cli.system.clock import boottime_s

_REFRESH_S = 0.75
"""A reading of this age is still good, but a new one begins."""


class Roles:
    """Answers for `node`, which is empty until the agent knows its name."""

    def __init__(self, reader: RoleReader) -> None:
        self.node = ""
        self._reader = reader

    def answer(self, name: str) -> Response | Future[Response]:
        role = composed(name)
        known, now_s = self._reader.known.get(role), boottime_s()
        if known is None:
            try:
                check_role(role)
            except BadInput as error:
                raise BadRequest(404, str(error)) from None
        elif is_valid(known, now_s + REPEAT_S):
            if now_s > known.begun_s + _REFRESH_S:
                self._reader.want([role])
            return self._tell(role, known, now_s)
        read = self._reader.want([role])
        if now_s < self._reader.failed_s + VALID_S:
            return self._unknown(role)
        response: Future[Response] = Future()
        read.add_done_callback(lambda _: response.set_result(self._after_reading(role)))
        return response

    def hear(self, role: str, tenure: Tenure) -> None:
        """Have a role read if its tenure is said to have changed, or if this node is said to hold it."""
        role = composed(role)
        known = self._reader.known.get(role)
        if tenure.holder == self.node if known is None else tenure.term > known.tenure.term:
            self._reader.want([role], anew=True)

    def _after_reading(self, role: str) -> Response:
        known, now_s = self._reader.known.get(role), boottime_s()
        if known is None or not is_valid(known, now_s + REPEAT_S):
            return self._unknown(role)
        return self._tell(role, known, now_s)

    def _unknown(self, role: str) -> Response:
        why = self._reader.problem or "the voters answer too late"
        return _response(503, role, None, None, None, f"cannot tell who holds {role}: {why}")

    def _tell(self, role: str, known: Known, now_s: float) -> Response:
        tenure = known.tenure
        is_held = holds(self.node, known, now_s)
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
