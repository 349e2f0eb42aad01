"""A forked child must not harm the ledger that its parent had open."""

import ctypes
import os
import threading
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager

import pytest

from polity_cli.core.voter import connection
from polity_cli.core.voter.ledger import Ledger
from polity_cli.errors import LedgerError

pytestmark = pytest.mark.filterwarnings("ignore:.*use of fork:DeprecationWarning")
SOURCE = "n2", b"12345678"


@pytest.fixture
def path(tmp_path) -> str:
    return str(tmp_path / "ledger")


@contextmanager
def forked(act: Callable[[], object], fork: Callable[[], int] = os.fork) -> Iterator[None]:
    """Fork now, and have the child act after the block."""
    read, write = os.pipe()
    if not (pid := fork()):
        code = 1
        try:
            os.read(read, 1)
            act()
            code = 0
        finally:
            os._exit(code)
    try:
        yield
    finally:
        os.write(write, b"x")
        os.close(read)
        os.close(write)
        assert os.waitpid(pid, 0)[1] == 0


def commit_like_a_hook(path: str, serial: int) -> None:
    def commit() -> None:
        ledger = Ledger.open(path, "n1")
        ledger.remember({SOURCE: serial})
        os._exit(0)

    with forked(commit):
        pass


def saved(path: str) -> int:
    with closing(Ledger.open(path, "n1")) as ledger:
        return ledger.known_serials()[SOURCE]


@pytest.mark.parametrize("is_reopened", [False, True])
def test_a_child_does_not_undo_what_was_committed_after_the_fork(path, is_reopened):
    ledger = Ledger.open(path, "n1")
    ledger.remember({SOURCE: 1})

    def act() -> None:
        if is_reopened:
            assert saved(path) == 2
        ledger.close()

    with forked(act):
        ledger.close()
        commit_like_a_hook(path, 2)
    assert saved(path) == 2


def test_a_child_leaves_the_log_alone_if_its_parent_closes_the_ledger_first(path, monkeypatch):
    ledger = Ledger.open(path, "n1")
    ledger.remember({SOURCE: 1})
    read, write = os.pipe()
    shipped = connection._block_checkpoints

    def block_late(inherited):
        if inherited == path:  # earlier tests may have left other ledgers open
            os.read(read, 1)
        return shipped(inherited)

    monkeypatch.setattr(connection, "_block_checkpoints", block_late)
    with forked(lambda: None):
        monkeypatch.undo()
        ledger.close()
        commit_like_a_hook(path, 2)
        os.write(write, b"x")
    os.close(read)
    os.close(write)
    assert saved(path) == 2


def test_a_fork_waits_for_the_transaction_of_another_thread(path):
    is_inside = threading.Event()

    def vote() -> None:
        with closing(Ledger.open(path, "n1")) as ledger, ledger.group():
            ledger.remember({SOURCE: 1})
            is_inside.set()
            threading.Event().wait(0.1)

    def act() -> None:
        with closing(Ledger.open(path, "n1")) as ledger:
            ledger.remember({SOURCE: 2})

    thread = threading.Thread(target=vote)
    thread.start()
    is_inside.wait()
    with forked(act):
        thread.join()
    assert saved(path) == 2


def test_a_child_that_was_forked_within_a_transaction_cannot_open_the_ledger(path):
    def act() -> None:
        with pytest.raises(LedgerError, match="forked"):
            Ledger.open(path, "n1")

    with closing(Ledger.open(path, "n1")) as ledger, ledger.group(), forked(act):
        ledger.remember({SOURCE: 1})
    assert saved(path) == 1


def test_a_child_that_was_forked_from_c_closes_an_idle_ledger_and_opens_its_own(path):
    ledger = Ledger.open(path, "n1")
    ledger.remember({SOURCE: 1})
    [inherited] = [each for each in connection._forks.connections if each.path == path]

    def act() -> None:
        assert saved(path) == 2
        assert inherited.is_closed

    with forked(act, ctypes.PyDLL(None).fork):
        ledger.close()
        commit_like_a_hook(path, 2)
    assert saved(path) == 2
