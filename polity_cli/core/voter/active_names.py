"""Selects the names for a short list of registers (`consensus/active_roles.py`) from one ledger."""

from collections.abc import Collection, Iterable
lazy from bisect import bisect_right

from polity_cli.core.consensus import drain_marks, uses, work_locks
from polity_cli.core.consensus.active_roles import RECENT_ROLES, ListKind, is_internal, possible_roles
from polity_cli.core.consensus.names import composed
from polity_cli.core.consensus.tenure import MAX_SEATS
from polity_cli.core.voter.ledger import Ledger


def page(ledger: Ledger, kind: ListKind, after: str, limit: int) -> list[str]:
    """Return at most `limit` names of a short list after `after`, in byte order.

    A role's use record and work lock sort elsewhere than the role, so the first page finds all such names,
    and keeps them for the other pages. Every later quorum has a voter that has answered the first page. The
    roles that are held or leased are always selected anew, because the list's invariant depends on them.
    """
    if not after or kind not in ledger.short_lists:
        ledger.short_lists = {**ledger.short_lists, kind: all_of(ledger, kind)}
        current = set()
    else:
        current = ledger.busy_roles(after, limit) | ledger.known_among(_vacant_roles(ledger, kind))
    names = ledger.short_lists[kind]
    start = bisect_right(names, after)
    return sorted({name for name in current if name > after}.union(names[start : start + limit]))[:limit]


def all_of(ledger: Ledger, kind: ListKind) -> list[str]:
    """Return the names of a short list in byte order. Services and jobs matter even while they are vacant."""
    busy = ledger.busy_roles()
    names = busy | _vacant_roles(ledger, kind) | ledger.roles_with_prefix(drain_marks.PREFIX)
    names |= _owners(ledger, names)
    names |= _records_and_seats(ledger, names)
    names |= {work_locks.lock_of(name) for name in names if not is_internal(name)}
    return sorted(busy | ledger.known_among(names - busy))


def _vacant_roles(ledger: Ledger, kind: ListKind) -> set[str]:
    """Return the roles that this kind of list has in addition to the active ones."""
    if kind is ListKind.WITH_RECENT:
        return ledger.recently_vacated(RECENT_ROLES)
    return {lease.role for lease in ledger.running_leases()}


def _records_and_seats(ledger: Ledger, names: Collection[str]) -> set[str]:
    """Return the use records in force of the roles among `names`, and all seats that those record."""
    roles = {
        uses.stem_of(role): role for name in names if not is_internal(name) for role in possible_roles(name)
    }
    records = {name for name in names if name.startswith(uses.PREFIX)}
    stems = roles.keys() - map(uses.stem_in, records)
    others = ledger.registers_of([*ledger.roles_with_prefix(stem) for stem in stems])
    records.update(name for name, register in others.items() if uses.is_in_force(register.tenure))
    found = set(records)
    for record in records:
        if role := roles.get(uses.stem_in(record)):
            seats = min(uses.seats_in(record), MAX_SEATS)
            found |= {role, *(f"{composed(role)}#{number}" for number in range(2, seats + 1))}
    return found


def _owners(ledger: Ledger, names: Collection[str]) -> set[str]:
    """Return the roles to which the work locks and use records among `names` belong.

    Their names may have only a hash of the role, so finding a vacant role takes a pass over all names. The
    result is kept for the epoch, even if there is no such role: a client notices a role that no voter lists.
    """
    keys = set(filter(work_locks.is_lock_of_seat, names))
    keys |= {uses.stem_in(name) for name in names if name.startswith(uses.PREFIX)}
    epoch = ledger.me()[:3]
    known = ledger.owners[1] if ledger.owners[0] == epoch else {}
    owners = {key: known.get(key) for key in keys}
    if None in owners.values():
        owners |= _find_owners(keys, names)
    if any(owner is None and key not in known for key, owner in owners.items()):
        prefix = work_locks.PREFIX  # the role of a managed service is usually in the name of its work lock
        owners |= _find_owners(keys, (lock.removeprefix(prefix) for lock in ledger.roles_with_prefix(prefix)))
    if any(owner is None and key not in known for key, owner in owners.items()):
        owners |= _find_owners(keys, ledger.roles(limit=-1))
    ledger.owners = epoch, owners
    return {owner for owner in owners.values() if owner is not None}


def _find_owners(keys: Collection[str], names: Iterable[str]) -> dict[str, str]:
    roles = (role for name in names for role in possible_roles(name))
    return {
        key: role for role in roles for key in (uses.stem_of(role), work_locks.lock_of(role)) if key in keys
    }
