"""`GET /health`: 200 if this node's voter can answer; `GET /ready`: 200 if a quorum of voters does."""

import json
import os
from functools import partial

from polity_cli.errors import LedgerError
from polity_cli.http.future import Future, complete
from polity_cli.http.holding import VALID_S
from polity_cli.http.role_reader import RoleReader
from polity_cli.http.server import Response
from polity_cli.system.clock import boottime_s
from polity_cli.transport.worker import Worker
from polity_cli.voter.ledger import Ledger

_VALID_S = 1.0
_HANGS_S = 2.0
_ROOM = 65_536
"""More bytes than the ledger's log grows by for an answer."""
_ANY_ROLE = "ready"
"""A reading of any role needs a quorum. This one need not exist."""


class Health:
    """Checks the ledger in a thread of its own, since a disk may hang, and at most once a second."""

    def __init__(self) -> None:
        self._ledger: tuple[str, str] | None = None
        self._checked: Future[Response] | None = None
        self._begun_s = float("-inf")
        self._worker = Worker("http-health")

    def set_ledger(self, path: str, node: str) -> None:
        """Note where the voter of `node` has its ledger, now that it answers."""
        self._ledger = path, node

    def answer(self, _: str) -> Response | Future[Response]:
        if self._ledger is None:
            return answer("the voter has not begun to answer: the agent waits for Serf")
        now_s = boottime_s()
        if self._checked is not None and not self._checked.done():
            if now_s > self._begun_s + _HANGS_S:
                return answer(f"the ledger has not answered for {now_s - self._begun_s:.0f} s")
        elif self._checked is None or now_s > self._begun_s + _VALID_S:
            self._checked, self._begun_s = Future(), now_s
            self._worker.call(partial(complete, self._checked, partial(_check, *self._ledger)))
        return self._checked


class Readiness:
    """Asks the voters only if no role was read lately."""

    def __init__(self, reader: RoleReader) -> None:
        self._reader = reader

    def answer(self, _: str) -> Response | Future[Response]:
        now_s = boottime_s()
        if now_s < self._reader.read_s + VALID_S:
            return answer("")
        read = self._reader.want([_ANY_ROLE])
        if now_s < self._reader.failed_s + VALID_S:
            return answer(self._reader.problem)
        response: Future[Response] = Future()
        read.add_done_callback(lambda _: response.set_result(answer(self._reader.problem)))
        return response


def answer(error: str) -> Response:
    body = json.dumps({"ok": not error, "error": error}).encode()
    return Response(503 if error else 200, "application/json", body + b"\n")


def _check(path: str, node: str) -> Response:
    try:
        ledger = Ledger.open_existing(path, node)
        if ledger is None:
            return answer(f"the ledger {path} is missing")
        try:
            ledger.remember({})  # writes nothing, but fails if another process blocks the ledger
        finally:
            ledger.close()
        _check_room(f"{path}.health")
    except LedgerError as error:
        return answer(str(error))
    except OSError as error:
        return answer(f"the voter cannot write to {os.path.dirname(path)}: {error.strerror}")
    return answer("")


def _check_room(path: str) -> None:
    """Write as much as an answer may need, and remove it. Raises OSError, for example if the disk is full."""
    file = os.open(path, os.O_CREAT | os.O_WRONLY | os.O_CLOEXEC, 0o600)
    try:
        os.posix_fallocate(file, 0, _ROOM)
    finally:
        os.close(file)
        os.unlink(path)
