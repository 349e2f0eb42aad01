"""What the tests of the ledger share: child processes that can be killed, expected errors, and footprints."""

import contextlib
import multiprocessing
import os
from collections.abc import Callable, Iterator
from multiprocessing.connection import Connection
from pathlib import Path
from types import TracebackType
from typing import Any

import pytest

from polity_cli.core.consensus.ballot import Ballot
from polity_cli.core.consensus.messages import Register
from polity_cli.core.voter.ledger import Ledger
from polity_cli.errors import LedgerError

NODE = "node-1"
RECEIVE_TIMEOUT_S = 60.0


def open_ledger(path: str | Path, node: str = NODE, *, busy_timeout_s: float = 5.0) -> Ledger:
    return Ledger.open(str(path), node, busy_timeout_s=busy_timeout_s)


def ballot(number: int) -> Ballot:
    return Ballot(number, b"proposer")


def promise(ledger: Ledger, role: str, number: int) -> Register:
    """Save a promise for a role without the rules, and return the register."""
    with ledger.transaction(role) as transaction:
        transaction.save(transaction.register._replace(promised=ballot(number)))
    return transaction.register


@contextlib.contextmanager
def refused(text: str) -> Iterator[None]:
    """Expect a LedgerError that matches `text` and has a hint."""
    with pytest.raises(LedgerError, match=text) as caught:
        yield
    assert caught.value.hint
    assert caught.value.exit_code == 8


class Child:
    """A forked process that runs `work(pipe)` and can be killed at any moment.

    `receive` returns what the child has sent. A child that waits in `pipe.recv()` goes on after `resume`.
    """

    def __init__(self, work: Callable[[Connection], None]) -> None:
        context = multiprocessing.get_context("fork")
        self._here, there = context.Pipe()
        self._process = context.Process(target=work, args=(there,), daemon=True)
        self._process.start()
        there.close()

    def __enter__(self) -> Child:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.kill()
        self._here.close()

    def receive(self) -> Any:
        """Return the next object that the child sends. Fails after a time-out or at the child's end."""
        assert self._here.poll(RECEIVE_TIMEOUT_S), "the child sends nothing"
        return self._here.recv()

    def receive_rest(self) -> list[Any]:
        """Return everything that the child sends until its end."""
        received: list[Any] = []
        with contextlib.suppress(EOFError):
            while self._here.poll(RECEIVE_TIMEOUT_S):
                received.append(self._here.recv())
        return received

    def has_sent(self) -> bool:
        return self._here.poll()

    def resume(self) -> None:
        """Let a child continue that waits in `pipe.recv()`."""
        self._here.send(None)

    def kill(self) -> None:
        """Kill the process with SIGKILL, and wait until its locks have ended."""
        self._process.kill()
        self._process.join()

    def join(self) -> int | None:
        self._process.join(RECEIVE_TIMEOUT_S)
        return self._process.exitcode


def exit_without_closing(path):
    """Create a ledger whose promise is only in the log, and return its voter id."""

    def work(pipe):
        ledger = open_ledger(path)
        promise(ledger, "leader", 1)
        pipe.send(ledger.me().voter)
        os._exit(0)

    with Child(work) as child:
        voter = child.receive()
        child.join()
    assert os.stat(f"{path}-wal").st_size
    return voter


def as_user(uid: int, work: Callable[[], object]) -> Any:
    """Run `work` as another user, and return its result, or its error as (type, text, hint)."""

    def run(pipe: Connection) -> None:
        os.setgroups([])
        os.setgid(uid)
        os.setuid(uid)
        try:
            pipe.send(work())
        except Exception as error:  # noqa: BLE001 - the test examines it
            pipe.send((type(error).__name__, str(error), getattr(error, "hint", "")))

    with Child(run) as child:
        return child.receive()


def footprint(path: str | Path) -> dict[str, tuple[bytes, int]]:
    """Return content and modification time of the ledger and its log."""
    found = {}
    for name in (str(path), f"{path}-wal"):
        with contextlib.suppress(FileNotFoundError):
            found[name] = (Path(name).read_bytes(), os.stat(name).st_mtime_ns)
    return found
