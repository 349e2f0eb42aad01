"""The file of a ledger: its path, its creation, and what can be wrong with it."""

import contextlib
import functools
import multiprocessing
import os
import random
import shutil
import sqlite3
import subprocess
import tempfile
import threading
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from polity_cli.core.consensus.messages import Register
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.core.voter import indexes, schema
from polity_cli.core.voter.ledger import Ledger, ledger_path
from polity_cli.core.voter.schema import SCHEMA_VERSION
from polity_cli.errors import LedgerError
from tests.support import strategies as some
from tests.support.disks import SMALL, fill, make_room, mounted
from tests.support.ledgers import (
    NODE,
    Child,
    as_user,
    ballot,
    exit_without_closing,
    open_ledger,
    promise,
    refused,
)
from tests.support.needs import demand

NOBODY = 65_534


@pytest.fixture
def full_path(path):
    """The path of a closed ledger whose tables have several levels of pages."""
    ledger = open_ledger(path)
    for number in range(1, 121):
        with ledger.transaction(f"role-{number:03d}") as transaction:
            transaction.save(Register(ballot(number), ballot(number), Tenure(1, "n" * 100, b"claim--1")))
    ledger.remember({("node-2", b"voter--2"): 7})
    ledger.close()
    return path


def read_all(path):
    """Read everything from a ledger."""
    ledger = open_ledger(path)
    try:
        return [
            (
                ledger.me(),
                ledger.known_serials(),
                ledger._db.execute("SELECT node FROM stranger", types=(str,)),  # only older versions use it
                ledger._db.execute("SELECT serial FROM past", types=(int,)),
                [
                    (ledger.history(role, 9, -1), ledger.last_end(role), ledger.lease(role)[:2])
                    for role in ledger.roles()
                ],
            ),
            *((role, ledger.register(role)) for role in ledger.roles()),
        ]
    finally:
        ledger.close()


# Paths


def test_the_path_has_namespace_and_node():
    assert ledger_path("/var/lib/polity", "polity", "web-1.example") == (
        "/var/lib/polity/polity@web-1.example.ledger"
    )


@given(st.lists(st.tuples(some.nodes, some.nodes), min_size=2, max_size=6, unique=True))
def test_every_node_and_namespace_has_its_own_file_in_the_folder(
    names,
):
    paths = [ledger_path("/state", namespace, node) for namespace, node in names]
    assert len(set(paths)) == len(names)
    for path in paths:
        assert os.path.dirname(path) == "/state"
        assert path.isascii()
        assert path.isprintable()
        assert len(os.path.basename(path) + "-journal") <= 255


@pytest.mark.parametrize(
    "node", ["..", ".", "a/b", "/etc/passwd", "a b", "%41", "A@b", "Büro-7", "漢" * 42, "%" * 128, "x" * 128]
)
def test_a_node_may_have_any_name(tmp_path, node):
    path = ledger_path(str(tmp_path / "state"), "polity", node)
    ledger = open_ledger(path, node)
    promise(ledger, "leader", 1)
    ledger.close()
    assert os.listdir(tmp_path) == ["state"]
    assert os.listdir(tmp_path / "state") == [os.path.basename(path)]
    ledger = open_ledger(path, node)
    assert ledger.register("leader").promised == ballot(1)
    ledger.close()


def test_long_names_with_the_same_beginning_have_different_files():
    one, two = (ledger_path("/state", "polity", "漢" * 41 + last) for last in "甲乙")
    assert one != two
    assert one[:150] == two[:150]


@pytest.mark.parametrize("node", ["", "x" * 129, "bad\udcff", "two\nlines", " blank"])
def test_a_node_with_an_invalid_name_has_no_ledger(path, node):
    with refused("this node cannot have a ledger"):
        Ledger.open(path, node)
    assert not os.path.exists(path)


# Creating and opening


def test_a_ledger_is_created_only_on_request(path):
    assert Ledger.open_existing(path, NODE) is None
    assert not os.path.exists(os.path.dirname(path))
    open_ledger(path).close()
    ledger = Ledger.open_existing(path, NODE)
    assert ledger is not None
    ledger.close()


def test_folders_are_created_durably(tmp_path, monkeypatch):
    synced = []
    real = schema.sync_folder

    def note(path):
        synced.append(os.path.dirname(path))
        real(path)

    monkeypatch.setattr(schema, "sync_folder", note)
    open_ledger(tmp_path / "a" / "b" / "x.ledger").close()
    assert synced == [str(tmp_path), str(tmp_path / "a"), str(tmp_path / "a" / "b")]


def test_a_ledger_can_be_in_the_current_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    open_ledger("x.ledger").close()
    assert os.listdir() == ["x.ledger"]


def test_a_closed_ledger_is_one_file(path):
    ledger = open_ledger(path)
    promise(ledger, "leader", 1)
    ledger.close()
    assert os.listdir(os.path.dirname(path)) == [os.path.basename(path)]


def test_after_losing_its_ledger_a_node_is_a_new_voter(path):
    ledger = open_ledger(path)
    promise(ledger, "leader", 1)
    voter = ledger.me().voter
    ledger.close()
    os.unlink(path)
    ledger = open_ledger(path)
    assert ledger.me().voter != voter
    assert ledger.roles() == []
    ledger.close()


@pytest.mark.parametrize("how", ["removed", "emptied"])
def test_a_log_without_its_ledger_is_refused(path, how):
    exit_without_closing(path)
    log = Path(f"{path}-wal").read_bytes()
    if how == "removed":
        os.unlink(path)
    else:
        os.truncate(path, 0)
    with refused("its write-ahead log still exists"):
        Ledger.open(path, NODE)
    assert Path(f"{path}-wal").read_bytes() == log
    for name in os.listdir(os.path.dirname(path)):
        os.unlink(os.path.join(os.path.dirname(path), name))
    open_ledger(path).close()


def test_the_ledger_of_another_node_is_refused(path):
    open_ledger(path).close()
    copy = ledger_path(os.path.dirname(path), "polity", "node-2")
    shutil.copy(path, copy)
    before = Path(copy).read_bytes()
    with refused("belongs to the node 'node-1', not to 'node-2'"):
        Ledger.open(copy, "node-2")
    assert Path(copy).read_bytes() == before


# Schema


def test_a_ledger_of_a_newer_schema_is_refused(path):
    open_ledger(path).close()
    with contextlib.closing(sqlite3.connect(path)) as db:
        db.execute(f"PRAGMA user_version={SCHEMA_VERSION + 1}")
    before = Path(path).read_bytes()
    with refused(f"has schema version {SCHEMA_VERSION + 1}, .* supports only up to {SCHEMA_VERSION}"):
        Ledger.open(path, NODE)
    assert Path(path).read_bytes() == before


def test_an_empty_file_becomes_a_ledger(path):
    os.makedirs(os.path.dirname(path))
    Path(path).touch()
    ledger = open_ledger(path)
    assert promise(ledger, "leader", 1).promised == ballot(1)
    ledger.close()
    assert len(read_all(path)) == 2


def test_an_interrupted_creation_is_repeated(path):
    """A process may be killed after it has switched the file to a log, but before there are tables."""
    os.makedirs(os.path.dirname(path))
    with contextlib.closing(sqlite3.connect(path)) as db:
        db.execute("PRAGMA journal_mode=WAL")
    assert os.stat(path).st_size
    assert len(read_all(path)) == 1


def hold_a_new_file_open(path, pipe):
    """Create a file and keep its write lock, like a process that creates a ledger."""
    os.makedirs(os.path.dirname(path))
    db = sqlite3.connect(path, isolation_level=None)
    db.execute("BEGIN IMMEDIATE")
    pipe.send("writing")
    pipe.recv()
    os._exit(0)


def test_creating_a_ledger_waits_for_another_process_that_does_the_same(path):
    """SQLite's own time-out does not apply to switching a file to a log, which would fail at once here."""
    with Child(functools.partial(hold_a_new_file_open, path)) as child:
        child.receive()
        with refused("locked by another process"):
            open_ledger(path, busy_timeout_s=0.05)
        timer = threading.Timer(0.2, child.resume)
        timer.start()
        ledger = open_ledger(path, busy_timeout_s=60)
        timer.join()
    assert promise(ledger, "leader", 1).promised == ballot(1)
    ledger.close()


def test_a_ledger_without_a_log_gets_one_again(path):
    open_ledger(path).close()
    with contextlib.closing(sqlite3.connect(path)) as db:
        assert db.execute("PRAGMA journal_mode=DELETE").fetchone() == ("delete",)
    ledger = open_ledger(path)
    assert ledger._db._connection.execute("PRAGMA journal_mode").fetchone() == ("wal",)
    ledger.close()


# Damage


def overwrite(path, at, data):
    with open(path, "r+b") as file:
        file.seek(at)
        file.write(data)


def test_an_overwritten_header_is_reported_as_damage(full_path):
    overwrite(full_path, 0, b"\0" * 100)
    before = Path(full_path).read_bytes()
    with refused("is damaged"):
        Ledger.open(full_path, NODE)
    assert Path(full_path).read_bytes() == before


@pytest.mark.parametrize("junk", [b"\0" * 4096, b"\xff" * 4096, bytes(random.Random(3).randbytes(4096))])
def test_an_overwritten_page_is_reported_as_damage(full_path, junk):
    whole = Path(full_path).read_bytes()
    truth = read_all(full_path)
    pages = len(whole) // 4096
    assert pages > 8
    damaged = 0
    for page in range(1, pages):
        Path(full_path).write_bytes(whole)
        overwrite(full_path, page * 4096, junk)
        try:
            assert read_all(full_path) == truth  # an unused page
        except LedgerError as error:
            assert "is damaged" in str(error)  # noqa: PT017 - both are right
            damaged += 1
        ledger = None
        with contextlib.suppress(LedgerError):
            ledger = open_ledger(full_path)
        if ledger is not None:
            assert ledger.check()
            ledger.close()
    assert damaged >= pages - 2 - len(indexes._INDEXES)  # an index of this ledger has one page


def test_each_transaction_on_a_damaged_ledger_reports_the_damage(full_path):
    whole = Path(full_path).read_bytes()
    for page in range(3, len(whole) // 4096):
        overwrite(full_path, page * 4096, b"\xff" * 4096)
    ledger = open_ledger(full_path)
    for _ in range(2):
        with refused("is damaged"):
            promise(ledger, "role-060", 200)
    ledger.close()


@pytest.mark.parametrize("size", [1, 99, 100, 4096, 9000, -4096])
def test_a_truncated_ledger_is_reported_as_damage(full_path, size):
    os.truncate(full_path, size if size > 0 else os.stat(full_path).st_size + size)
    with refused("is damaged"):
        read_all(full_path)


@pytest.mark.parametrize("text", ["", "not a ledger\n" * 1000, "x" * 99])
def test_another_file_is_reported_as_damage_and_not_changed(path, text):
    os.makedirs(os.path.dirname(path))
    if not text:
        with contextlib.closing(sqlite3.connect(path)) as db:
            db.executescript("CREATE TABLE other (a); PRAGMA journal_mode=WAL;")
    else:
        Path(path).write_text(text)
    before = Path(path).read_bytes()
    with refused("is damaged"):
        Ledger.open(path, NODE)
    assert Path(path).read_bytes() == before


WRONG_ROWS = {
    "no self": "DELETE FROM self",
    "bytes for the node": "UPDATE self SET node = x'00'",
    "no table": "DROP TABLE register",
    "an accepted ballot above the promised one": "UPDATE register SET promised_round = 0",
    "a text for an id": "UPDATE register SET promised_by = 'text'",
    "bytes for a holder": "UPDATE register SET holder = x'00'",
    "a number for a holder": "UPDATE register SET confirmed_holder = CAST(1.5 AS BLOB)",
    "a text that is not UTF-8": "UPDATE register SET holder = CAST(x'fffe' AS TEXT)",
    "a fraction for a round": "UPDATE register SET promised_round = 1e300",
    "a text for a voter": "UPDATE self SET voter = 'text'",
}


@pytest.mark.parametrize("what", WRONG_ROWS)
def test_impossible_values_are_reported_as_damage(path, what):
    ledger = open_ledger(path)
    with ledger.transaction("leader") as transaction:
        transaction.save(Register(ballot(3), ballot(2), Tenure(1, "node-2", b"claim--1")))
    ledger.close()
    with contextlib.closing(sqlite3.connect(path, isolation_level=None)) as db:
        db.execute(WRONG_ROWS[what])
    with refused("is damaged"):
        open_ledger(path).view("leader")
    with refused("is damaged"):
        promise(open_ledger(path), "leader", 9)


@pytest.mark.slow
def test_random_damage_raises_only_ledger_errors(full_path):
    """Wrong values may go unnoticed, because SQLite has checksums only in its log."""
    whole = Path(full_path).read_bytes()
    rng = random.Random(5)
    errors = 0
    for _ in range(250):
        for end in ("-wal", "-shm"):
            Path(full_path + end).unlink(missing_ok=True)
        Path(full_path).write_bytes(whole)
        for _ in range(4):
            # Many of them in the header or at the beginning of a page, where they do more harm.
            at = rng.randrange(len(whole))
            at = rng.choice((at, at % 100, at - at % 4096 + rng.randrange(16)))
            overwrite(full_path, at, bytes([rng.randrange(256)]))
        try:
            read_all(full_path)
            ledger = open_ledger(full_path)
            promise(ledger, "role-060", 999)
            ledger.close()
        except LedgerError as error:
            assert error.hint  # noqa: PT017 - it need not be raised
            errors += 1
    assert 20 < errors < 250


def test_a_truncated_log_loses_only_its_last_commit(path):
    """This is what a power cut can leave if the log was not synced."""
    voter = exit_without_closing(path)
    os.truncate(f"{path}-wal", os.stat(f"{path}-wal").st_size - 1)
    ledger = open_ledger(path)
    assert ledger.me().voter == voter
    assert ledger.register("leader") == Register()
    ledger.close()


# Not writable


def test_a_state_directory_that_is_a_file_is_an_error(tmp_path):
    (tmp_path / "file").touch()
    for path in (tmp_path / "file" / "x.ledger", tmp_path / "file" / "deeper" / "x.ledger"):
        for opener in (Ledger.open, Ledger.open_existing):
            with refused("cannot be opened for writing"):
                opener(str(path), NODE)


def test_a_ledger_that_is_a_folder_is_an_error(path):
    os.makedirs(path)
    with refused("cannot be opened for writing"):
        Ledger.open(path, NODE)


@pytest.fixture
def root():
    demand(None if os.geteuid() == 0 else "needs root, to mount and to become another user")


as_root = pytest.mark.usefixtures("root")


@pytest.fixture
def public_folder():
    """A folder of this user that other users can read."""
    with tempfile.TemporaryDirectory() as folder:
        os.chmod(folder, 0o755)
        yield folder


@as_root
@pytest.mark.parametrize("left_by", ["closing", "exiting"])
def test_the_ledger_of_another_user_cannot_be_written(public_folder, left_by):
    path = f"{public_folder}/x.ledger"
    if left_by == "closing":
        open_ledger(path).close()
    else:
        exit_without_closing(path)

    def use():
        return promise(open_ledger(path), "leader", 9)

    kind, text, hint = as_user(NOBODY, use)
    assert kind == "UnreadableLedger"
    assert "cannot be opened for writing" in text
    assert "permissions" in hint


@as_root
def test_the_folder_of_another_user_cannot_be_written(public_folder):
    os.mkdir(f"{public_folder}/closed", 0o700)
    os.mkdir(f"{public_folder}/open", 0o755)
    open_ledger(f"{public_folder}/closed/x.ledger").close()
    attempts = [
        ("closed/x.ledger", Ledger.open),
        ("closed/x.ledger", Ledger.open_existing),  # None would mean that there is no ledger
        ("open/x.ledger", Ledger.open),
        ("open/deeper/x.ledger", Ledger.open),
    ]
    for name, opener in attempts:
        kind, text, hint = as_user(NOBODY, functools.partial(opener, f"{public_folder}/{name}", NODE))
        assert kind == "UnreadableLedger", name
        assert "cannot be opened for writing" in text
        assert "permissions" in hint


@as_root
@pytest.mark.parametrize("left_by", ["closing", "exiting"])
def test_a_ledger_on_a_read_only_file_system_cannot_be_written(tmp_path, left_by):
    with mounted(tmp_path / "disk", *SMALL) as folder:
        path = f"{folder}/x.ledger"
        if left_by == "closing":
            open_ledger(path).close()
        else:
            exit_without_closing(path)
        before = Path(path).read_bytes()
        subprocess.run(["mount", "-o", "remount,ro", folder], check=True)
        with refused("cannot be opened for writing"), contextlib.closing(open_ledger(path)) as ledger:
            promise(ledger, "leader", 8)
        with refused("cannot be opened for writing"):
            Ledger.open(f"{folder}/new.ledger", NODE)
        assert Path(path).read_bytes() == before
        subprocess.run(["mount", "-o", "remount,rw", folder], check=True)
        ledger = open_ledger(path)
        assert promise(ledger, "leader", 8) == ledger.register("leader")
        ledger.close()


# Full


@as_root
def test_a_ledger_works_again_after_a_full_disk(tmp_path):
    with mounted(tmp_path / "disk", *SMALL) as folder:
        path = f"{folder}/x.ledger"
        ledger = open_ledger(path)
        promise(ledger, "leader", 1)
        fill(folder)
        with refused("the disk is full"):
            for granted in range(1, 10_000):
                promise(ledger, "leader", granted + 1)
        with refused("the disk is full"):
            promise(ledger, "another", 1)
        assert ledger.register("leader").promised == ballot(granted)
        assert read_all(path)[1] == ("leader", Register(ballot(granted)))
        make_room(folder)
        assert promise(ledger, "leader", granted + 1).promised == ballot(granted + 1)
        ledger.close()
        assert read_all(path)[1:] == [("leader", Register(ballot(granted + 1)))]


@as_root
def test_the_sqlite_wal_does_not_fill_a_small_disk(tmp_path):
    with mounted(tmp_path / "disk", *SMALL) as folder:
        ledger = open_ledger(f"{folder}/x.ledger")
        ledger.let_log_grow()
        for number in range(1, 400):
            assert promise(ledger, "leader", number).promised == ballot(number)
        ledger.close()


@as_root
@pytest.mark.parametrize("where", ["x.ledger", "deeper/x.ledger"])
def test_a_ledger_can_be_created_after_a_full_disk(tmp_path, where):
    with mounted(tmp_path / "disk", *SMALL) as folder:
        fill(folder)
        for _ in range(2):
            with refused("the disk is full"):
                Ledger.open(f"{folder}/{where}", NODE)
        make_room(folder)
        assert len(read_all(f"{folder}/{where}")) == 1


@as_root
def test_no_room_for_the_sqlite_log_index_is_reported_as_a_full_disk(tmp_path):
    """SQLite calls this a disk I/O error."""
    with mounted(tmp_path / "disk", *SMALL) as folder:
        path = f"{folder}/x.ledger"
        voter = exit_without_closing(path)
        os.unlink(f"{path}-shm")
        fill(folder)
        with refused("the disk is full"):
            Ledger.open(path, NODE)
        make_room(folder)
        ledger = open_ledger(path)
        assert ledger.me().voter == voter
        assert ledger.register("leader").promised == ballot(1)
        ledger.close()


@as_root
def test_no_room_for_another_file_is_reported_as_a_full_disk(tmp_path):
    with mounted(tmp_path / "disk", "-t", "tmpfs", "-o", "nr_inodes=3", "tmpfs") as folder:
        Path(f"{folder}/one").touch()
        Path(f"{folder}/two").touch()
        with refused("the disk is full"):
            Ledger.open(f"{folder}/x.ledger", NODE)
        os.unlink(f"{folder}/one")
        with refused("the disk is full"):  # room for the file, but not for its log
            Ledger.open(f"{folder}/x.ledger", NODE)


# Errors


def named(name, kind=sqlite3.OperationalError):
    error = kind("message of SQLite")
    error.sqlite_errorname = name
    return error


@pytest.mark.parametrize(
    ("error", "text"),
    [
        (named("SQLITE_CORRUPT_INDEX", sqlite3.DatabaseError), "is damaged"),
        (named("SQLITE_NOTADB", sqlite3.DatabaseError), "is damaged"),
        (named("SQLITE_FULL"), "the disk is full"),
        (OSError(28, "No space left on device"), "the disk is full"),
        (OSError(122, "Disk quota exceeded"), "the disk is full"),
        (named("SQLITE_READONLY_DBMOVED"), "cannot be opened for writing"),
        (named("SQLITE_CANTOPEN"), "cannot be opened for writing"),
        (PermissionError(13, "Permission denied"), "cannot be opened for writing"),
        (named("SQLITE_BUSY_RECOVERY"), "locked by another process"),
        (named("SQLITE_IOERR_READ"), "cannot be accessed: message of SQLite"),
        (named("SQLITE_PROTOCOL"), "cannot be accessed: message of SQLite"),
        (sqlite3.ProgrammingError("misuse"), "cannot be accessed: misuse"),
    ],
)
def test_every_error_names_the_ledger_the_fault_and_a_remedy(error, text):
    found = schema.ledger_error(error, "/var/lib/polity/x.ledger")
    assert str(found).startswith("the ledger /var/lib/polity/x.ledger")
    assert text in str(found)
    assert found.hint


def test_an_error_keeps_its_cause(path):
    os.makedirs(os.path.dirname(path))
    Path(path).write_text("not a ledger\n" * 1000)
    with pytest.raises(LedgerError) as caught:
        Ledger.open(path, NODE)
    assert isinstance(caught.value.__cause__, sqlite3.DatabaseError)


@pytest.mark.slow
def test_processes_that_create_a_ledger_at_once_agree_on_the_voter_id(tmp_path):
    for attempt in range(15):
        path = str(tmp_path / f"state-{attempt}" / "new.ledger")
        barrier = multiprocessing.get_context("fork").Barrier(6)

        def make(pipe, path=path, barrier=barrier):
            barrier.wait()
            try:
                ledger = open_ledger(path, busy_timeout_s=60)
                pipe.send(ledger.me().voter)
                promise(ledger, f"role-{os.getpid()}", 1)
            except LedgerError as error:
                pipe.send(str(error))
            os._exit(0)

        with contextlib.ExitStack() as stack:
            children = [stack.enter_context(Child(make)) for _ in range(6)]
            voters = {child.receive() for child in children}
            for child in children:
                child.join()
        ledger = open_ledger(path)
        assert voters == {ledger.me().voter}
        assert len(ledger.roles()) == 6
        ledger.close()
