"""Selects the names for a short list of registers (`consensus/active_roles.py`) from one ledger."""

from collections.abc import Collection, Iterable

from polity_cli.core.consensus import drain_marks, uses, work_locks
from polity_cli.core.consensus.active_roles import RECENT_ROLES, is_internal, possible_roles
from polity_cli.core.consensus.names import composed
from polity_cli.core.consensus.tenure import MAX_SEATS
from polity_cli.core.voter.ledger import Ledger


def with_leased(ledger: Ledger) -> list[str]:
    """Return the active roles, and the vacant ones under whose lease a command may still run."""
    return _select(ledger, (lease.role for lease in ledger.running_leases()))


def with_recent(ledger: Ledger) -> list[str]:
    """Return the active roles, and the locks and elected roles that have most recently become vacant."""
    return _select(ledger, ledger.recently_vacated(RECENT_ROLES))


def _select(ledger: Ledger, also: Iterable[str]) -> list[str]:
    """Return the known names in byte order. Services and jobs matter even while they are vacant."""
    names = ledger.busy_roles().union(also)
    names |= ledger.roles_with_prefix(drain_marks.PREFIX) | ledger.roles_with_prefix(work_locks.PREFIX)
    names |= _owners(ledger, names)
    for role in {role for name in names if not is_internal(name) for role in possible_roles(name)}:
        for record in ledger.roles_with_prefix(uses.stem_of(role)):
            seats = min(uses.seats_in(record), MAX_SEATS)
            names |= {record, role, *(f"{composed(role)}#{number}" for number in range(2, seats + 1))}
    return sorted(ledger.known_among(names), key=str.encode)


def _owners(ledger: Ledger, names: Collection[str]) -> set[str]:
    """Return the roles to which the work locks among `names` belong, and the use records that are in force.

    Their names may have only a hash of the role, so finding a vacant role takes a pass over all names. The
    result is kept for the epoch, even if there is no such role: a client notices a role that no voter lists.
    """
    records = ledger.registers_of([name for name in names if name.startswith(uses.PREFIX)])
    locks = set(filter(work_locks.is_lock_of_seat, names))
    keys = locks | {uses.stem_in(name) for name, record in records.items() if uses.is_in_force(record.tenure)}
    epoch = ledger.me()[:3]
    known = ledger.owners[1] if ledger.owners[0] == epoch else {}
    owners = {key: known.get(key) for key in keys}
    if None in owners.values():
        seats = (lock.removeprefix(work_locks.PREFIX) for lock in locks)
        owners |= _find_owners(keys, {role for name in (*names, *seats) for role in possible_roles(name)})
    if any(owner is None and key not in known for key, owner in owners.items()):
        owners |= _find_owners(keys, ledger.roles(limit=-1))
    ledger.owners = epoch, owners
    return {owner for owner in owners.values() if owner is not None}


def _find_owners(keys: Collection[str], roles: Iterable[str]) -> dict[str, str]:
    return {
        key: role for role in roles for key in (uses.stem_of(role), work_locks.lock_of(role)) if key in keys
    }
