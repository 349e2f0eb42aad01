"""What the voters' lists say of each role, when a change of the electorate begins to carry roles over.

A role is *settled* if all voters that list it have accepted it last at the same classic ballot and promised
no more, and they are quorums of the old and of the new voters. That is all that carrying it over would
achieve, so it stays as it is. So a second attempt goes on where the first one stopped, and a role is seldom
carried over again if it has not changed since the last change of the electorate. That does not hold for a
forgotten role: its old voters have promised more than they list (`horizon.py`), and the new ones may not.
"""

from collections.abc import Mapping
from typing import NamedTuple

from polity_cli.consensus import horizon, tally
from polity_cli.consensus.ballot import ZERO, Ballot
from polity_cli.consensus.electorate import Electorate
from polity_cli.consensus.messages import BallotList, RoleBallots, RoleList


class ListedRole(NamedTuple):
    """A role of which a voter has a trace.

    `promised` is the highest round that a voter has promised, and `settled` the ballot at which the role is
    settled, or None. `forgotten` is the newest term if all voters that list the role say that it was
    forgotten, otherwise 0. `is_stray` says that only new voters list it. That matters only to a horizon.
    """

    role: str
    promised: int = 0
    settled: Ballot | None = None
    forgotten: int = 0
    is_stray: bool = False


class Page(NamedTuple):
    """A page of the voters' lists, or several.

    The next page begins after the name `cut`, or there is none. `promised` is the least that one of
    these voters has promised for the electorate.
    """

    roles: tuple[ListedRole, ...]
    cut: str | None = None
    promised: Ballot = ZERO


EMPTY = Page(())


def joined(pages: Page, page: Page) -> Page:
    """The pages so far with another one."""
    promised = min(pages.promised, page.promised) if pages != EMPTY else page.promised
    return Page((*pages.roles, *page.roles), page.cut, promised)


def wanted(pages: Page, known: Ballot) -> Ballot:
    """The horizon that covers all forgotten roles, or the `known` one if there are none."""
    gone = [it for it in pages.roles if it.forgotten]
    if not gone:
        return known
    number, term = 1 + max(it.promised for it in gone), 2 + max(it.forgotten for it in gone)
    return horizon.merged(known, horizon.at(number, term))


def raised(pages: Page, known: Ballot) -> Ballot:
    """The wanted horizon, if all voters that list have promised more for the electorate (see `horizon.py`).

    Otherwise the forgotten roles are carried over, and wait for another change.
    """
    new = wanted(pages, known)
    return new if new < pages.promised else known


def to_carry(pages: Page, above: Ballot, least: int) -> tuple[tuple[int, str], ...]:
    """The roles that must be decided once more, above this horizon, each behind its highest round.

    That is at least `least`. A role whose rounds are far ahead comes last, because roles that are carried
    over together share a ballot.
    """
    waiting = []
    for it in pages.roles:
        is_settled = it.settled is not None and it.settled > above and not it.forgotten
        is_covered = 0 < it.forgotten < horizon.term_of(above) and it.promised < above.round
        if not is_settled and not is_covered and not (it.is_stray and above == ZERO):
            waiting.append((max(it.promised, least), it.role))
    return tuple(sorted(waiting))


def read(answers: Mapping[bytes, RoleList | BallotList], electorate: Electorate) -> Page | None:
    """The page in these answers; None while too few voters have answered.

    Voters of earlier versions know only lists without ballots. Of those, only the old voters' lists matter.
    """
    ballots = {voter: answer for voter, answer in answers.items() if isinstance(answer, BallotList)}
    if ballots:
        return _with_ballots(ballots, electorate) if electorate.is_quorum(ballots) else None
    old = electorate.current
    if old.count(answers) < old.q:
        return None
    lists = [it for voter, it in answers.items() if isinstance(it, RoleList) and old.node_of(voter)]
    names, cut = tally.listed(lists)
    return Page(tuple(ListedRole(role) for role in sorted(names, key=str.encode) if role), cut)


def _with_ballots(answers: Mapping[bytes, BallotList], electorate: Electorate) -> Page:
    """Merge the lists up to the end of the shortest one. The rest is asked for again."""
    ends = [answer.roles[-1].role for answer in answers.values() if answer.more and answer.roles]
    cut = min(ends, key=str.encode, default=None)
    old = {voter for voter in answers if electorate.current.node_of(voter) is not None}
    entries: dict[str, dict[bytes, RoleBallots]] = {}
    for voter, answer in answers.items():
        for entry in answer.roles:
            entries.setdefault(entry.role, {})[voter] = entry
    quorums: dict[frozenset[bytes], bool] = {}

    def is_quorum(voters: frozenset[bytes]) -> bool:
        if voters not in quorums:
            quorums[voters] = electorate.is_quorum(voters)
        return quorums[voters]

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
