"""Merges the voters' lists, and computes the horizon that covers the forgotten roles."""

from collections import defaultdict
from collections.abc import Mapping
from functools import cache
from typing import NamedTuple

from polity_cli.core.consensus import horizon, tally
from polity_cli.core.consensus.ballot import ZERO, Ballot
from polity_cli.core.consensus.messages import BallotList, RoleBallots, RoleList
from polity_cli.core.consensus.voter_list import VoterList


class ListedRole(NamedTuple):
    """A role of which at least one voter has a trace.

    `promised` is the highest round that any voter has promised. `settled` is the ballot at which the role is
    settled, or None. `forgotten` is the newest term if all voters that list the role show it as forgotten,
    otherwise 0. `is_stray` means that only new voters list the role, which matters only if there is a
    horizon.
    """

    role: str
    promised: int = 0
    settled: Ballot | None = None
    forgotten: int = 0
    is_stray: bool = False


class Page(NamedTuple):
    """One or more merged pages of the voters' lists.

    The next page starts after the name `cut`; None marks the last page. `promised` is the lowest promise for
    the voter list among these voters.
    """

    roles: tuple[ListedRole, ...]
    cut: str | None = None
    promised: Ballot = ZERO


EMPTY = Page(())


def joined(pages: Page, page: Page) -> Page:
    """Append a page to the pages so far."""
    promised = min(pages.promised, page.promised) if pages != EMPTY else page.promised
    return Page((*pages.roles, *page.roles), page.cut, promised)


def wanted(pages: Page, known: Ballot) -> Ballot:
    """The horizon that covers all forgotten roles, or the `known` horizon if no role is forgotten."""
    gone = [entry for entry in pages.roles if entry.forgotten]
    if not gone:
        return known
    number = 1 + max(entry.promised for entry in gone)
    term = 2 + max(entry.forgotten for entry in gone)
    return horizon.merged(known, horizon.at(number, term))


def raised(pages: Page, known: Ballot) -> Ballot:
    """The wanted horizon, if all listing voters have promised more than that for the voter list.

    Otherwise the `known` horizon: the forgotten roles are carried over, and wait for another change. See
    `horizon.py`.
    """
    new = wanted(pages, known)
    return new if new < pages.promised else known


def to_carry(pages: Page, above: Ballot, least: int) -> tuple[tuple[int, str], ...]:
    """The roles that must be decided once more, above the horizon `above`, as pairs of round and role.

    The round is the highest that was promised for the role, and at least `least`. A role whose round is far
    ahead comes last, because the roles of a batch share a ballot.
    """
    waiting = []
    for entry in pages.roles:
        is_settled = entry.settled is not None and entry.settled > above and not entry.forgotten
        is_covered = 0 < entry.forgotten < horizon.term_of(above) and entry.promised < above.round
        if not is_settled and not is_covered and not (entry.is_stray and above == ZERO):
            waiting.append((max(entry.promised, least), entry.role))
    return tuple(sorted(waiting))


def read(answers: Mapping[bytes, RoleList | BallotList], voter_list: VoterList) -> Page | None:
    """Merge these replies into a page; None while too few voters have replied.

    Voters of earlier versions can only send lists without ballots. Of such lists, only the old voters'
    matter.
    """
    ballots = {voter: answer for voter, answer in answers.items() if isinstance(answer, BallotList)}
    if ballots:
        return _with_ballots(ballots, voter_list) if voter_list.is_quorum(ballots) else None
    old = voter_list.current
    if old.count(answers) < old.q:
        return None
    lists = [reply for voter, reply in answers.items() if isinstance(reply, RoleList) and old.node_of(voter)]
    names, cut = tally.listed(lists)
    return Page(tuple(ListedRole(role) for role in sorted(names, key=str.encode) if role), cut)


def _with_ballots(answers: Mapping[bytes, BallotList], voter_list: VoterList) -> Page:
    """Merge the lists up to the end of the shortest list. The remaining roles are requested again."""
    ends = [answer.roles[-1].role for answer in answers.values() if answer.more and answer.roles]
    cut = min(ends, key=str.encode, default=None)
    old = {voter for voter in answers if voter_list.current.node_of(voter) is not None}
    entries: dict[str, dict[bytes, RoleBallots]] = defaultdict(dict)
    for voter, answer in answers.items():
        for entry in answer.roles:
            entries[entry.role][voter] = entry
    is_quorum = cache(voter_list.is_quorum)  # most roles have the same voters
    found = []
    for role in sorted(entries, key=str.encode):
        if cut is not None and role.encode() > cut.encode():
            break
        known = entries[role]
        terms = [entry.forgotten for entry in known.values()]
        promised = max(entry.promised for entry in known.values())
        first = next(iter(known.values()))
        is_settled = (
            first.promised == first.accepted
            and not first.accepted.is_fast
            and all(entry == first for entry in known.values())
            and is_quorum(frozenset(known))
        )
        forgotten = max(terms) if all(terms) else 0
        settled = promised if is_settled else None
        found.append(ListedRole(role, promised.round, settled, forgotten, old.isdisjoint(known)))
    return Page(tuple(found), cut, min(answer.promised for answer in answers.values()))
