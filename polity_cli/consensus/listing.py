"""Who holds which role, from the lists of registers with which a quorum has answered one question.

A voter that does not list a role has never heard of it, or has deleted it below its horizon (`horizon.py`).
In the second case another voter, which was away, may still list a holder that was recalled long ago. So only
voters without a horizon count for roles that they do not list.
"""

from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

from polity_cli.consensus import tally
from polity_cli.consensus.electorate import Electorate
from polity_cli.consensus.messages import Register, RegisterList
from polity_cli.consensus.tenure import Tenure

_UNKNOWN = Register()


class Listing(NamedTuple):
    """The roles up to the name `cut`, or to the end. Each `unsettled` one needs a query of its own."""

    tenures: dict[str, Tenure]
    unsettled: list[str]
    cut: str | None


def read(
    answers: Sequence[RegisterList],
    electorate: Electorate,
    without_horizon: Collection[bytes] = (),
    *,
    most_unsettled: int | None = None,
) -> Listing | None:
    """Merge the answers of a quorum; None if too many roles stay open, or a register fits in no answer."""
    if any(answer.more and not answer.registers for answer in answers):
        return None
    # Beyond its last role, an incomplete answer says nothing.
    cut = min((answer.registers[-1][0] for answer in answers if answer.more), key=str.encode, default=None)
    lists = {answer.voter: dict(answer.registers) for answer in answers}
    found = Listing({}, [], cut)
    # Only a change of the electorate raises a horizon.
    blank = {voter: _UNKNOWN for voter in lists if electorate.epoch == 1 or voter in without_horizon}
    is_quorum: dict[tuple[bytes, ...], bool] = {}
    for role in sorted(set().union(*lists.values()), key=str.encode):
        if cut is not None and role.encode() > cut.encode():
            break
        registers = blank | {voter: known[role] for voter, known in lists.items() if role in known}
        if (voters := tuple(registers)) not in is_quorum:
            is_quorum[voters] = electorate.is_quorum(voters)
        tenure = current(registers, electorate) if is_quorum[voters] else None
        if tenure is None:
            if len(found.unsettled) == most_unsettled:
                return None
            found.unsettled.append(role)
        else:
            found.tenures[role] = tenure
    return found


def current(registers: Mapping[bytes, Register], electorate: Electorate) -> Tenure | None:
    """The tenure of a role at some instant after the question, or None. `registers` must be a quorum's."""
    tenure = tally.unanimous([*registers.values()]) or _still_confirmed(registers, electorate)
    if tenure is not None:
        return tenure
    chosen = tally.settled(registers, electorate)
    return chosen and chosen.tenure


def _still_confirmed(registers: Mapping[bytes, Register], electorate: Electorate) -> Tenure | None:
    """The newest confirmed tenure, if a quorum has accepted no other one above its ballot.

    Had a later tenure been chosen, a voter of this quorum would show it or a still later one, because no
    tenure comes back. Unlike `tally.settled`, this holds after a change of the electorate too, when old
    voters have accepted every tenure once more, and a new voter knows none.
    """
    newest = tally.confirmed(registers.values())
    if newest is None:
        return None
    ballot, tenure = newest
    agreeing = {voter for voter, it in registers.items() if it.accepted <= ballot or it.tenure == tenure}
    return tenure if len(agreeing) == len(registers) or electorate.is_quorum(agreeing) else None
