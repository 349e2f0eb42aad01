"""Stores leases in the ledger.

A lease says how long a role's command may still run (`roles/run/handover.py`).

A lease is stored as a duration and a start time, in milliseconds since boot. After a reboot, or after the
ledger has moved to another machine, the elapsed time is unknown, because the wall clock may be wrong. The
lease then *resumes* with the time that it had left at the ledger's last timestamp from the old boot. That
much time has certainly passed, so a lease never expires early, and an expired lease stays expired.

Every stored lease provides such a timestamp, so a ledger that receives renewals needs nothing more. During
idle periods the agent and the hook call `age`. This also ends the lease of a role that has been released,
which would otherwise delay a failover from a later holder.

Queue entries (`consensus/places.py`) are leases too. No command depends on them, so they simply expire at a
reboot.

`bound.py` defines the *notes* and the *bound*, which stand for leases that an agent renews in memory. The
bound shares a row with the lease of VOTER_LIST (`consensus/lease_list.py`), which is `role = ''` in SQL.
"""

import math
from collections.abc import Collection
from contextlib import nullcontext
from typing import NamedTuple

from polity_cli.core.consensus import lease_list, places
from polity_cli.core.consensus.messages import Leased, Renew, RenewMany, RunningLease
from polity_cli.core.consensus.tenure import VOTER_LIST, Tenure, is_joint_epoch
from polity_cli.core.voter import bound
from polity_cli.core.voter.bound import LeaseMemory, Leases
from polity_cli.core.voter.database import LedgerDb
from polity_cli.system.clock import boot_id, boottime_s

# A node that released a role has stated that no command runs for it any more.
_IS_RELEASED = """
EXISTS (SELECT 1 FROM register WHERE role = lease.role AND confirmed_released AND confirmed_term > lease.term)
"""
_SELECT_RELEASED = """
SELECT register.role, confirmed_term FROM lease JOIN register ON register.role = ltrim(lease.role, ?1)
WHERE confirmed_released AND confirmed_term > lease.term AND
"""
"""Callers append the last condition. `?1` is the prefix of notes, which is trimmed to find their roles."""
_IS_NOTE = "lease.role BETWEEN ?1 AND ?2"
_SAVE = "INSERT OR REPLACE INTO lease VALUES (?, ?, ?, ?, ?, ?)"
_DELETE_OLD_PLACES = "DELETE FROM lease WHERE role BETWEEN ?1 AND ?2 AND abs(at_ms - ?3) > 86400000"
_PLACES = places.PREFIX, places.AFTER_ALL
_AGE_EVERY_S = 60
"""A reboot extends a long lease by at most this. A lower value would make an idle voter commit more."""
_IS_OUTDATED = f"""
lasts_s > 0 AND (
    at_ms > ?1 OR (boot != '' AND boot != ?2 AND ?2 != '')
    OR at_ms + 1000 * min(lasts_s, {_AGE_EVERY_S}) <= ?1 OR {_IS_RELEASED}
)
"""
"""Selects the leases that `age` rewrites.

They are from an earlier boot, or have ended or aged since they were saved. A lease without a duration has
expired for good. Every lock that was ever used leaves one, so no frequent query may read them.
"""


class _LeaseRow(NamedTuple):
    role: str
    node: str
    term: int
    lasts_s: int
    at_ms: int
    boot: str

    @classmethod
    def of(cls, lease: RunningLease, now_ms: int, boot: str) -> _LeaseRow:
        """Return the row for a lease.

        The duration is rounded up to whole seconds, so the start is moved back by up to a second.
        """
        lasts_s = _seconds(lease.left_ms)
        return cls(lease.role, lease.node, lease.term, lasts_s, now_ms + lease.left_ms - lasts_s * 1000, boot)

    def is_from_earlier_boot(self, now_ms: int, boot: str) -> bool:
        # Some services cannot read the boot ID. They detect a reboot only by a time that lies in the future.
        return self.at_ms > now_ms or bool(boot and self.boot and self.boot != boot)

    def left_ms(self, now_ms: int) -> int:
        """Return the remaining time at `now_ms`, which must be from the same boot as the row."""
        return max(0, self.at_ms + self.lasts_s * 1000 - now_ms)


def give(db: LedgerDb, query: Renew | RenewMany) -> None:
    """Save each lease of the query, counted from now, if it replaces the stored lease."""
    with db.transaction():
        # The voter may have changed its cluster or epoch while we waited for the write lock.
        if _is_in_epoch(db, query.polity, query.epoch):
            for lease in asked_by(query):
                _save_if_newer(db, lease)


def _is_in_epoch(db: LedgerDb, cluster_id: bytes, epoch: int) -> bool:
    return bool(db.execute("SELECT 1 FROM self WHERE polity = ? AND epoch = ?", (cluster_id, epoch)))


def _save_if_newer(db: LedgerDb, lease: RunningLease) -> None:
    node, term, left_ms = _load(db, "role = ?", lease.role).get(lease.role, (None, 0, 0))
    if node is None and places.is_place(lease.role):
        db.execute(_DELETE_OLD_PLACES, (*_PLACES, _now_ms()))
    if replaces(lease, term, left_ms):
        _save(db, lease)


def _save(db: LedgerDb, lease: RunningLease) -> None:
    db.execute(_SAVE, _LeaseRow.of(lease, _now_ms(), boot_id()))


class NoteChange(NamedTuple):
    """The changes that an agent writes for its heartbeat leases.

    `ended` has the remainder of each lease whose note is deleted. The `wanted` leases are noted only if the
    voter is still in this cluster and epoch. A bound that is shorter than `least_ms` is then raised to
    `raised_ms`.
    """

    ended: Collection[RunningLease]
    wanted: Collection[RunningLease]
    polity: bytes
    epoch: int
    least_ms: int
    raised_ms: int


def noted(db: LedgerDb) -> tuple[list[RunningLease], int]:
    """Return the noted leases with their full durations, and the bound's remaining milliseconds."""
    rows = _notes_and_bound(db)
    return list(bound.notes(rows)), bound.left_ms(rows)


def is_noted(db: LedgerDb, role: str) -> bool:
    """Return whether the role has a note that still counts."""
    rows = _load(db, "role IN (?, '')", name := bound.note_name(role))
    return name in rows and bound.left_ms(rows) > 0


def change_notes(db: LedgerDb, change: NoteChange) -> bool:
    """Apply the change, and return whether the wanted leases are now noted.

    The bound is removed together with the last note.
    """
    with db.transaction():
        rows = _notes_and_bound(db)
        for lease in change.ended:
            # If the note is missing, the lease belongs to a cluster that this voter has left, and its term is
            # meaningless.
            if rows.pop(name := bound.note_name(lease.role), None):
                db.execute("DELETE FROM lease WHERE role = ?", (name,))
                _save_if_newer(db, lease)
        may_note = _is_in_epoch(db, change.polity, change.epoch) and not is_joint_epoch(change.epoch)
        notes = set(bound.notes(rows))
        if may_note and change.wanted:
            db.execute_many(
                _SAVE, [(*bound.note_of(lease), 0, 0, "") for lease in change.wanted if lease not in notes]
            )
            if bound.left_ms(rows) < change.least_ms:
                _save(db, bound.raised(rows, change.raised_ms))
        elif not notes and (real := bound.lowered(rows)):
            _save(db, real)
    return may_note


def _notes_and_bound(db: LedgerDb) -> Leases:
    return _load(db, f"{_IS_NOTE} OR role = ''", *bound.NOTES)


def released_notes(db: LedgerDb) -> dict[str, int]:
    """Return the term of the release for each role that was released after its noted lease."""
    return dict(db.execute(_SELECT_RELEASED + _IS_NOTE, bound.NOTES, (str, int)))


def asked_by(query: Renew | RenewMany) -> tuple[RunningLease, ...]:
    """Return the leases that a query requests."""
    if isinstance(query, RenewMany):
        return query.leases
    return (RunningLease(query.role, query.node, query.term, query.lasts_s * 1000),)


def replaces(lease: RunningLease, term: int, left_ms: int) -> bool:
    """Return whether a query's lease replaces the stored lease, which has `term` and lasts `left_ms` more.

    It does not if the stored lease has a higher term, or the same term and expires later: the query may have
    been delayed, and the same process may have a longer lease by now.
    """
    return (lease.term, lease.left_ms) >= (term, left_ms)


def latest(db: LedgerDb, memory: LeaseMemory, role: str) -> Leased:
    """Return the latest lease of a role. `older_s` is the lease of VOTER_LIST, which covers every role."""
    leases = _load_resolved(db, memory, "role IN (?, ?)", role, bound.note_name(role))
    node, term, left_ms = leases.get(role, (None, 0, 0))
    _, _, older_ms = leases.get(VOTER_LIST, (None, 0, 0))
    return Leased(node, term, _seconds(left_ms), _seconds(older_ms))


def queue(db: LedgerDb, memory: LeaseMemory, role: str, tenure: Tenure) -> places.RoleQueue:
    """Return the lease and the waiters of a role, whose newest tenure the caller has read."""
    key = places.key_of(role)
    note = bound.note_name(role)
    leases = _load_resolved(db, memory, "role IN (?, ?) OR role BETWEEN ? AND ?", role, note, key, f"{key}~")
    _, term, left_ms = leases.pop(role, (None, 0, 0))
    leases.pop(VOTER_LIST, None)
    last_ticket = max((ticket for _, ticket, _ in leases.values()), default=0)
    return places.RoleQueue(tenure, term, left_ms, last_ticket, _places(leases))


def waiters(db: LedgerDb) -> dict[str, tuple[places.Place, ...]]:
    """Return the waiters of all roles that have any, keyed by `places.key_of`."""
    by_key: dict[str, Leases] = {}
    # The plus makes SQLite search the running leases instead of all places.
    for name, lease in _load(db, "lasts_s > 0 AND +role BETWEEN ? AND ?", *_PLACES).items():
        by_key.setdefault(name[: places.KEY_LENGTH], {})[name] = lease
    return {key: queue for key, leases in by_key.items() if (queue := _places(leases))}


def _places(leases: Leases) -> tuple[places.Place, ...]:
    return places.in_serving_order(
        (name, node, term) for name, (node, term, left_ms) in leases.items() if node and left_ms
    )


def running(db: LedgerDb, memory: LeaseMemory) -> list[RunningLease]:
    """Return the leases and places that have not expired, ignoring roles that were released since."""
    condition = f"(lasts_s > 0 OR {_IS_NOTE})"
    leases = _load_resolved(db, memory, condition, *bound.NOTES)
    # Read the leases first: in the other order, a role could get a new lease after we saw it released.
    released = dict(db.execute(_SELECT_RELEASED + condition, bound.NOTES, (str, int)))
    return [
        RunningLease(role, node, term, left_ms)
        for role, (node, term, left_ms) in leases.items()
        if node and left_ms and term >= released.get(role, 0)
    ]


def longest_s(db: LedgerDb, memory: LeaseMemory) -> int:
    """Return the seconds until all leases have expired."""
    return lease_list.longest_s(lease for lease in running(db, memory) if not places.is_place(lease.role))


def anonymize(db: LedgerDb, left_s: int | None, elections: Collection[RunningLease]) -> None:
    """Within a transaction, replace all leases by one that says only how long any command may still run.

    The leases of `elections` stay separate, because they may last for a day and must not delay other roles.
    They get term 0, so that every term of the new cluster is later.
    """
    if left_s is None:
        # Heartbeats are accepted until the commit, so only the bound covers them.
        work_s = lease_list.longest_s(lease_list.of_work(running(db, LeaseMemory())))
        left_s = max(work_s, _seconds(noted(db)[1]))
    db.execute("DELETE FROM lease")
    values = VOTER_LIST, left_s, _now_ms(), boot_id()
    db.execute("INSERT INTO lease SELECT ?, node, 0, ?, ?, ? FROM self", values)
    for lease in elections:
        _save(db, lease._replace(term=0))


def age(db: LedgerDb) -> None:
    """Resume the leases of an earlier boot, and record which leases have expired.

    Writes only if that is due.
    """
    if db.execute(f"SELECT 1 FROM lease WHERE {_IS_OUTDATED} LIMIT 1", (_now_ms(), boot_id())):
        with db.without_waiting():  # a stalled writer must not delay the answers to reads
            _save_remainders(db)


def _save_remainders(db: LedgerDb) -> None:
    """Replace each outdated lease by what is left of it."""
    with nullcontext() if db.is_in_transaction else db.transaction():
        # Read the clock under the write lock: a renewal in between would seem to be from the future.
        now_ms = _now_ms()
        boot = boot_id()
        rows = _rows(db, _IS_OUTDATED, now_ms, boot)
        has_rebooted = any(row.is_from_earlier_boot(now_ms, boot) for row in rows)
        last_ms = _last_times(db, boot) if has_rebooted else {}
        released = _released(db)
        remainders = []
        for row in rows:
            if row.role in released:
                left_ms = 0
            elif not row.is_from_earlier_boot(now_ms, boot):
                left_ms = row.left_ms(now_ms)
            else:
                left_ms = 0 if places.is_place(row.role) else row.left_ms(last_ms.get(row.boot, row.at_ms))
            remainders.append(_LeaseRow.of(RunningLease(row.role, row.node, row.term, left_ms), now_ms, boot))
        db.execute_many(_SAVE, remainders)


def _released(db: LedgerDb) -> set[str]:
    """Return the roles that were released after their latest lease, which still has a duration."""
    sql = f"SELECT role FROM lease WHERE lasts_s > 0 AND {_IS_RELEASED}"
    return {role for (role,) in db.execute(sql, types=(str,))}


def _last_times(db: LedgerDb, boot: str) -> dict[str, int]:
    """Return the latest stored time of each earlier boot. Times without a boot ID are not comparable."""
    sql = "SELECT boot, max(at_ms) FROM lease WHERE boot NOT IN ('', ?) GROUP BY boot"
    return dict(db.execute(sql, (boot,), (str, int)))


def _load_resolved(db: LedgerDb, memory: LeaseMemory, condition: str, *values: str) -> Leases:
    """Like `_load`, but with VOTER_LIST, and with the leases that the notes and the bound stand for."""
    kept = memory.kept
    rows = _load(db, f"{condition} OR role = ''", *values)
    return bound.resolve_notes(rows, kept, _now_ms())


def _load(db: LedgerDb, condition: str, *values: str) -> Leases:
    """Return the rows that meet an SQL condition."""
    rows = _rows(db, condition, *values)
    now_ms = _now_ms()
    boot = boot_id()
    leases: Leases = {}
    for row in rows:
        is_from_earlier_boot = row.is_from_earlier_boot(now_ms, boot)
        if is_from_earlier_boot and row.lasts_s > 0 and not places.is_place(row.role):
            _save_remainders(db)
            return _load(db, condition, *values)
        leases[row.role] = row.node, row.term, 0 if is_from_earlier_boot else row.left_ms(now_ms)
    return leases


def _rows(db: LedgerDb, condition: str, *values: str | int) -> list[_LeaseRow]:
    rows = db.execute(f"SELECT * FROM lease WHERE {condition}", values, (str, str, int, int, int, str))
    return sorted(_LeaseRow(*row) for row in rows)


def _now_ms() -> int:
    return int(boottime_s() * 1000)


def _seconds(ms: int) -> int:
    """Round up to whole seconds."""
    return math.ceil(ms / 1000)
