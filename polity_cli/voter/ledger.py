"""A voter's durable state: one SQLite file for each node and namespace.

This module knows what is stored. `database.py` makes it durable and consistent among several processes, and
`schema.py` opens and creates the file.

Each transaction that changes anything adds a random step to the ledger's serial, which the voter's replies
show. Other nodes remember the serials of the voters and remind them. The ledger keeps its latest serials. If
it is reminded of one that it lacks, it was rolled back: because of the random steps, it cannot reach the same
serials again (`consensus/rollback.py`).

A voter is identified by a random id that is created with the file. A node that lost its file therefore comes
back as a new voter, and never votes in place of the old one. The file of another node and a file of a newer
schema are refused. Nothing here repairs a damaged file or replaces it.
"""

import os
from collections.abc import Callable, Collection, Mapping
from types import TracebackType
from typing import Self

from polity_cli.consensus import horizon
from polity_cli.consensus.acceptor import VoterIdentity, on_entering
from polity_cli.consensus.ballot import ZERO, Ballot
from polity_cli.consensus.history import HistoryEntry
from polity_cli.consensus.messages import NO_POLITY, Leased, Register, Renew, RoleBallots
from polity_cli.consensus.rollback import ROLLED_BACK, serials_for
from polity_cli.consensus.tenure import ELECTORATE
from polity_cli.voter import leases, pages
from polity_cli.voter import registers as table
from polity_cli.voter.database import LedgerDb
from polity_cli.voter.pages import save_page
from polity_cli.voter.schema import SCHEMA_VERSION, ledger_path, open_file
from polity_cli.wire import electorate_codec

__all__ = ["BUSY_TIMEOUT_S", "SCHEMA_VERSION", "Ledger", "Transaction", "ledger_path"]

BUSY_TIMEOUT_S = 5.0

_KEPT_SERIALS = 4096
"""At least this many of the latest serials are kept, and not many more."""
_STEP_BYTES = 3
"""The size of the random steps between serials. A serial has room for a million million of them."""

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
_ELECTORATE_TYPES = (int, bytes, int, int, bytes, bytes)


class Ledger:
    """An open ledger; not to be shared between threads. Every method may raise LedgerError."""

    last_list: tuple[object, bytes] = None, b""
    """The handler's latest list of registers: what it depends on, and its bytes."""

    def __init__(self, db: LedgerDb) -> None:
        self.path = db.path
        self._db = db
        self._recent = table.Snapshot(VoterIdentity(b"", NO_POLITY, 0, b""), ZERO, {})
        """What `change_registers` saved last: the next message is often about the same roles."""

    @classmethod
    def open(cls, path: str, node: str, *, busy_timeout_s: float = BUSY_TIMEOUT_S) -> Self:
        """Open the ledger of `node`, and create it first if it does not exist.

        Raises LedgerError if the file is damaged, not writable, on a full disk, of a newer schema, of another
        node, or locked for longer than `busy_timeout_s`.
        """
        connection = open_file(path, node, create=True, busy_timeout_s=busy_timeout_s)
        assert connection is not None
        return cls(LedgerDb(path, connection, busy_timeout_s))

    @classmethod
    def open_existing(
        cls, path: str, node: str, *, busy_timeout_s: float = BUSY_TIMEOUT_S, one_thread: bool = True
    ) -> Self | None:
        """Like `open`, but return None if the ledger does not exist.

        Without `one_thread`, several threads may use the ledger, one after the other.
        """
        connection = open_file(path, node, create=False, busy_timeout_s=busy_timeout_s, one_thread=one_thread)
        return None if connection is None else cls(LedgerDb(path, connection, busy_timeout_s))

    def close(self) -> None:
        """Close the file. The last process that closes it moves the log into it."""
        self._db.close()

    def let_log_grow(self) -> None:
        """Shorten the log only when it has some megabytes, because that delays an answer."""
        self._db.max_log_bytes *= 16

    def view(self, role: str) -> tuple[VoterIdentity, Register]:
        """Return this voter's identity and its register of a role as of one instant, without a lock."""
        return _view(self._db, role)[:2]

    def me(self) -> VoterIdentity:
        """Return this voter's identity and the electorate it has entered."""
        return self.view(ELECTORATE)[0]

    def register(self, role: str) -> Register:
        """Return the register of a role without a lock. To change it, use `transaction`."""
        return self.view(role)[1]

    def roles(self, after: str = "", limit: int = 1000) -> list[str]:
        """Return the known roles after `after` in byte order: at most `limit`, or all if that is -1."""
        rows = self._db.execute(
            "SELECT role FROM register WHERE role > ? ORDER BY role LIMIT ?", (after, limit)
        )
        return [str(role) for (role,) in rows]

    def roles_beyond_ascii(self) -> list[str]:
        """Return the known roles whose names are not plain ASCII: quickly, although there are thousands."""
        rows = self._db.execute("SELECT role FROM register WHERE length(role) < length(CAST(role AS BLOB))")
        return [str(role) for (role,) in rows]

    def registers(self, after: str = "", limit: int = 1000) -> list[tuple[str, Register]]:
        """Return the known roles after `after` in byte order with their registers: at most `limit`."""
        return table.after(self._db, after, limit)

    def ballots(self, after: str = "", limit: int = 1000) -> list[RoleBallots]:
        """Return the ballots of the known roles after `after` in byte order: at most `limit`."""
        return table.ballots_after(self._db, after, limit)

    def history(self, role: str, before: int, limit: int) -> list[HistoryEntry]:
        """Return the history of a role below the term `before`, the newest first: at most `limit` entries.

        It has every tenure that this voter accepted, chosen or not.
        """
        return table.history(self._db, role, before, limit)

    def has_promised(self, ballot: Ballot) -> bool:
        """Return whether the voter has promised this ballot for a role, and accepted something below it."""
        return table.has_between(self._db, ballot)

    def transaction(self, role: str) -> "Transaction":
        """Hold the write lock, and the register of a role, for a `with` block.

        Changes are durable when the block has ended. If the block raises, nothing has changed.
        """
        return Transaction(self._db, role)

    def change_registers(
        self, roles: Collection[str], change: Callable[[table.Snapshot], Mapping[str, Register]]
    ) -> VoterIdentity:
        """Save the registers that `change` returns for several roles, in one transaction.

        Elections wait for the transaction's lock. So `change` is called before it begins, and again in it if
        the ledger has changed since.
        """
        before = self._snapshot(roles)
        after = change(before)
        with self.transaction(ELECTORATE) as transaction:
            if transaction.me != before.me:
                before = self._snapshot(roles)
                after = change(before)
            table.save(self._db, before.registers, after)
        self._recent = table.Snapshot(transaction.me, before.promised, after)
        return transaction.me

    def _snapshot(self, roles: Collection[str]) -> table.Snapshot:
        me, electorate = self.view(ELECTORATE)
        if me == self._recent.me and self._recent.registers.keys() >= set(roles):
            return self._recent
        return table.Snapshot(me, electorate.promised, table.of_roles(self._db, roles, electorate))

    def record(self, digest: bytes) -> bytes | None:
        """Return the encoded electorate record with this digest, or None unless all its pages are here."""
        return pages.load(self._db, digest)

    def known_serials(self) -> dict[tuple[str, bytes], int]:
        """Return the highest serial that each voter has shown, by node and voter id."""
        rows = self._db.execute("SELECT node, voter, serial FROM witness", types=(str, bytes, int))
        return {(node, voter): serial for node, voter, serial in rows}

    def remember(self, seen: Mapping[tuple[str, bytes], int]) -> None:
        """Save the serials that are higher than known.

        They are durable when this returns. No vote depends on them, so this voter's own serial stays the
        same.
        """
        db = self._db
        db.begin()
        try:
            for source, serial in seen.items():
                db.execute(_SAVE_SERIAL, (*source, serial))
            db.commit()
        except BaseException:
            db.roll_back()
            raise

    def last_end(self, role: str) -> int:
        """Return the latest term in which a run of the role has ended on this node, or 0."""
        rows = self._db.execute("SELECT term FROM ended WHERE role = ?", (role,), (int,))
        return rows[0][0] if rows else 0

    def save_end(self, role: str, term: int, polity: bytes) -> None:
        """Save durably that a run of the role has ended in this term. No vote depends on it.

        Nothing is saved if this voter no longer belongs to `polity`, since another polity counts its own
        terms.
        """
        self._db.execute(_SAVE_END, (role, term, polity))

    def give_lease(self, query: Renew) -> None:
        """Save a lease that begins now, unless a later one is known or the query is of another epoch.

        It is durable when this returns. No vote depends on it, so the serial stays the same.
        """
        leases.give(self._db, query)

    def lease(self, role: str) -> Leased:
        """Return the latest known lease of `role`."""
        return leases.latest(self._db, role)

    def leased_s(self) -> int:
        """Return the seconds until all leases are over, except leases of roles that were released since."""
        return leases.longest_s(self._db)

    def is_rolled_back(self, serial_entries: bytes) -> bool:
        """Return whether `serial_entries`, now or earlier, have proved that this ledger was rolled back."""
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
    """Return the identity, the register of a role, and what was promised for the electorate."""
    rows = db.execute(_SELECT_VIEW, (role,))
    if len(rows) != 1:
        raise db.damaged(f"its first table has {len(rows)} rows instead of one")
    (row,) = rows
    db.expect(row[:5], _SELF_TYPES)
    me = VoterIdentity(*row[:5])
    register = None if row[11] is None else table.of_row(db, row[11:])
    if row[5] is None:
        return me, register or Register(), ZERO
    db.expect(row[5:11], _ELECTORATE_TYPES)
    if role != ELECTORATE:
        confirmed = Ballot(*row[8:10])
        register = horizon.applied(register, confirmed, max(confirmed, horizon.unpacked(row[10])))
    return me, register or Register(), Ballot(*row[5:8])


class Transaction:
    """A transaction on the ledger: the voter's identity and one register, read under the write lock.

    `held` has the digests of all complete electorate records, if the register is the one of the electorate,
    and `promised` what is promised for the electorate. A transaction with changes increases the serial; `me`
    has the new one after the `with` block.
    """

    def __init__(self, db: LedgerDb, role: str) -> None:
        self._db = db
        self._role = role
        self.me = VoterIdentity(b"", NO_POLITY, 0, b"")
        self.register = Register()
        self.held: frozenset[bytes] = frozenset()
        self.promised = ZERO

    def __enter__(self) -> "Transaction":
        self._db.begin()
        try:
            self.me, self.register, self.promised = _view(self._db, self._role)
            if self._role == ELECTORATE:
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
            if self._db.has_changed:
                self._increase_serial()
            self._db.commit()
        except BaseException:
            self._db.roll_back()
            raise

    def _increase_serial(self) -> None:
        step = 1 + int.from_bytes(os.urandom(_STEP_BYTES))
        ((serial,),) = self._db.execute("UPDATE self SET serial = serial + ? RETURNING serial", (step,))
        self._db.execute("INSERT INTO past VALUES (?)", (serial,))
        if step % 64 == 0:
            self._db.execute(
                "DELETE FROM past WHERE serial <= "
                "(SELECT serial FROM past ORDER BY serial DESC LIMIT 1 OFFSET ?)",
                (_KEPT_SERIALS,),
            )
        self.me = self.me._replace(serial=serial)

    def save(self, register: Register, reason: str = "") -> None:
        """Save the register, and the reason for its tenure. Writes nothing if the register is the same."""
        table.save(self._db, {self._role: self.register}, {self._role: register}, reason)
        self.register = register

    def become(self, me: VoterIdentity, record: bytes, registers: Mapping[str, Register]) -> None:
        """Become the voter `me` in the electorate `record`, or in none, with only these registers.

        The serials of other voters stay, because they are true whichever voter this is.
        """
        leases.anonymize(self._db)  # before the registers go: they tell which roles were released
        self._db.execute("DELETE FROM register")
        self._db.execute("DELETE FROM page")
        self._db.execute("DELETE FROM past")
        self._db.execute("DELETE FROM ended")
        # One by one, because SQLite limits the number of variables in a statement.
        for (role,) in self._db.execute("SELECT DISTINCT role FROM seen"):
            if role not in registers:
                self._db.execute("DELETE FROM seen WHERE role = ?", (role,))
        self._db.execute("UPDATE self SET voter = ?, serial = 0", (me.voter,))
        pages = electorate_codec.pages(record)
        for at, page in enumerate(pages):
            self.save_page(me.digest, at, len(pages), page)
        self.held = frozenset({me.digest} if pages else ())
        self.enter(me)
        table.save(self._db, {}, registers)
        self.register = registers.get(self._role, Register())

    def save_page(self, digest: bytes, page: int, pages: int, data: bytes) -> bool:
        """Save a page of an electorate record, and return whether the record is complete."""
        if not save_page(self._db, digest, page, pages, data):
            return False
        self.held |= {digest}
        return True

    def enter(self, me: VoterIdentity) -> None:
        """Enter the electorate that `me` names, and carry the votes of older epochs over to its epoch.

        Writes nothing if `me` is the same.
        """
        if me == self.me:
            return
        if self._role == ELECTORATE and (entered := horizon.entered(self.register)).confirmed_ballot != ZERO:
            table.forget_below(self._db, entered.confirmed_ballot)
            self.save(entered)
        votes = table.with_fast_votes(self._db)
        after = {role: on_entering(self.me, me.epoch, vote) for role, vote in votes.items()}
        table.put(self._db, {role: it for role, it in after.items() if it != votes[role]})
        self.register = on_entering(self.me, me.epoch, self.register)
        self._db.execute(
            "UPDATE self SET polity = ?, epoch = ?, digest = ?", (me.polity, me.epoch, me.digest)
        )
        self.me = me
