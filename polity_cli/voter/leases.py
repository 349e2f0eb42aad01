"""The leases in a voter's ledger: for how long commands of a role may still run. See `run/handover.py`.

A lease is stored with the time at which it was granted, in milliseconds since the machine booted. After a
reboot, or after the ledger was moved to another machine, the age of the lease is unknown. The lease then
restarts at its full length when it is first read.

The places of waiting runs (`consensus/places.py`) are leases too. No command depends on a place, so a place
simply ends with a reboot.
"""

import math

from polity_cli.consensus import places
from polity_cli.consensus.messages import Leased, Renew
from polity_cli.consensus.tenure import ELECTORATE, Tenure
from polity_cli.system.clock import boot_id, boottime_s
from polity_cli.voter.database import LedgerDb

_Leases = dict[str, tuple[str | None, int, int]]
"""Node, term and the remaining milliseconds of each lease, by role."""

# A node that released a role has stated that no command runs for it any more.
_SELECT_RELEASED = """
SELECT role FROM lease JOIN register USING (role) WHERE confirmed_released AND confirmed_term > lease.term
"""
# Some services cannot read the boot ID. They detect a reboot only by a stored time that lies in the future.
_RESTART = """
UPDATE lease SET at_ms = ?1, boot = ?2
WHERE (at_ms > ?1 OR (boot != '' AND boot != ?2 AND ?2 != '')) AND role NOT BETWEEN ?3 AND ?4
"""
_DELETE_OLD_PLACES = "DELETE FROM lease WHERE role BETWEEN ?1 AND ?2 AND abs(at_ms - ?3) > 86400000"
_PLACES = places.PREFIX, places.AFTER_ALL


def give(db: LedgerDb, query: Renew) -> None:
    """Save a lease that starts now, if it replaces the stored lease."""
    with db.transaction():
        # The voter may have changed its polity or epoch while we waited for the write lock.
        if db.execute("SELECT 1 FROM self WHERE polity = ? AND epoch = ?", (query.polity, query.epoch)):
            node, term, left_ms = _load(db, "role = ?", query.role).get(query.role, (None, 0, 0))
            if node is None and places.is_place(query.role):
                db.execute(_DELETE_OLD_PLACES, (*_PLACES, _now_ms()))
            if replaces(query, term, left_ms):
                values = query.role, query.node, query.term, query.lasts_s, _now_ms(), boot_id()
                db.execute("INSERT OR REPLACE INTO lease VALUES (?, ?, ?, ?, ?, ?)", values)


def replaces(query: Renew, term: int, left_ms: int) -> bool:
    """Return whether the query replaces the stored lease, which has `term` and lasts `left_ms` more.

    It does not if the stored lease has a higher term, or the same term and expires later: the query may have
    been delayed, and the same run may have a longer lease by now.
    """
    return (query.term, query.lasts_s * 1000) >= (term, left_ms)


def latest(db: LedgerDb, role: str) -> Leased:
    """Return the latest lease of a role, and the time until the leases of earlier epochs expire."""
    leases = _load(db, "role IN (?, ?)", role, ELECTORATE)
    node, term, left_ms = leases.get(role, (None, 0, 0))
    _, _, older_ms = leases.get(ELECTORATE, (None, 0, 0))
    return Leased(node, term, _seconds(left_ms), _seconds(older_ms))


def queue(db: LedgerDb, role: str, tenure: Tenure) -> places.RoleQueue:
    """Return the lease and the waiters of a role, whose newest tenure the caller has read."""
    key = places.key_of(role)
    leases = _load(db, "role = ? OR role BETWEEN ? AND ?", role, key, f"{key}~")
    _, term, left_ms = leases.pop(role, (None, 0, 0))
    last_ticket = max((ticket for _, ticket, _ in leases.values()), default=0)
    return places.RoleQueue(tenure, term, left_ms, last_ticket, _places(leases))


def waiters(db: LedgerDb) -> dict[str, tuple[places.Place, ...]]:
    """Return the waiters of all roles that have any, by `places.key_of` the role."""
    by_key: dict[str, _Leases] = {}
    for name, lease in _load(db, "role BETWEEN ? AND ?", *_PLACES).items():
        by_key.setdefault(name[: places.KEY_LENGTH], {})[name] = lease
    return {key: found for key, leases in by_key.items() if (found := _places(leases))}


def _places(leases: _Leases) -> tuple[places.Place, ...]:
    return places.in_serving_order(
        (name, node, term) for name, (node, term, left_ms) in leases.items() if node and left_ms
    )


def longest_s(db: LedgerDb) -> int:
    """Return the seconds until all leases have expired, ignoring roles that were released since."""
    leases = _load(db, "role NOT BETWEEN ? AND ?", *_PLACES)
    # Read the leases first: in the other order, a role could get a new lease after we saw it released.
    released = db.execute(_SELECT_RELEASED, types=(str,))
    left_ms = [left_ms for role, (_, _, left_ms) in leases.items() if (role,) not in released]
    return _seconds(max(left_ms, default=0))


def anonymize(db: LedgerDb) -> None:
    """Within a transaction, replace all leases by one that says only how long any command may still run."""
    left_s = longest_s(db)
    db.execute("DELETE FROM lease")
    values = ELECTORATE, left_s, _now_ms(), boot_id()
    db.execute("INSERT INTO lease SELECT ?, node, 0, ?, ?, ? FROM self", values)


def _load(db: LedgerDb, condition: str, *values: str) -> _Leases:
    """Return the leases that meet an SQL condition."""
    rows = db.execute(f"SELECT * FROM lease WHERE {condition}", values, (str, str, int, int, int, str))
    now_ms, boot = _now_ms(), boot_id()
    leases: _Leases = {}
    for role, node, term, lasts_s, at_ms, saved_boot in rows:
        is_from_earlier_boot = at_ms > now_ms or (boot and saved_boot and saved_boot != boot)
        if is_from_earlier_boot and not places.is_place(role):
            db.execute(_RESTART, (now_ms, boot, *_PLACES))
            return _load(db, condition, *values)
        leases[role] = node, term, 0 if is_from_earlier_boot else max(0, lasts_s * 1000 - (now_ms - at_ms))
    return leases


def _now_ms() -> int:
    return int(boottime_s() * 1000)


def _seconds(ms: int) -> int:
    """Round up to whole seconds."""
    return math.ceil(ms / 1000)
