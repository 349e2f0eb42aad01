"""The database of a ledger: durable before the reply, with a short log, shared by several processes."""

import contextlib
import functools
import itertools
import multiprocessing
import os
import random
import sqlite3
import threading
import time
from collections.abc import Callable
from multiprocessing.connection import Connection

import pytest

from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.ballot import Ballot
from polity_cli.core.consensus.messages import Register
from polity_cli.core.consensus.tenure import VOTER_LIST, Tenure
from polity_cli.core.voter import database, handler
from polity_cli.core.voter.ledger import Ledger, Transaction
from polity_cli.core.wire import codec
from polity_cli.errors import LedgerError
from tests.core.voter.voters import (
    ATTEMPT,
    DIGEST,
    FILLED,
    POLITY,
    VACANCY,
)
from tests.support.ledgers import (
    NODE,
    Child,
    ballot,
    exit_without_closing,
    open_ledger,
    promise,
    refused,
)


class Halting(Transaction):
    """A transaction that reports its steps to a pipe, and waits for ever at one of them."""

    def __init__(self, ledger, role, pipe, stop_at):
        super().__init__(ledger._db, role)
        self._pipe = pipe
        self._stop_at = stop_at

    def reach(self, point):
        self._pipe.send(point)
        if point == self._stop_at:
            self._pipe.recv()

    def __enter__(self):
        transaction = super().__enter__()
        self.reach("received")
        return transaction

    def save(self, register, reason=""):
        super().save(register, reason)
        self.reach("saved")

    def __exit__(self, *error):
        super().__exit__(*error)
        self.reach("committed")


class HaltingLedger(Ledger):
    pipe: Connection
    stop_at: str

    def transaction(self, role):
        return Halting(self, role, self.pipe, self.stop_at)


def voter_that_halts(path, data, stop_at, pipe):
    ledger = HaltingLedger.open(path, NODE)
    assert isinstance(ledger, HaltingLedger)
    ledger.pipe, ledger.stop_at = pipe, stop_at
    pipe.send(handler.answer(ledger, data))
    os._exit(0)


def bootstrap_cluster(path):
    """Create a ledger that has entered a voter list, and where `leader` is vacant at a classic ballot."""
    ledger = open_ledger(path)
    with ledger.transaction(VOTER_LIST) as transaction:
        transaction.enter(transaction.me._replace(polity=POLITY, epoch=1, digest=DIGEST))
    with ledger.transaction("leader") as transaction:
        transaction.save(Register(ballot(1), ballot(1), Tenure(2, None, b"claim--1")))
    ledger.close()


CHANGES: dict[str, m.Query] = {
    "prepare": m.Prepare(ATTEMPT, POLITY, 1, "leader", ballot(5)),
    "accept": m.Accept(ATTEMPT, POLITY, 1, "leader", ballot(5), FILLED),
    "stand": m.Stand(ATTEMPT, POLITY, 1, "leader", ballot(1), VACANCY, FILLED, ballot(5)),
}
AFTER = {
    "prepare": Register(ballot(5), ballot(1), VACANCY),
    "accept": Register(ballot(5), ballot(5), FILLED),
    "stand": Register(ballot(5), ballot(1).fast, FILLED),
}


@pytest.mark.parametrize("change", CHANGES)
@pytest.mark.parametrize("stop_at", ["received", "saved", "committed"])
def test_a_voter_killed_at_any_point_has_exactly_its_committed_state(path, change, stop_at):
    bootstrap_cluster(path)
    before = Register(ballot(1), ballot(1), VACANCY)
    data = codec.encode(CHANGES[change])
    with Child(lambda pipe: voter_that_halts(path, data, stop_at, pipe)) as child:
        points = []
        while not points or points[-1] != stop_at:
            points.append(child.receive())
        child.kill()
        assert child.receive_rest() == []  # there was no reply
    assert points == ["received", "saved", "committed"][: len(points)]
    ledger = open_ledger(path)
    assert ledger.register("leader") == (AFTER[change] if stop_at == "committed" else before)
    assert ledger.check() == []
    # If the message is repeated, the reply is the same in all cases.
    reply = codec.decode_reply(handler.answer(ledger, data) or b"")
    assert isinstance(reply, m.State)
    assert (reply.promised, reply.accepted, reply.tenure) == AFTER[change][:3]
    ledger.close()


def test_a_voter_may_exit_without_closing_its_ledger(path):
    bootstrap_cluster(path)
    data = codec.encode(CHANGES["stand"])
    with Child(lambda pipe: voter_that_halts(path, data, "never", pipe)) as child:
        results = child.receive_rest()
        assert child.join() == 0
    assert results[:-1] == ["received", "saved", "committed"]
    reply = codec.decode_reply(results[-1])
    ledger = open_ledger(path)
    assert ledger.register("leader") == AFTER["stand"] == Register(*reply[4:9])
    ledger.close()


@pytest.mark.slow
def test_a_voter_killed_at_random_has_all_its_promises(path):
    open_ledger(path).close()
    rng = random.Random(11)
    given_last = 0

    def promise_on_and_on(pipe):
        ledger = open_ledger(path)
        number = ledger.register("leader").promised.round
        while True:
            number += 1
            promise(ledger, "leader", number)
            pipe.send(number)

    for _ in range(12):
        with Child(promise_on_and_on) as child:
            for _ in range(rng.randint(1, 60)):
                given_last = child.receive()
            child.kill()
            given_last = max([given_last, *child.receive_rest()])
        ledger = open_ledger(path)
        # It may have committed one more before it could report it.
        assert ledger.register("leader").promised.round in (given_last, given_last + 1)
        assert ledger.check() == []
        ledger.close()


@pytest.fixture
def synced(monkeypatch):
    """The files that this process syncs itself, without SQLite."""
    names = []

    def note(sync, fd):
        names.append(os.path.basename(os.readlink(f"/proc/self/fd/{fd}")))
        sync(fd)

    fsync, fdatasync = os.fsync, os.fdatasync
    monkeypatch.setattr(os, "fsync", functools.partial(note, fsync))
    monkeypatch.setattr(os, "fdatasync", functools.partial(note, fdatasync))
    return names


READS: dict[str, Callable[[Ledger], object]] = {
    "view": lambda ledger: ledger.view("leader"),
    "me": lambda ledger: ledger.me(),
    "roles": lambda ledger: ledger.roles(),
    "record": lambda ledger: ledger.record(DIGEST),
    "a transaction without changes": lambda ledger: promise(ledger, "leader", 1),
}


@pytest.mark.parametrize("read", READS)
def test_the_log_is_synced_before_anything_read_from_it_is_returned(path, read, synced):
    """The process that wrote the log may have been killed before it synced its last commit."""
    exit_without_closing(path)
    ledger = open_ledger(path)
    assert synced == []
    READS[read](ledger)
    assert synced == [os.path.basename(path) + "-wal", "state"]
    READS[read](ledger)
    assert len(synced) == 2  # once is enough
    ledger.close()


def test_after_a_commit_the_log_is_not_synced_again(path, synced):
    exit_without_closing(path)
    ledger = open_ledger(path)
    promise(ledger, "leader", 2)
    ledger.view("leader")
    assert synced == []
    ledger.close()


def test_sqlite_syncs_each_commit_and_makes_no_automatic_checkpoint(path):
    for _ in range(2):  # created, then opened
        ledger = open_ledger(path)
        asked = [
            ledger._db._connection.execute(f"PRAGMA {name}").fetchone()[0]
            for name in ("journal_mode", "synchronous", "wal_autocheckpoint")
        ]
        assert asked == ["wal", 2, 0]
        ledger.close()


class FailingConnection:
    """A connection whose COMMIT fails."""

    def __init__(self, real):
        self._real = real

    def execute(self, sql, *values):
        if sql == "COMMIT":
            error = sqlite3.OperationalError("disk I/O error")
            error.sqlite_errorname = "SQLITE_IOERR_FSYNC"
            raise error
        return self._real.execute(sql, *values)

    def __getattr__(self, name):
        return getattr(self._real, name)


def test_a_commit_that_fails_raises_and_leaves_the_ledger_usable(path):
    ledger = open_ledger(path)
    promise(ledger, "leader", 1)
    real = ledger._db._connection
    ledger._db._connection = FailingConnection(real)
    with refused("disk I/O error"):
        promise(ledger, "leader", 2)
    ledger._db._connection = real
    assert ledger.register("leader").promised == ballot(1)
    assert promise(ledger, "leader", 3) == ledger.register("leader")
    ledger.close()


def log_size(path):
    return os.stat(f"{path}-wal").st_size


def test_the_log_stays_short(path):
    ledger = open_ledger(path)
    longest = 0
    for number in range(1, 301):
        promise(ledger, f"role-{number % 40}", number)
        longest = max(longest, log_size(path))
    assert 100_000 < longest < database._MAX_LOG_BYTES + 10 * 4096
    assert ledger.register("role-20").promised == ballot(300)
    ledger.close()


def test_another_connection_can_shorten_the_log(path):
    ledger, other = open_ledger(path), open_ledger(path)
    ledger.let_log_grow()
    for number in range(1, 101):
        promise(ledger, "leader", number)
    assert log_size(path) > 2 * database._MAX_LOG_BYTES
    promise(other, "leader", 101)
    assert log_size(path) == 0
    for each in (ledger, other):
        assert each.register("leader").promised == ballot(101)
        each.close()


def test_a_reader_that_prevents_a_checkpoint_does_not_prevent_commits(path, monkeypatch):
    monkeypatch.setattr(database, "_CHECKPOINT_TIMEOUT_S", 0.001)
    ledger = open_ledger(path)
    promise(ledger, "leader", 1)
    reader = sqlite3.connect(path)
    reader.execute("BEGIN")
    assert reader.execute("SELECT count(*) FROM register").fetchone() == (1,)
    for number in range(2, 150):
        promise(ledger, "leader", number)
    assert log_size(path) > database._MAX_LOG_BYTES
    assert ledger._db._connection.execute("PRAGMA busy_timeout").fetchone() == (5000,)
    reader.close()
    promise(ledger, "leader", 150)
    assert log_size(path) == 0
    assert ledger.register("leader").promised == ballot(150)
    ledger.close()


@pytest.mark.slow
def test_no_transaction_of_four_processes_is_lost(path):
    open_ledger(path).close()

    def count_up(pipe):
        for number in range(100):
            # Now and then another connection, which is never closed, as hooks do it.
            if number % 25 == 0:
                ledger = open_ledger(path, busy_timeout_s=60)
            with ledger.transaction("leader") as transaction:
                transaction.save(
                    transaction.register._replace(promised=ballot(transaction.register.promised.round + 1))
                )
        pipe.send("done")
        os._exit(0)

    with contextlib.ExitStack() as stack:
        children = [stack.enter_context(Child(count_up)) for _ in range(4)]
        assert [child.receive_rest() for child in children] == [["done"]] * 4
    ledger = open_ledger(path)
    assert ledger.register("leader").promised.round == 400
    assert ledger.check() == []
    ledger.close()


@pytest.mark.slow
def test_promises_of_four_processes_only_increase(path):
    """Compares replies that did not overlap in time, by a clock that all processes share."""
    bootstrap_cluster(path)
    highest = multiprocessing.get_context("fork").Value("L", 1)

    def prepare_on(seed, pipe):
        rng = random.Random(seed)
        ledger = open_ledger(path, busy_timeout_s=60)
        for _ in range(200):
            with highest.get_lock():
                highest.value += rng.randint(0, 2)
                asked = Ballot(highest.value, seed.to_bytes(8, "big"))
            started = time.monotonic_ns()
            data = handler.answer(ledger, codec.encode(m.Prepare(ATTEMPT, POLITY, 1, "leader", asked)))
            pipe.send((started, time.monotonic_ns(), asked, data))
            if rng.random() < 0.05:
                ledger = open_ledger(path, busy_timeout_s=60)
        os._exit(0)

    with contextlib.ExitStack() as stack:
        children = [
            stack.enter_context(Child(lambda pipe, seed=seed: prepare_on(seed, pipe))) for seed in range(1, 5)
        ]
        received = [child.receive_rest() for child in children]
    assert [len(answers) for answers in received] == [200] * 4
    answers = []
    for started, ended, asked, data in itertools.chain(*received):
        reply = codec.decode_reply(data)
        assert isinstance(reply, m.State)
        assert reply.promised >= asked
        answers.append((started, ended, asked, reply.promised))
    granted = [(started, ended, asked) for started, ended, asked, promised in answers if promised == asked]
    assert len({asked for _, _, asked in granted}) > 100
    for started, _, _, promised in answers:
        assert all(grant <= promised for _, ended, grant in granted if ended < started)
    ledger = open_ledger(path)
    assert ledger.register("leader").promised == max(asked for _, _, asked in granted)
    ledger.close()


def test_a_transaction_fails_while_another_process_has_the_lock(path):
    open_ledger(path).close()

    def hold(pipe):
        with open_ledger(path).transaction("leader"):
            pipe.send("locked")
            pipe.recv()
        pipe.send("free")

    ledger = open_ledger(path, busy_timeout_s=0.05)
    with Child(hold) as child:
        child.receive()
        assert ledger.view("leader")[1] == Register()  # readers need no lock
        with refused("locked by another process"):
            promise(ledger, "leader", 1)
        child.resume()
        assert child.receive() == "free"
        assert promise(ledger, "leader", 1).promised == ballot(1)
    ledger.close()


def test_a_lock_of_this_process_is_not_blamed_on_another_process(path):
    with (
        contextlib.closing(open_ledger(path)) as slow,
        contextlib.closing(open_ledger(path, busy_timeout_s=0.05)) as ledger,
    ):
        with slow.transaction("leader"), refused("an earlier write by this process"):
            promise(ledger, "leader", 1)
        assert promise(ledger, "leader", 1).promised == ballot(1)


def test_a_transaction_waits_for_the_lock(path):
    def hold(pipe):
        with open_ledger(path).transaction("leader") as transaction:
            transaction.save(transaction.register._replace(promised=ballot(4)))
            pipe.send("locked")
            pipe.recv()

    ledger = open_ledger(path, busy_timeout_s=60)
    with Child(hold) as child:
        child.receive()
        timer = threading.Timer(0.2, child.resume)
        timer.start()
        with ledger.transaction("leader") as transaction:
            assert transaction.register.promised == ballot(4)
        timer.join()
    ledger.close()


def test_use_by_another_thread_is_not_reported_as_damage(path):
    ledger = open_ledger(path)
    errors = []

    def use():
        try:
            ledger.me()
        except LedgerError as error:
            errors.append(error)

    thread = threading.Thread(target=use)
    thread.start()
    thread.join()
    assert len(errors) == 1
    assert "thread" in str(errors[0])
    assert "damaged" not in str(errors[0])
    ledger.close()
