"""`GET /health`: 200 if this node's voter can answer. `GET /ready`: 200 if a quorum of voters answers."""

import asyncio
import json
import os
from contextlib import closing
from math import inf

from polity_cli.errors import LedgerError
from polity_cli.http.holding import VALID_S
from polity_cli.http.quorum import TIMEOUT_S
from polity_cli.http.role_reader import RoleReader, Urgency
from polity_cli.http.roles import NOT_STARTED
from polity_cli.http.server import HttpResponse
from polity_cli.system.clock import boottime_s
from polity_cli.system.loop import Worker, wait_for_event
from polity_cli.voter.ledger import Ledger

_CHECK_EVERY_S = 1.0
"""Limits the writes to the disk, however many clients ask."""
_CHECK_TIMEOUT_S = 2.0
"""Once a check has run for this long, new clients get 503 instead of waiting for it."""
_NEEDED_BYTES = 65_536
"""More than one vote adds to the ledger's write-ahead log."""
_PROBE_ROLE = "ready"
"""Reading any role takes a quorum, even a role that does not exist."""


class Health:
    """Checks the ledger at most once a second, in another thread because the disk may hang."""

    def __init__(self) -> None:
        self._ledger: tuple[str, str] | None = None
        self._disk = Worker("http-health")
        self._check: asyncio.Future[str] | None = None
        self._started_s = -inf

    def set_ledger(self, path: str, node: str) -> None:
        """Record that the voter of `node` has started, with its ledger at `path`."""
        self._ledger = path, node

    async def answer(self, _: str) -> HttpResponse:
        if self._ledger is None:
            return _response("the voter has not begun to answer: the agent waits for Serf")
        age_s = boottime_s() - self._started_s
        if self._check is None or (self._check.done() and age_s > _CHECK_EVERY_S):
            self._started_s = boottime_s()
            self._check = self._disk.run(_ledger_problem, *self._ledger)
        elif not self._check.done() and age_s > _CHECK_TIMEOUT_S:
            return _response(f"the ledger has not answered for {age_s:.0f} s")
        return _response(await asyncio.shield(self._check))


class ReadyRoute:
    """Asks the voters only if no role has been read recently."""

    def __init__(self, reader: RoleReader, started: asyncio.Event) -> None:
        self._started = started
        self._reader = reader

    async def answer(self, _: str) -> HttpResponse:
        if not await wait_for_event(self._started, TIMEOUT_S):
            return _response(NOT_STARTED)
        if boottime_s() < self._reader.read_s + VALID_S:
            return _response("")
        read = self._reader.request(_PROBE_ROLE, Urgency.OWN)
        if not self._reader.voters.has_just_failed:
            await read.wait()
        return _response(self._reader.voters.quorum.problem)


def _response(error: str) -> HttpResponse:
    body = json.dumps({"ok": not error, "error": error}).encode()
    return HttpResponse(503 if error else 200, "application/json", body + b"\n")


def _ledger_problem(path: str, node: str) -> str:
    """Return why the voter could not save a vote now, or "" if it could."""
    try:
        ledger = Ledger.open_existing(path, node)
        if ledger is None:
            return f"the ledger {path} is missing"
        with closing(ledger):
            ledger.check_writable()
        _check_disk_space(f"{path}.health")
    except LedgerError as error:
        return str(error)
    except OSError as error:
        return f"the voter cannot write to {os.path.dirname(path)}: {error.strerror}"
    return ""


def _check_disk_space(path: str) -> None:
    """Allocate the space for one vote in a temporary file. Raises OSError, for example on a full disk."""
    file = os.open(path, os.O_CREAT | os.O_WRONLY, 0o600)
    try:
        os.posix_fallocate(file, 0, _NEEDED_BYTES)
    finally:
        os.close(file)
        os.unlink(path)
