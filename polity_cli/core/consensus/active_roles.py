"""Defines the short lists of registers, which omit the vacant roles. A cluster may have very many of those.

A role is *idle* on a voter if that voter has accepted a vacancy, and either knows it to be chosen or has
never seen a holder. A vacancy that is only proposed is not enough, because its recall may never be completed.
A role is *active* if it is not idle, or has had a slot and is not forgotten. It is also active while its work
lock is held, or while it has a recorded use other than a lock.

Invariant: if a role is held throughout a request, it is not idle on at least one voter of every quorum. That
voter has accepted the holder, and no later vacancy is chosen. The same is true for a running lease.

A voter that omits a role says nothing about its tenure, and so never counts towards a quorum for that role.
"""

from collections.abc import Container, Iterable, Mapping, Sequence
from enum import StrEnum
from functools import cache
from heapq import nlargest
from typing import NamedTuple

from polity_cli.core.consensus import drain_marks, listing, uses, work_locks
from polity_cli.core.consensus.messages import Register, RegisterList
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.core.consensus.voter_list import VoterList

RECENT_ROLES = 100
"""How many vacant locks are *recent*. As many elected roles are, so that no number of locks displaces one.

The status of most clusters thus has all of their roles, and stays quick in the others.
"""
_INTERNAL_PREFIXES = drain_marks.PREFIX, uses.PREFIX, work_locks.PREFIX


class ListKind(StrEnum):
    """The kinds of list. On the wire, the value comes before a name; no role starts with such a character."""

    ALL = ""
    WITH_LEASED = "\x02"
    """The active roles, and those with a running lease."""
    WITH_RECENT = "\x03"
    """The active roles, and the recent ones."""
    IN_RANGE = "\x04"
    """The roles that sort before the name, and start with all but its last character."""


class ListRequest(NamedTuple):
    """What a `ListRegisters` asks for. Except in a range, `name` is the one after which to continue."""

    kind: ListKind
    name: str

    @property
    def text(self) -> str:
        """The request as the `after` of the message."""
        return self.kind + self.name

    @staticmethod
    def of(text: str) -> ListRequest:
        kind = ListKind(text[:1]) if text[:1] in tuple(ListKind) else ListKind.ALL
        return ListRequest(kind, text.removeprefix(kind))


class ActivePage(NamedTuple):
    """Some roles of a short list. A tenure is None if the role is unsettled.

    `idle` has the roles that are vacant without a doubt and have no slot, each with its newest register.
    """

    tenures: dict[str, Tenure | None]
    idle: dict[str, Register]


def is_internal(name: str) -> bool:
    """Return whether a register is a drain mark, a use record or a work lock."""
    return name.startswith(_INTERNAL_PREFIXES)


def possible_roles(name: str) -> tuple[str, ...]:
    """Return the roles to which a register may belong: itself, and `web` for the seat `web#2`."""
    role, _, number = name.rpartition("#")
    return (name, role) if role and number.isdecimal() else (name,)


def cut_of(answers: Iterable[RegisterList]) -> str | None:
    """Return the last name up to which all replies are complete, or None if none of them is truncated."""
    ends = (answer.registers[-1][0] if answer.registers else "" for answer in answers if answer.more)
    return min(ends, default=None)


def read(answers: Sequence[RegisterList], voter_list: VoterList, after: str, cut: str | None) -> ActivePage:
    """Merge a quorum's replies about the roles after `after`, up to and including `cut`."""
    lists = {answer.voter: dict(answer.registers) for answer in answers}
    is_quorum = cache(voter_list.is_quorum)  # most roles have the same voters
    page = ActivePage({}, {})
    for role in set().union(*lists.values()):
        if role <= after or (cut is not None and role > cut):
            continue
        registers = {voter: known[role] for voter, known in lists.items() if role in known}
        if is_quorum(tuple(registers)):
            page.tenures[role] = listing.current(registers, voter_list)
        elif is_quorum(tuple(answer.voter for answer in answers if _omits(answer, role, registers))):
            continue  # the result would lack the role too if only those voters had replied
        else:
            page.tenures[role] = None
        if not is_internal(role) and all(map(_is_idle, registers.values())):
            page.idle[role] = max(registers.values(), key=lambda register: register.accepted)
    return page


def _omits(answer: RegisterList, role: str, listing_voters: Container[bytes]) -> bool:
    cut = cut_of([answer])
    return answer.voter not in listing_voters and (cut is None or role < cut)


def without_old_roles(page: ActivePage) -> Mapping[str, Tenure | None]:
    """Return the tenures of the active roles and of the recent ones.

    A voter that was away has other recent roles than the rest, and none of those is worth a query.
    """
    elected = {role for role, register in page.idle.items() if register.tenure.is_leaderless}
    recent: set[str] = set()
    for roles in (elected, page.idle.keys() - elected):
        recent.update(nlargest(RECENT_ROLES, roles, key=lambda role: (_last_use(page.idle[role]), role)))
    stems = {uses.stem_in(name) for name in page.tenures if name.startswith(uses.PREFIX)}

    def is_wanted(name: str) -> bool:
        if name not in page.idle or name in recent or work_locks.lock_of(name) in page.tenures:
            return True
        return any(uses.stem_of(role) in stems for role in possible_roles(name))

    return {name: tenure for name, tenure in page.tenures.items() if is_wanted(name)}


def _is_idle(register: Register) -> bool:
    tenure = register.tenure
    return tenure.is_vacant and not tenure.slot and register.confirmed.term == tenure.term


def _last_use(register: Register) -> int:
    """Return a number that orders idle roles by age, because a ballot's round is its time."""
    return -1 if register.tenure.is_unused else register.accepted.round
