"""Defines a list of registers without the vacant roles, of which a cluster may have thousands.

A role is *idle* on a voter if that voter has accepted a vacancy, and either knows it to be chosen or has
never seen a holder. A vacancy that is only proposed is not enough, because its recall may never be completed.

Invariant: if a role is held throughout a request, it is not idle on at least one voter of every quorum. That
voter has accepted the holder, and no later vacancy is chosen. The same is true for a running lease.

A voter that omits a role says nothing about its tenure, and so never counts towards a quorum for that role.
"""

from collections.abc import Collection, Sequence, Set

from polity_cli.core.consensus import drain_marks, listing, uses, work_locks
from polity_cli.core.consensus.messages import RegisterList
from polity_cli.core.consensus.names import composed
from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.core.consensus.work_locks import is_lock, lock_of

ACTIVE_ONLY = "\x02"
"""Requests this list, as the `after` of a `ListRegisters`.

It is not a valid role name, so it cannot be mistaken for one.
"""
_INTERNAL_PREFIXES = drain_marks.PREFIX, uses.PREFIX, work_locks.PREFIX


def select(names: Sequence[str], idle: Set[str], leased: Collection[str]) -> list[str]:
    """Return the names that a voter lists. Services and jobs matter even while they are vacant."""
    internal = {name for name in names if name.startswith(_INTERNAL_PREFIXES)}
    active = (set(names) - idle) | internal | set(leased)
    if any(is_lock(name) for name in internal):
        active |= {name for name in names if lock_of(name) in internal}
    if stems := {uses.stem_in(name) for name in internal if name.startswith(uses.PREFIX)}:
        recorded = {name for name in names if uses.stem_of(name) in stems}
        seat_prefixes = tuple(f"{composed(role)}#" for role in recorded)
        active |= recorded | {name for name in names if name.startswith(seat_prefixes)}
    return [name for name in names if name in active]


def read(answers: Sequence[RegisterList], voter_list: VoterList) -> listing.Listing:
    """Merge a quorum's replies, none of which is truncated."""
    lists = {answer.voter: dict(answer.registers) for answer in answers}
    result = listing.Listing({}, [], cut=None)
    for role in sorted(set().union(*lists.values())):
        registers = {voter: known[role] for voter, known in lists.items() if role in known}
        tenure = listing.current(registers, voter_list) if voter_list.is_quorum(registers) else None
        if tenure is None:
            result.unsettled.append(role)
        else:
            result.tenures[role] = tenure
    return result
