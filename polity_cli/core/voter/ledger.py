"""Provides the ledger, a voter's durable state, as one SQLite file per node and namespace.

This module knows what is stored. `database.py` makes the data durable and consistent among several processes,
and `schema.py` opens and creates the file. The ledger contains:

- A *register* for each role: this voter's consensus state, with the ballot that it promised and the *tenure*
  (a term and its holder) that it accepted. The register `VOTER_LIST` decides the voter list. For the
  *horizon*, below which registers are deleted, see `consensus/horizon.py`.
- The encoded versions of the voter list (*records*), split into pages.
- Leases, and *places*, which are the entries in the queue of processes that wait for a role.
- *Notes*, which list the leases that `polity agent` renews in memory, without a write for each renewal.
- The highest serial number seen from each voter, in the table `witness`.

Each transaction that changes anything increases the ledger's serial number by a random step, and every reply
carries that serial. Other nodes remember the serials of the voters, and send them back with later queries.
The ledger keeps its latest serials, so a serial that it lacks proves that it was rolled back: the steps are
random, and a restored ledger cannot reach the same serials again (`consensus/rollback.py`).

A voter is identified by a random id that is created with the file. A node that lost its file therefore comes
back as a new voter, and never votes in place of the old voter. The file of another node and a file with a
newer schema are refused. Nothing here repairs or replaces a damaged file.
"""

import os
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import AbstractContextManager, suppress
from types import TracebackType
from typing import Self

from polity_cli.core.consensus import horizon, lease_list
from polity_cli.core.consensus.acceptor import VoterIdentity, on_entering
from polity_cli.core.consensus.ballot import ZERO, Ballot
from polity_cli.core.consensus.history import HistoryEntry
from polity_cli.core.consensus.messages import (
    NO_POLITY,
    Leased,
    Register,
    Renew,
    RenewMany,
    RoleBallots,
    RunningLease,
)
from polity_cli.core.consensus.names import is_irregular
from polity_cli.core.consensus.places import Place, RoleQueue
from polity_cli.core.consensus.rollback import ROLLED_BACK, serials_for
from polity_cli.core.consensus.tenure import VOTER_LIST, Tenure
from polity_cli.core.voter import indexes, leases
from polity_cli.core.voter import pages as page_table
from polity_cli.core.voter import registers as register_table
from polity_cli.core.voter.bound import LeaseMemory
from polity_cli.core.voter.database import LedgerDb
from polity_cli.core.voter.schema import (
    as_ledger_error,
    file_exists,
    ledger_path,
    make_folder,
    open_file,
)
from polity_cli.core.wire import voter_list_codec
from polity_cli.errors import LedgerError
from polity_cli.system.clock import random_bytes

__all__ = ["BUSY_TIMEOUT_S", "Ledger", "Transaction", "ledger_path"]

BUSY_TIMEOUT_S = 5.0
"""Long enough for another process's commit on a slow disk."""

_KEPT_SERIALS = 4096
"""At least this many of the latest serials are kept, and not many more."""
_STEP_BYTES = 3
"""The size of the random steps between serials. A serial has room for about 10**12 steps."""

_SELECT_VIEW = """
SELECT voter, polity, epoch, digest, serial,
    electorate.promised_round, electorate.promised_by, electorate.promised_kind,
    electorate.confirmed_round, electorate.confirmed_by, electorate.after,
    register.*
FROM self LEFT JOIN register AS electorate ON electorate.role = '' LEFT JOIN register ON register.role = ?
"""
_SELECT_OWN_SERIAL = """
SELECT self.node, self.voter, self.serial, witness.serial
FROM self LEFT JOIN witness ON witness.node = self.node AND witness.voter = self.voter
"""
# One statement, because another process may delete the oldest serials in between.
_IS_UNKNOWN_SERIAL = """
SELECT 1 FROM self WHERE serial < ?
OR (? > (SELECT min(serial) FROM past) AND NOT EXISTS (SELECT 1 FROM past WHERE serial = ?))
"""
_SAVE_SERIAL = """
INSERT INTO witness VALUES (?, ?, ?)
ON CONFLICT (node, voter) DO UPDATE SET serial = max(serial, excluded.serial)
"""
_SAVE_END = """
INSERT INTO ended SELECT ?, ? FROM self WHERE polity = ?
ON CONFLICT (role) DO UPDATE SET term = max(term, excluded.term)
"""
_SELF_TYPES = (bytes, bytes, int, bytes, int)
_VOTER_LIST_TYPES = (int, bytes, int, int, bytes, bytes)


class Ledger:
    """An open ledger; not to be shared between threads. Every method may raise LedgerError."""

    last_list: tuple[object, bytes] = None, b""
    """The handler's cache for its latest list of registers: the key, and the encoded reply."""
    owners: tuple[object, Mapping[str, str | None]] = None, {}
    """The cache of `active_names.py`: an epoch, and the role of each use record and work lock."""
    short_lists: Mapping[str, Sequence[str]] = frozendict()
    """Its other cache: the names that each kind of short list had when its first page was last requested."""

    def __init__(self, db: LedgerDb) -> None:
        self.path = db.path
        self._db = db
        self.memory = LeaseMemory()
        """The agent replaces this with its in-memory leases (`heartbeats.py`)."""
        self._recent = register_table.Snapshot(VoterIdentity(b"", NO_POLITY, 0, b""), ZERO, {})
        """Caches what `change_registers` saved last, as the next message is often about the same roles."""

    @classmethod
    def open(cls, path: str, node: str, *, busy_timeout_s: float = BUSY_TIMEOUT_S) -> Self:
        """Open the ledger of `node`, and create it first if it does not exist.

        Raises LedgerError if the file is damaged, not writable, on a full disk, of a newer schema, of another
        node, or locked for longer than `busy_timeout_s`.
        """
        if not file_exists(path, node):
            with as_ledger_error(path):
                make_folder(os.path.dirname(path))
        return cls(LedgerDb(path, open_file(path, node, busy_timeout_s=busy_timeout_s), busy_timeout_s))

    @classmethod
    def open_existing(
        cls, path: str, node: str, *, busy_timeout_s: float = BUSY_TIMEOUT_S, one_thread: bool = True
    ) -> Self | None:
        """Like `open`, but return None if the ledger does not exist.

        If `one_thread` is false, several threads may use the ledger, but only one at a time.
        """
        if not file_exists(path, node):
            return None
        connection = open_file(path, node, busy_timeout_s=busy_timeout_s, one_thread=one_thread)
        return cls(LedgerDb(path, connection, busy_timeout_s))

    def close(self) -> None:
        """Close the ledger. The last process that closes it checkpoints SQLite's log."""
        self._db.close()

    def let_log_grow(self) -> None:
        """Let SQLite's log grow to some megabytes before a checkpoint, which delays an answer."""
        self._db.max_log_bytes *= 16

    def view(self, role: str) -> tuple[VoterIdentity, Register]:
        """Return this voter's identity and its register of a role as of one instant, without a lock."""
        return _view(self._db, role)[:2]

    def me(self) -> VoterIdentity:
        """Return this voter's identity and the version of the voter list that it has entered."""
        return self.view(VOTER_LIST)[0]

    def register(self, role: str) -> Register:
        """Return the register of a role without a lock. To change it, use `transaction`."""
        return self.view(role)[1]

    def roles(self, after: str = "", limit: int = 1000) -> list[str]:
        """Return the known roles after `after` in byte order: at most `limit`, or all if that is -1."""
        rows = self._db.execute(
            "SELECT role FROM register WHERE role > ? ORDER BY role LIMIT ?", (after, limit)
        )
        return [str(role) for (role,) in rows]

    def roles_with_prefix(self, prefix: str) -> set[str]:
        """Return the known roles that consist of `prefix` and an ASCII name."""
        query = "SELECT role FROM register WHERE role > ? AND role < ?"
        return {str(role) for (role,) in self._db.execute(query, (prefix, f"{prefix}\x80"))}

    def roles_between(self, first: str, until: str, limit: int) -> list[str]:
        """Return at most `limit` known roles in byte order, from `first` up to but excluding `until`."""
        query = "SELECT role FROM register WHERE role >= ? AND role < ? ORDER BY role LIMIT ?"
        return [str(role) for (role,) in self._db.execute(query, (first, until, limit))]

    def irregular_roles(self) -> list[str]:
        """Return the known roles with irregular names (`consensus/names.py`), in byte order."""
        rows = self._db.execute(f"SELECT role FROM register WHERE {indexes.MAY_BE_IRREGULAR}", types=(str,))
        return sorted(role for (role,) in rows if is_irregular(role))

    def known_among(self, roles: Collection[str]) -> set[str]:
        """Return those of the roles that this voter knows."""
        return register_table.known_among(self._db, roles) - {VOTER_LIST}

    def registers_of(self, roles: Collection[str]) -> dict[str, Register]:
        """Return the registers of these roles, as `register` would."""
        return register_table.of_roles(self._db, roles, self.register(VOTER_LIST))

    def registers(self, after: str = "", limit: int = 1000) -> list[tuple[str, Register]]:
        """Return the known roles after `after` in byte order with their registers: at most `limit`."""
        return register_table.after(self._db, after, limit)

    def ballots(self, after: str = "", limit: int = 1000) -> list[RoleBallots]:
        """Return the ballots of the known roles after `after` in byte order: at most `limit`."""
        return register_table.ballots_after(self._db, after, limit)

    def history(self, role: str, before: int, limit: int) -> list[HistoryEntry]:
        """Return the history of a role below the term `before`, the newest first: at most `limit` entries.

        The history has every tenure that this voter accepted or copied, chosen or not.
        """
        return register_table.history(self._db, role, before, limit)

    def next_logged_role(self, after: str) -> str | None:
        """Return the first role after `after` in byte order that has a history. It may lack a register."""
        rows = self._db.execute("SELECT role FROM seen WHERE role > ? ORDER BY role LIMIT 1", (after,))
        return str(rows[0][0]) if rows else None

    def add_history(self, cluster_id: bytes, logs: Mapping[str, Sequence[HistoryEntry]]) -> None:
        """Merge other voters' entries into the roles' histories, if this voter still belongs to `cluster_id`.

        No vote depends on them, so the serial stays the same.
        """
        with self._db.transaction():
            if self.me().polity == cluster_id:
                for role, log in logs.items():
                    register_table.add_history(self._db, role, log)

    def busy_roles(self, after: str = "", limit: int = -1) -> set[str]:
        """Return the first jobs, use records and roles that may have a holder, after `after`."""
        return register_table.busy(self._db, after, limit)

    def recently_vacated(self, limit: int) -> set[str]:
        """Return the `limit` vacant locks that were used last, and as many vacant elected roles."""
        return register_table.recently_vacated(self._db, limit)

    def has_batch(self, rounds: range, size: int) -> bool:
        """Return whether `size` roles were last accepted at one classic ballot, in one of these rounds."""
        return register_table.has_batch(self._db, rounds, size)

    def has_promised(self, ballot: Ballot) -> bool:
        """Return whether some role has accepted less than `ballot`, and promised `ballot` or more."""
        return register_table.has_open_promise(self._db, ballot)

    def transaction(self, role: str) -> Transaction:
        """Take the write lock and read the register of a role, for a `with` block.

        Changes are durable after the block. If the block raises, nothing has changed.
        """
        return Transaction(self._db, role)

    def group(self) -> AbstractContextManager[None]:
        """Commit all transactions of a `with` block at its end, or none of them."""
        return self._db.group()

    def change_registers(
        self, roles: Collection[str], change: Callable[[register_table.Snapshot], Mapping[str, Register]]
    ) -> VoterIdentity:
        """Save the registers that `change` returns for several roles, in one transaction.

        Elections have to wait while the transaction holds the write lock. So `change` is called before the
        lock is taken, and again under the lock only if the ledger has changed meanwhile.
        """
        before = self._snapshot(roles)
        after = change(before)
        with self.transaction(VOTER_LIST) as transaction:
            if transaction.me != before.me:
                before = self._snapshot(roles)
                after = change(before)
            register_table.save(self._db, before.registers, after)
        self._recent = register_table.Snapshot(transaction.me, before.promised, after)
        return transaction.me

    def _snapshot(self, roles: Collection[str]) -> register_table.Snapshot:
        me, voter_list = self.view(VOTER_LIST)
        if me == self._recent.me and self._recent.registers.keys() >= set(roles):
            return self._recent
        return register_table.Snapshot(
            me, voter_list.promised, register_table.of_roles(self._db, roles, voter_list)
        )

    def record(self, digest: bytes) -> bytes | None:
        """Return the encoded voter list with this digest, or None if any of its pages is missing."""
        return page_table.load(self._db, digest)

    def all_records(self) -> list[bytes]:
        """Return every complete voter list that this voter has received, whether or not it was chosen."""
        digests = self._db.execute("SELECT DISTINCT digest FROM page")
        return [record for (digest,) in digests if (record := self.record(digest))]

    def known_serials(self) -> dict[tuple[str, bytes], int]:
        """Return the highest serial that each voter has shown, by node and voter id."""
        rows = self._db.execute("SELECT node, voter, serial FROM witness", types=(str, bytes, int))
        return {(node, voter): serial for node, voter, serial in rows}

    def remember(self, seen: Mapping[tuple[str, bytes], int]) -> None:
        """Save durably each serial that is higher than the stored serial of the same voter.

        No vote depends on them, so this voter's own serial stays the same.
        """
        with self._db.transaction():
            self._db.execute_many(_SAVE_SERIAL, [(*source, serial) for source, serial in seen.items()])

    def check_writable(self) -> None:
        """Write nothing, but raise LedgerError if the ledger is read-only or locked."""
        self.remember({})

    def write_probe(self) -> None:
        """Write and sync as a vote does, but change nothing."""
        self._db.rewrite_header()

    def last_end(self, role: str) -> int:
        """Return the latest term in which a command for the role exited on this node, or 0."""
        rows = self._db.execute("SELECT term FROM ended WHERE role = ?", (role,), (int,))
        return rows[0][0] if rows else 0

    def save_end(self, role: str, term: int, cluster_id: bytes) -> None:
        """Save durably that a command for the role exited in this term. No vote depends on it.

        Nothing is saved if this voter no longer belongs to `cluster_id`, since another cluster counts its own
        terms.
        """
        self._db.execute(_SAVE_END, (role, term, cluster_id))

    def give_lease(self, query: Renew | RenewMany) -> None:
        """Durably save leases that start now, unless later ones are stored or the query's epoch differs.

        No vote depends on a lease, so the serial stays the same.
        """
        leases.give(self._db, query)

    def age_leases(self) -> None:
        """Record how far the leases have run, so that a reboot does not revive them; see `leases.py`.

        No answer depends on it, so errors are ignored: a lease then only lasts longer after a reboot.
        """
        with suppress(LedgerError):
            leases.age(self._db)

    def lease(self, role: str) -> Leased:
        """Return the latest known lease of `role`."""
        return leases.latest(self._db, self.memory, role)

    def queue(self, role: str) -> RoleQueue:
        """Return the newest tenure, the lease and the waiters of `role`, as far as this voter knows them."""
        register = self.register(role)
        tenure = register.confirmed if register.confirmed_ballot > register.accepted else register.tenure
        return self._queue(role, tenure)

    def _queue(self, role: str, tenure: Tenure) -> RoleQueue:
        return leases.queue(self._db, self.memory, role, tenure)

    def waiters(self) -> dict[str, tuple[Place, ...]]:
        """Return the waiters of all roles that have any, in serving order, keyed by `places.key_of`."""
        return leases.waiters(self._db)

    def running_leases(self) -> list[RunningLease]:
        """Return the leases under which commands may still run, and the places of waiters."""
        return leases.running(self._db, self.memory)

    def leased_s(self) -> int:
        """Return the seconds until all leases have expired, ignoring roles that were released since."""
        return leases.longest_s(self._db, self.memory)

    def work_leased_s(self) -> int:
        """Return the seconds until no command may run any more. The leases of elections do not count."""
        return lease_list.longest_s(lease_list.of_work(self.running_leases()))

    def snapshot(self) -> AbstractContextManager[int]:
        """Give all reads in a `with` block one consistent view, and yield the version of that view."""
        return self._db.snapshot()

    def in_memory_leases(self) -> tuple[list[RunningLease], int]:
        """Return the leases that an agent may renew in memory, and the milliseconds until all expire."""
        return leases.noted(self._db)

    def has_heartbeats(self, role: str) -> bool:
        """Return whether an agent renews the role's lease in memory, and so will announce when it ends."""
        return leases.is_noted(self._db, role)

    def released_notes(self) -> dict[str, int]:
        """Return the term of the release for each role that was released after its in-memory lease."""
        return leases.released_notes(self._db)

    def change_notes(self, change: leases.NoteChange) -> bool:
        """Record which leases the agent renews in memory, and return whether the new ones were recorded.

        No vote depends on this, so the serial stays the same.
        """
        return leases.change_notes(self._db, change)

    def is_rolled_back(self, serial_entries: bytes) -> bool:
        """Return whether the serials of this query or of an earlier query prove a rollback of this ledger."""
        rows = self._db.execute(_SELECT_OWN_SERIAL)
        if not rows:
            return False  # the ledger is damaged, which the next read reports
        node, voter, newest, seen = rows[0]
        if seen == ROLLED_BACK:
            return True
        for serial in serials_for((node, voter), serial_entries):
            if serial != newest and self._db.execute(_IS_UNKNOWN_SERIAL, (serial,) * 3):
                self.remember({(node, voter): ROLLED_BACK})
                return True
        return False

    def check(self) -> list[str]:
        """Return the faults that SQLite's integrity check finds."""
        return self._db.check()


def _view(db: LedgerDb, role: str) -> tuple[VoterIdentity, Register, Ballot]:
    """Return the identity, the register of a role, and the ballot promised in the membership register."""
    rows = db.execute(_SELECT_VIEW, (role,))
    if len(rows) != 1:
        raise db.damaged(f"its first table has {len(rows)} rows instead of one")
    (row,) = rows
    db.expect(row[:5], _SELF_TYPES)
    identity = VoterIdentity(*row[:5])
    register = None if row[11] is None else register_table.of_row(db, row[11:])
    if row[5] is None:
        return identity, register or Register(), ZERO
    db.expect(row[5:11], _VOTER_LIST_TYPES)
    if role != VOTER_LIST:
        confirmed = Ballot(*row[8:10])
        register = horizon.applied(register, confirmed, max(confirmed, horizon.unpacked(row[10])))
    return identity, register or Register(), Ballot(*row[5:8])


class Transaction:
    """A transaction on the ledger: the voter's identity and one register, read under the write lock.

    `promised` is the ballot promised in the membership register. In a transaction on that register, `held`
    has the digests of all complete voter lists. A transaction with changes increases the serial, and `me` has
    the new serial after the `with` block.
    """

    def __init__(self, db: LedgerDb, role: str) -> None:
        self._db = db
        self._role = role
        self.me = VoterIdentity(b"", NO_POLITY, 0, b"")
        self.register = Register()
        self.held: frozenset[bytes] = frozenset()
        self.promised = ZERO

    def __enter__(self) -> Self:
        self._db.begin()
        try:
            self.me, self.register, self.promised = _view(self._db, self._role)
            if self._role == VOTER_LIST:
                held = self._db.execute(
                    "SELECT digest FROM page GROUP BY digest HAVING count(*) = max(pages)"
                )
                self.held = frozenset(digest for (digest,) in held)
        except BaseException:
            self._db.roll_back()
            raise
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if kind is not None:
            self._db.roll_back()
            return
        try:
            # A group reaches the disk as a whole, so one new serial stands for all its changes.
            if self._db.has_changed and not self._db.has_group_changed:
                self._increase_serial()
                self._db.has_group_changed = self._db.is_in_group
            self._db.commit()
        except BaseException:
            self._db.roll_back()
            raise

    def _increase_serial(self) -> None:
        step = 1 + int.from_bytes(random_bytes(_STEP_BYTES))
        self._db.execute("UPDATE self SET serial = serial + ?", (step,))
        ((serial,),) = self._db.execute("SELECT serial FROM self")  # RETURNING needs SQLite 3.35
        self._db.execute("INSERT INTO past VALUES (?)", (serial,))
        if step % 64 == 0:  # prune in one transaction out of 64
            self._db.execute(
                "DELETE FROM past WHERE serial <= "
                "(SELECT serial FROM past ORDER BY serial DESC LIMIT 1 OFFSET ?)",
                (_KEPT_SERIALS,),
            )
        self.me = self.me._replace(serial=serial)

    def save(self, register: Register, reason: str = "") -> None:
        """Save the register, and the reason for its tenure. Writes nothing if the register is unchanged."""
        register_table.save(self._db, {self._role: self.register}, {self._role: register}, reason)
        self.register = register

    def reset_to(
        self,
        identity: VoterIdentity,
        record: bytes,
        registers: Mapping[str, Register],
        *,
        leased_s: int | None = None,
        elections: Collection[RunningLease] = (),
    ) -> None:
        """Reset the ledger to the voter `identity`, the voter list `record` (if any) and these registers.

        The stored serials of other voters are kept, because they do not depend on this voter's identity.
        The next holder of any role waits for `leased_s`, by default for the leases of this ledger's commands.
        Of the leases of elections, only `elections` remain.
        """
        # This comes first, since only the registers show which roles were released.
        leases.anonymize(self._db, leased_s, elections)
        self._db.execute("DELETE FROM register")
        self._db.execute("DELETE FROM page")
        self._db.execute("DELETE FROM past")
        self._db.execute("DELETE FROM ended")
        # One by one, because SQLite limits the number of variables in a statement.
        for (role,) in self._db.execute("SELECT DISTINCT role FROM seen"):
            if role not in registers:
                self._db.execute("DELETE FROM seen WHERE role = ?", (role,))
        self._db.execute("UPDATE self SET voter = ?, serial = 0", (identity.voter,))
        parts = voter_list_codec.pages(record)
        for page, data in enumerate(parts):
            self.save_page(identity.digest, page, len(parts), data)
        self.held = frozenset({identity.digest} if parts else ())
        self.register = registers.get(self._role, Register())  # or `enter` would save the old horizon
        self.enter(identity)
        register_table.save(self._db, {}, registers)

    def replace_history(self, role: str, log: Sequence[HistoryEntry]) -> None:
        """Replace the whole history of a role."""
        self._db.execute("DELETE FROM seen WHERE role = ?", (role,))
        register_table.add_history(self._db, role, log)

    def save_page(self, digest: bytes, page: int, pages: int, data: bytes) -> bool:
        """Save a page of a voter list, and return whether the list is complete."""
        if not page_table.save(self._db, digest, page, pages, data):
            return False
        self.held |= {digest}
        return True

    def enter(self, identity: VoterIdentity) -> None:
        """Switch to the voter list of `identity`, and carry the votes of older epochs over to its epoch.

        Writes nothing if `identity` is the current identity.
        """
        if identity == self.me:
            return
        if self._role == VOTER_LIST and (entered := horizon.entered(self.register)).confirmed_ballot != ZERO:
            register_table.forget_below(self._db, entered.confirmed_ballot)
            self.save(entered)
        votes = register_table.with_fast_votes(self._db)
        after = {role: on_entering(self.me, identity.epoch, vote) for role, vote in votes.items()}
        register_table.put(self._db, {role: vote for role, vote in after.items() if vote != votes[role]})
        self.register = on_entering(self.me, identity.epoch, self.register)
        self._db.execute(
            "UPDATE self SET polity = ?, epoch = ?, digest = ?",
            (identity.polity, identity.epoch, identity.digest),
        )
        self.me = identity
