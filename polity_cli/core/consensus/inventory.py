"""Merges the voters' lists of roles, to find the roles that a membership change must carry over.

A role is *settled* if the voters that list it form quorums of the old and of the new voters, and all of them
last accepted it at the same classic ballot and have promised nothing higher. Carrying the role over would
achieve exactly that, so a settled role is skipped. A second attempt therefore continues where the first
stopped, and a role that is unchanged since the last membership change is seldom carried over again.

In the joint epoch a forgotten role is settled only if all new voters have replied (`horizon.py`).
"""

from collections import defaultdict
from collections.abc import Mapping
from functools import cache
from typing import NamedTuple

from polity_cli.core.consensus import horizon, tally
from polity_cli.core.consensus.messages import BallotList, RoleBallots, RoleList
from polity_cli.core.consensus.voter_list import VoterList

type Waiting = tuple[tuple[int, str], ...]
"""Roles that are not carried over yet, as pairs of the role's highest known round and its name."""


class InventoryPage(NamedTuple):
    """The roles on one page of the voters' lists that are not settled.

    The next page starts after the name `cut`; None marks the last page.
    """

    roles: Waiting
    cut: str | None = None


def read(
    answers: Mapping[bytes, RoleList | BallotList], voter_list: VoterList, is_ahead: bool
) -> InventoryPage | None:
    """Merge these replies into a page. Returns None while too few voters have replied.

    `voter_list` is the joint record; `is_ahead` means that it is not proposed yet.

    If the lists with ballots did not arrive in time, the coordinator asks for the shorter lists without them.
    Of those, only the old voters' matter.
    """
    ballots = {voter: answer for voter, answer in answers.items() if isinstance(answer, BallotList)}
    if ballots:
        return _with_ballots(ballots, voter_list, is_ahead) if voter_list.is_quorum(ballots) else None
    old = voter_list.current
    if old.count(answers) < old.q:
        return None
    lists = [reply for voter, reply in answers.items() if isinstance(reply, RoleList) and old.node_of(voter)]
    names, cut = tally.listed(lists)
    return InventoryPage(tuple((0, role) for role in sorted(names, key=str.encode) if role), cut)


def _with_ballots(
    answers: Mapping[bytes, BallotList], voter_list: VoterList, is_ahead: bool
) -> InventoryPage:
    """Merge the lists up to the end of the shortest list. The remaining roles are requested again."""
    ends = [answer.roles[-1].role for answer in answers.values() if answer.more and answer.roles]
    cut = min(ends, key=str.encode, default=None)
    skips_tombstones = is_ahead or horizon.may_skip_tombstones(voter_list, answers)
    entries: dict[str, dict[bytes, RoleBallots]] = defaultdict(dict)
    for voter, answer in answers.items():
        for entry in answer.roles:
            entries[entry.role][voter] = entry
    is_quorum = cache(voter_list.is_quorum)  # most roles have the same voters
    result = []
    for role in sorted(entries, key=str.encode):
        if cut is not None and role.encode() > cut.encode():
            break
        known = entries[role]
        first = next(iter(known.values()))
        is_settled = (
            first.promised == first.accepted
            and not first.accepted.is_fast
            and (skips_tombstones or not first.forgotten)
            and all(entry == first for entry in known.values())
            and is_quorum(frozenset(known))
        )
        if not is_settled:
            result.append((max(entry.promised.round for entry in known.values()), role))
    return InventoryPage(tuple(result), cut)
