"""Defines the ledger file: its path, schema, migrations and error messages.

The first process that opens a ledger creates it, in one transaction under the exclusive lock. So the file has
either no voter id or its final one. Nothing here repairs or replaces a damaged file.
"""

import errno
import os
import sqlite3
import stat
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from polity_cli.core.config.paths import escaped, file_of
from polity_cli.core.consensus.ballot import ID_BYTES
from polity_cli.core.consensus.messages import NO_POLITY
from polity_cli.core.consensus.tenure import MAX_NODE_BYTES, check_name
from polity_cli.core.voter import indexes
from polity_cli.core.voter.connection import LedgerConnection
from polity_cli.errors import BadInput, LedgerError, Unfit
from polity_cli.hints import Hint, option_or_variable
from polity_cli.system.clock import monotonic, random_bytes, sleep
from polity_cli.system.locks import restrict_to_writers
from polity_cli.system.shell import shell_line, shell_word
from polity_cli.system.shortage import shortage

SCHEMA_VERSION = 6

_HORIZON_FUNCTION = "polity_knows_the_horizon"
"""An SQL function that does nothing. Some stored ledgers have a trigger that calls it for every insert."""

# The first script creates schema 1 in an empty file, and each later script migrates to the next schema.
_MIGRATIONS = (
    """
CREATE TABLE self (
    one INTEGER PRIMARY KEY CHECK (one = 1),
    voter BLOB NOT NULL, node TEXT NOT NULL,
    polity BLOB NOT NULL, epoch INTEGER NOT NULL, digest BLOB NOT NULL
);
CREATE TABLE register (
    role TEXT PRIMARY KEY,
    promised_round INTEGER NOT NULL, promised_by BLOB NOT NULL, promised_kind INTEGER NOT NULL,
    accepted_round INTEGER NOT NULL, accepted_by BLOB NOT NULL, accepted_kind INTEGER NOT NULL,
    term INTEGER NOT NULL, holder TEXT, claim BLOB NOT NULL, after BLOB NOT NULL,
    confirmed_round INTEGER NOT NULL, confirmed_by BLOB NOT NULL, confirmed_kind INTEGER NOT NULL,
    confirmed_term INTEGER NOT NULL, confirmed_holder TEXT,
    confirmed_claim BLOB NOT NULL, confirmed_after BLOB NOT NULL
) WITHOUT ROWID;
CREATE TABLE page (
    digest BLOB NOT NULL, page INTEGER NOT NULL, pages INTEGER NOT NULL, data BLOB NOT NULL,
    PRIMARY KEY (digest, page)
) WITHOUT ROWID;
""",
    """
ALTER TABLE self ADD COLUMN serial INTEGER NOT NULL DEFAULT 0;
CREATE TABLE witness (
    node TEXT NOT NULL, voter BLOB NOT NULL, serial INTEGER NOT NULL,
    PRIMARY KEY (node, voter)
) WITHOUT ROWID;
""",
    """
ALTER TABLE register ADD COLUMN slot TEXT NOT NULL DEFAULT '';
ALTER TABLE register ADD COLUMN after_slot TEXT NOT NULL DEFAULT '';
ALTER TABLE register ADD COLUMN confirmed_slot TEXT NOT NULL DEFAULT '';
ALTER TABLE register ADD COLUMN confirmed_after_slot TEXT NOT NULL DEFAULT '';
CREATE TABLE past (serial INTEGER PRIMARY KEY);
INSERT INTO past SELECT serial FROM self;
CREATE TABLE stranger (
    node TEXT PRIMARY KEY, polity BLOB NOT NULL, at INTEGER NOT NULL
) WITHOUT ROWID;
""",
    """
ALTER TABLE register ADD COLUMN released INTEGER NOT NULL DEFAULT 0;
ALTER TABLE register ADD COLUMN confirmed_released INTEGER NOT NULL DEFAULT 0;
CREATE TABLE seen (
    role TEXT NOT NULL, term INTEGER NOT NULL, holder TEXT, claim BLOB NOT NULL, after BLOB NOT NULL,
    slot TEXT NOT NULL, at INTEGER NOT NULL, is_chosen INTEGER NOT NULL, reason TEXT NOT NULL,
    PRIMARY KEY (role, term, claim)
) WITHOUT ROWID;
CREATE TABLE ended (role TEXT PRIMARY KEY, term INTEGER NOT NULL) WITHOUT ROWID;
INSERT INTO seen SELECT
    role, confirmed_term, confirmed_holder, confirmed_claim, confirmed_after,
    CASE WHEN confirmed_holder IS NULL OR confirmed_slot = confirmed_after_slot THEN ''
    ELSE confirmed_slot END, CAST(strftime('%s', 'now') AS INTEGER), 1, ''
FROM register WHERE role != '' AND confirmed_term > 0;
INSERT OR IGNORE INTO seen SELECT
    role, term, holder, claim, after,
    CASE WHEN holder IS NULL OR slot = after_slot THEN ''
    ELSE slot END, CAST(strftime('%s', 'now') AS INTEGER), 0, ''
FROM register WHERE role != '' AND term > 0;
""",
    """
CREATE TABLE lease (
    role TEXT PRIMARY KEY, node TEXT NOT NULL, term INTEGER NOT NULL, lasts_s INTEGER NOT NULL,
    at_ms INTEGER NOT NULL
) WITHOUT ROWID;
""",
    "ALTER TABLE lease ADD COLUMN boot TEXT NOT NULL DEFAULT '';",
)


class Damaged(sqlite3.DatabaseError):
    """SQLite can read the file, but it is not a ledger."""


class UnreadableLedger(LedgerError):
    """The file or its disk is at fault. The voter cannot answer, but commands can ask the other voters."""


class DiskFull(UnreadableLedger):
    """The disk is full: the voter cannot answer now, but its ledger is intact."""


FAULTS = (sqlite3.Error, OSError, UnicodeDecodeError)
"""The errors that using a ledger file can raise.

UnicodeDecodeError occurs when SQLite's message quotes from a damaged file.
"""

_OPEN_FILES = 3
"""How many files SQLite opens for a ledger: the database, its log, and the index of the log."""
_HEADER_BYTES = 100
"""SQLite would treat a shorter file as a new database."""


def ledger_path(state_dir: str, namespace: str, node: str) -> str:
    """Return the path of a node's ledger."""
    return file_of(state_dir, namespace, node, "ledger")


def file_exists(path: str, node: str) -> bool:
    """Return whether the ledger file of `node` exists. Call this before `open_file`.

    Raises LedgerError if the node's name is invalid, or if SQLite would mistake the remains of a ledger for a
    new database.
    """
    _check_node(node)
    with as_ledger_error(path):
        size = _size(path)
        if size and size < _HEADER_BYTES and os.path.isfile(path):
            raise Damaged(f"it has {size} bytes")
        log = f"{path}-wal"
        # The size is read again, since another process may have created both files meanwhile.
        if not size and os.path.exists(log) and not _size(path):
            raise UnreadableLedger(
                f"the ledger {path} is missing, but its write-ahead log still exists: {log}",
                hint="if the ledger was moved, put it back. Otherwise move the log away too; this node "
                "then becomes a new voter",
            )
        return _size(path) is not None


def open_file(path: str, node: str, *, busy_timeout_s: float, one_thread: bool = True) -> sqlite3.Connection:
    """Connect to the ledger file of `node`; create or migrate the file if necessary. Its folder must exist.

    Commits on the connection are durable when they return. With `one_thread`, any use in another thread is an
    error. Raises LedgerError if anything is wrong with the file, and leaves such a file as it is.
    """
    # SQLite would create a file that all can read. Unlike `open`, `mknod` leaves no descriptor whose closing
    # would release the locks of other threads.
    with suppress(OSError):
        os.mknod(path, stat.S_IFREG | 0o600)
    with as_ledger_error(path):
        db = LedgerConnection(path, timeout_s=busy_timeout_s, one_thread=one_thread)
        try:
            # A read lock in the -shm stops every commit, and SQLite gives a new -shm the mode of the ledger.
            for suffix in ("", "-shm", "-wal"):
                restrict_to_writers(path + suffix)
            _prepare(db, path, node, busy_timeout_s)
        except BaseException:
            db.close()
            raise
    return db


def _check_node(node: str) -> None:
    try:
        check_name(node, "node name", MAX_NODE_BYTES)
    except BadInput as error:
        raise LedgerError(
            f"this node cannot have a ledger: {error}",
            hint="restart the Serf agent with another name (serf agent -node=...)",
        ) from error


def _size(path: str) -> int | None:
    try:
        return os.stat(path).st_size
    except FileNotFoundError:
        return None


def _prepare(db: sqlite3.Connection, path: str, node: str, busy_timeout_s: float) -> None:
    db.create_function(_HORIZON_FUNCTION, 0, lambda: None)
    db.execute("PRAGMA synchronous=FULL")
    db.execute("PRAGMA temp_store=MEMORY")  # or large statements would write into $TMPDIR
    db.execute("PRAGMA wal_autocheckpoint=0")  # see LedgerDb._shorten_log
    (version,) = db.execute("PRAGMA user_version").fetchone()
    if version > SCHEMA_VERSION:
        raise UnreadableLedger(
            f"the ledger {path} has schema version {version}, but this version of polity supports only up "
            f"to {SCHEMA_VERSION}",
            hint="reinstall the newer version of polity on this node, and do not modify the file",
        )
    _enable_wal(db, path, busy_timeout_s)
    if version < SCHEMA_VERSION:
        _migrate(db, node)
        sync_folder(path)
    row = db.execute("SELECT node FROM self").fetchone()
    if row is None:
        raise Damaged("its first table is empty")
    owner = row[0]
    if not isinstance(owner, str):
        raise Damaged("its node has no name")
    if owner != node:
        raise LedgerError(
            f"the ledger {path} belongs to the node {owner!r}, not to {node!r}",
            hint=f"if the node was renamed, rename the file back to {_former_name(path, node, owner)}, "
            f"along with its -wal and -shm files. Then either change the node name back to {owner}, or "
            f"run `polity voters replace {shell_word(owner, node)}`. If {owner} is running elsewhere, "
            "this file is a copy and must not be used: move it away with those files",
        )
    indexes.add_missing(db, busy_timeout_s)


def _former_name(path: str, node: str, former: str) -> str:
    """Return the name that the file at `path` had when its node was called `former`."""
    return os.path.basename(path).replace(f"@{escaped(node)}.", f"@{escaped(former)}.")


def _enable_wal(db: sqlite3.Connection, path: str, busy_timeout_s: float) -> None:
    """Switch the file to write-ahead logging, unless that was done before.

    The statement fails while other processes have a new file open, and SQLite's busy timeout does not apply
    to it. So this function retries.
    """
    deadline = monotonic() + busy_timeout_s
    while True:
        try:
            (mode,) = db.execute("PRAGMA journal_mode=WAL").fetchone()
            break
        except sqlite3.OperationalError as error:
            if not error.sqlite_errorname.startswith("SQLITE_BUSY") or monotonic() > deadline:
                raise
            sleep(0.002)
    if mode != "wal":
        raise LedgerError(
            f"the ledger {path} is on a file system that does not support SQLite's shared memory",
            hint="choose a directory on a local disk "
            + option_or_variable("with", "state_dir", for_library="with state_dir= or POLITY_STATE_DIR"),
        )


def _migrate(db: sqlite3.Connection, node: str) -> None:
    """Migrate a file to the current schema in one transaction. An empty file has schema 0."""
    db.execute("BEGIN EXCLUSIVE")
    try:
        (version,) = db.execute("PRAGMA user_version").fetchone()
        if version == 0:
            (tables,) = db.execute("SELECT count(*) FROM sqlite_master").fetchone()
            if tables:
                raise Damaged("it has tables, but no schema version")
        for step in _MIGRATIONS[version:]:
            for statement in step.split(";"):
                db.execute(statement)
        if version == 0:
            me = (1, random_bytes(ID_BYTES), node, NO_POLITY, 0, b"", 0)
            db.execute("INSERT INTO self VALUES (?, ?, ?, ?, ?, ?, ?)", me)
        db.execute(f"PRAGMA user_version={SCHEMA_VERSION}")
        db.execute("COMMIT")
    except BaseException:
        roll_back(db)
        raise


def roll_back(db: sqlite3.Connection) -> None:
    """Roll back a transaction that failed."""
    # SQLite may have rolled back already. In any case the first error is the one to report.
    with suppress(sqlite3.Error):
        db.execute("ROLLBACK")


def make_folder(folder: str) -> None:
    """Create a folder and its missing parents durably."""
    if not folder or os.path.isdir(folder):
        return
    make_folder(os.path.dirname(folder))
    try:
        os.mkdir(folder, 0o755)
    except FileExistsError:
        if not os.path.isdir(folder):
            raise
    sync_folder(folder)


def sync_folder(path: str) -> None:
    """Make the name of a new file or folder durable, by syncing its parent folder."""
    folder = os.open(os.path.dirname(path) or ".", os.O_RDONLY)
    try:
        os.fsync(folder)
    finally:
        os.close(folder)


@contextmanager
def as_ledger_error(path: str) -> Iterator[None]:
    """Turn the errors of SQLite and the file system in a `with` block into a LedgerError about `path`."""
    try:
        yield
    except FAULTS as error:
        raise ledger_error(error, path) from error


def ledger_error(error: Exception, path: str) -> LedgerError:
    """Return a LedgerError that tells an operator what happened to a ledger, and what to do."""
    name = getattr(error, "sqlite_errorname", None) or ""
    where = f"the ledger {path}"
    # If a text in the file is not UTF-8, Python's sqlite3 raises an error that has no SQLite error name.
    is_bad_utf8 = not name and isinstance(error, sqlite3.OperationalError)
    if (
        name.startswith(("SQLITE_CORRUPT", "SQLITE_NOTADB"))
        or isinstance(error, Damaged | UnicodeDecodeError)
        or is_bad_utf8
        or (name == "SQLITE_ERROR" and "no such" in str(error))
    ):
        return UnreadableLedger(
            f"{where} is damaged: {error}",
            hint="this node cannot vote, because the ledger stores its votes. Stop the processes that have "
            "the file open, then move the file away with its -wal and -shm files, and keep them. The "
            "node then becomes a new voter, which has to be added to the voter list with `polity "
            "voters sync`",
        )
    if (
        name == "SQLITE_FULL"
        or getattr(error, "errno", None) in (errno.ENOSPC, errno.EDQUOT)
        or (name.startswith(("SQLITE_IOERR", "SQLITE_CANTOPEN")) and _is_disk_full(path))
    ):
        return DiskFull(
            f"{where} cannot be written: the disk is full",
            hint="free some space on that file system. No data was lost, and the node resumes voting "
            "automatically",
        )
    missing = _missing_resource(error, name)
    if missing is not None:
        return LedgerError(f"{where} cannot be used: {missing}", hint=missing.hint)
    if name.startswith(("SQLITE_READONLY", "SQLITE_CANTOPEN", "SQLITE_PERM")) or isinstance(error, OSError):
        return UnreadableLedger(
            f"{where} cannot be opened for writing: {error}",
            hint=Hint(
                "check the permissions of its directory, or choose another one with --state-dir or "
                "POLITY_STATE_DIR",
                for_library="check the permissions of its directory, or choose another one with state_dir= "
                "or POLITY_STATE_DIR",
            ),
        )
    if name.startswith("SQLITE_BUSY"):
        return LedgerError(
            f"{where} is locked by another process",
            hint=f"to find that process, run: fuser -v {shell_line([path, f'{path}-shm'])}",
        )
    return UnreadableLedger(
        f"{where} cannot be accessed: {error}", hint="check the disk (dmesg) and run `polity doctor`"
    )


def _missing_resource(error: Exception, name: str) -> Unfit | None:
    """Return an error that names the resource that the process has run out of, or None.

    SQLite does not report that the limit of open files was reached, so this function tries to open some.
    """
    if name == "SQLITE_NOMEM":
        return shortage(MemoryError())
    if name.startswith("SQLITE_CANTOPEN"):
        opened: list[int] = []
        try:
            while len(opened) < _OPEN_FILES:
                opened.append(os.open(os.devnull, os.O_RDONLY))
        except OSError as reason:
            return shortage(reason)
        finally:
            for fd in opened:
                os.close(fd)
    return shortage(error)


def _is_disk_full(path: str) -> bool:
    """Return whether the disk has no room for the index of the log, which SQLite reports as an I/O error."""
    try:
        disk = os.statvfs(os.path.dirname(path) or ".")
    except OSError:
        return False
    return disk.f_bavail * disk.f_frsize < 65_536 or disk.f_favail == 0 < disk.f_files
