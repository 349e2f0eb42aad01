"""Builds the lists of active leases that a membership change passes to the new voters.

A list *covers* a lease if it has that lease for at least as long, or a lease of the same role in a later
term, or a lease of VOTER_LIST for at least as long. A later term is enough, because a run asks for its first
lease only after all earlier commands have ended (`roles/run/handover.py`).

The lease of VOTER_LIST is the *shared lease*. It delays the failovers of all roles, so it stands only for
leases that do not fit into a message. A voter has one message for its reply, and may have to merge any lease.
The coordinator of a change merges only short leases, and sends the others in several messages, or *pages*.

The result of `fitting` covers all leases that it was made from, and so do all pages together. Places of
waiters (`places.py`) need not be covered, and are included if there is room.
"""

from collections.abc import Collection, Iterable
from math import ceil
from typing import NamedTuple

from polity_cli.core.consensus.messages import MAX_HEARTBEAT_LEASE_S, RunningLease
from polity_cli.core.consensus.places import is_place
from polity_cli.core.consensus.tenure import MAX_NODE_BYTES, MAX_ROLE_BYTES, VOTER_LIST
from polity_cli.core.consensus.uses import LEASE_PREFIX

SHORT_S = MAX_HEARTBEAT_LEASE_S
"""The longest lease that a coordinator merges. `next_page` needs it to include all heartbeat leases."""
_MIN_MESSAGE_BYTES = 650
"""A message of this size fits into a Serf query."""
_MAX_LEASES = 500
"""The decoder refuses arrays of more than 512 short entries."""
_ANY_NODE = "any"
_LEASE_BYTES = 23
"""An upper bound for the size of a lease without its two names."""
_RESERVED_BYTES = 64 + _LEASE_BYTES + len(_ANY_NODE)
"""The space for the other fields of the message, and for the lease of VOTER_LIST."""


class LeasePage(NamedTuple):
    """The leases of one message of a coordinator."""

    sent: tuple[RunningLease, ...] = ()
    is_last: bool = True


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


def shared_s(leases: Iterable[RunningLease]) -> int:
    """Return the seconds until the shared lease of this list has expired."""
    return longest_s(lease for lease in leases if lease.role == VOTER_LIST)


def next_page(
    leases: Iterable[RunningLease], recorded: Collection[RunningLease], message_bytes: int
) -> LeasePage:
    """Return the next message that passes on `leases`, of which earlier pages have `recorded` some.

    Only the last page can have a shared lease, whether that is new or inherited from an earlier change. A
    voter that stores one may cut its heartbeat leases short (`voter/bound.py`), and it may have missed the
    earlier pages. So such a page also covers the first SHORT_S of the commands in those.
    """
    message_bytes = max(message_bytes, _MIN_MESSAGE_BYTES)
    rest = [lease for lease in leases if lease not in recorded]
    long = {lease for lease in rest if _is_long(lease)}
    sent = fitting(rest, message_bytes)
    if not long.issubset(sent):
        return LeasePage(tuple(lease for lease in sent if lease in long), is_last=False)
    if shared_s(sent):
        rest += [lease._replace(left_ms=SHORT_S * 1000) for lease in sorted(of_work(recorded))]
    return LeasePage(fitting(rest, message_bytes))


def _is_long(lease: RunningLease) -> bool:
    """Return whether this lease must keep its name."""
    return lease.left_ms > SHORT_S * 1000 and lease.role != VOTER_LIST and not is_place(lease.role)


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
