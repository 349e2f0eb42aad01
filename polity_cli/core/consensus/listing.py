"""Determines the holder of each role from a quorum's replies to one `ListRegisters` request.

A voter that does not list a role either never saw the role, or has deleted it below its horizon
(`horizon.py`). In the second case another voter, which was down, may still list a holder that was recalled
long ago. So a voter counts for a role that it does not list only if it has no horizon.
"""

from collections.abc import Collection, Mapping, Sequence
from functools import cache
from typing import NamedTuple

from polity_cli.core.consensus import tally
from polity_cli.core.consensus.messages import Register, RegisterList
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.core.consensus.voter_list import VoterList

_UNKNOWN = Register()


class Listing(NamedTuple):
    """The roles up to the name `cut`, or to the end. Each `unsettled` role needs a query of its own."""

    tenures: dict[str, Tenure]
    unsettled: list[str]
    cut: str | None


def read(
    answers: Sequence[RegisterList],
    voter_list: VoterList,
    without_horizon: Collection[bytes] = (),
    *,
    most_unsettled: int | None = None,
) -> Listing | None:
    """Merge a quorum's replies.

    Returns None if too many roles are unsettled, or if a register is too large for a reply.
    """
    if any(answer.more and not answer.registers for answer in answers):
        return None
    # A truncated reply says nothing about the roles after its last entry.
    cut = min((answer.registers[-1][0] for answer in answers if answer.more), key=str.encode, default=None)
    lists = {answer.voter: dict(answer.registers) for answer in answers}
    listing = Listing({}, [], cut)
    # A horizon can only exist after a membership change.
    blank = {voter: _UNKNOWN for voter in lists if voter_list.epoch == 1 or voter in without_horizon}
    is_quorum = cache(voter_list.is_quorum)  # most roles have the same voters
    for role in sorted(set().union(*lists.values()), key=str.encode):
        if cut is not None and role.encode() > cut.encode():
            break
        registers = blank | {voter: known[role] for voter, known in lists.items() if role in known}
        tenure = current(registers, voter_list) if is_quorum(tuple(registers)) else None
        if tenure is None:
            if len(listing.unsettled) == most_unsettled:
                return None
            listing.unsettled.append(role)
        else:
            listing.tenures[role] = tenure
    return listing


def current(registers: Mapping[bytes, Register], voter_list: VoterList) -> Tenure | None:
    """Return a role's tenure at some instant after the request, or None.

    `registers` must come from a quorum.
    """
    tenure = tally.unanimous([*registers.values()]) or _still_confirmed(registers, voter_list)
    if tenure is not None:
        return tenure
    chosen = tally.settled(registers, voter_list)
    return chosen and chosen.tenure


def _still_confirmed(registers: Mapping[bytes, Register], voter_list: VoterList) -> Tenure | None:
    """Return the newest confirmed tenure, if a quorum has accepted no other tenure at a higher ballot.

    If a later tenure had been chosen, a voter of this quorum would show that tenure or a still later one,
    because no tenure ever returns. Unlike `tally.settled`, this test also works after a membership
    change, when the old voters have accepted every tenure once more and a new voter knows of no confirmed
    tenure.
    """
    newest = tally.confirmed(registers.values())
    if newest is None:
        return None
    ballot, tenure = newest
    agreeing = {v for v, r in registers.items() if r.accepted <= ballot or r.tenure == tenure}
    return tenure if len(agreeing) == len(registers) or voter_list.is_quorum(agreeing) else None
