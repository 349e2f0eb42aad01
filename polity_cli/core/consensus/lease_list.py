"""Builds the lists of active leases that a membership change passes to the new voters.

A list *covers* a lease if it has that lease for at least as long, or a lease of the same role in a later
term, or a lease of VOTER_LIST for at least as long. A later term is enough, because a run asks for its first
lease only after all earlier commands have ended (`roles/run/handover.py`). The lease of VOTER_LIST delays the
failovers of all roles, so a list uses it only for the leases that do not fit into a message.

Each list that is made here covers all leases that it was made from. Places of waiters (`places.py`)
need not be covered, and are included if there is room.
"""

from collections.abc import Collection, Iterable
from math import ceil

from polity_cli.core.consensus.messages import RunningLease
from polity_cli.core.consensus.places import is_place
from polity_cli.core.consensus.tenure import MAX_NODE_BYTES, MAX_ROLE_BYTES, VOTER_LIST
from polity_cli.core.consensus.uses import LEASE_PREFIX

_MAX_LEASES = 500
"""The decoder refuses arrays of more than 512 short entries."""
_ANY_NODE = "any"
_LEASE_BYTES = 23
"""An upper bound for the size of a lease without its two names."""
_RESERVED_BYTES = 64 + _LEASE_BYTES + len(_ANY_NODE)
"""The space for the other fields of the message, and for the lease of VOTER_LIST."""


def latest(leases: Iterable[RunningLease]) -> tuple[RunningLease, ...]:
    """Return the longest lease of each role's highest term."""
    in_order = sorted(leases, key=lambda lease: (lease.role, lease.term, lease.left_ms))
    return tuple({lease.role: lease for lease in in_order}.values())


def of_work(leases: Iterable[RunningLease]) -> list[RunningLease]:
    """Return the leases under which a command may run, which are all but places and those of elections."""
    return [lease for lease in leases if not (is_place(lease.role) or lease.role.startswith(LEASE_PREFIX))]


def of_elections(leases: Iterable[RunningLease]) -> tuple[RunningLease, ...]:
    """Return the latest lease of each seat that was elected with one."""
    return latest(lease for lease in leases if lease.role.startswith(LEASE_PREFIX))


def longest_s(leases: Iterable[RunningLease]) -> int:
    """Return the seconds until all these leases have expired."""
    return ceil(max((lease.left_ms for lease in leases), default=0) / 1000)


def fitting(leases: Iterable[RunningLease], message_bytes: int) -> tuple[RunningLease, ...]:
    """Return the leases to send in a message of this size.

    Leases that do not fit are merged into one lease that delays all roles. The longest leases are listed
    individually, to keep that delay short.
    """
    named: list[RunningLease] = []
    room, rest_ms = message_bytes - _RESERVED_BYTES, 0
    for lease in sorted(leases, key=lambda lease: (is_place(lease.role), -lease.left_ms)):
        size = _size(lease)
        if lease.role != VOTER_LIST and size <= room and len(named) < _MAX_LEASES:
            named.append(lease)
            room -= size
        elif not is_place(lease.role):
            rest_ms = max(rest_ms, lease.left_ms)
    return (*named, RunningLease(VOTER_LIST, _ANY_NODE, 0, rest_ms)) if rest_ms else tuple(named)


def may_be_truncated(leases: Collection[RunningLease], message_bytes: int) -> bool:
    """Return whether `fitting` may have omitted places, due to this message size or the entry limit."""
    room = message_bytes - _RESERVED_BYTES - sum(_size(lease) for lease in leases if lease.role != VOTER_LIST)
    return len(leases) >= _MAX_LEASES or 0 <= room < _LEASE_BYTES + MAX_ROLE_BYTES + MAX_NODE_BYTES


def _size(lease: RunningLease) -> int:
    return _LEASE_BYTES + len(lease.role.encode()) + len(lease.node.encode())
