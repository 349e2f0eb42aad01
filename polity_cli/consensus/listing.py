"""Who holds which role, from the lists of registers with which a quorum has answered one question."""

from __future__ import annotations

from polity_cli.consensus import tally
from polity_cli.consensus.messages import Register
from polity_cli.record import Record

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from polity_cli.consensus.electorate import Electorate
    from polity_cli.consensus.messages import RegisterList
    from polity_cli.consensus.tenure import Tenure

_UNKNOWN = Register()


class Listing(Record):
    """The roles up to the name `cut`, or to the end. Each `unsettled` one needs a query of its own."""

    tenures: dict[str, Tenure]
    unsettled: list[str]
    cut: str | None


def read(answers: Sequence[RegisterList], electorate: Electorate) -> Listing | None:
    """Merge the answers of a quorum; None if a register does not fit into an answer by Serf."""
    if any(answer.more and not answer.registers for answer in answers):
        return None
    # Beyond its last role, an incomplete answer says nothing.
    cut = min((answer.registers[-1][0] for answer in answers if answer.more), key=str.encode, default=None)
    lists = {answer.voter: dict(answer.registers) for answer in answers}
    found = Listing({}, [], cut)
    for role in sorted(set().union(*lists.values()), key=str.encode):
        if cut is not None and role.encode() > cut.encode():
            break
        tenure = current({voter: known.get(role, _UNKNOWN) for voter, known in lists.items()}, electorate)
        if tenure is None:
            found.unsettled.append(role)
        else:
            found.tenures[role] = tenure
    return found


def current(registers: Mapping[bytes, Register], electorate: Electorate) -> Tenure | None:
    """The tenure of a role at some instant after a quorum was asked for these; None if that is not known."""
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
    newest = max(registers.values(), key=lambda it: it.confirmed_ballot)
    ballot, tenure = newest.confirmed_ballot, newest.confirmed
    agreeing = {voter for voter, it in registers.items() if it.accepted <= ballot or it.tenure == tenure}
    return tenure if len(agreeing) == len(registers) or electorate.is_quorum(agreeing) else None
