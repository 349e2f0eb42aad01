"""Electorates in words: what `polity found`, `elect` and `voters` print."""

from polity_cli.cli.terminal import printable
from polity_cli.consensus.electorate import Electorate, Roll
from polity_cli.membership.voters import VoterList, VoterStatus


def counted(count: int, noun: str) -> str:
    """A number and its noun, in the singular or the plural."""
    return f"{count} {noun}{'' if count == 1 else 's'}"


def size_of(roll: Roll) -> str:
    """How many voters a roll has, how many votes decide, and how many voters may fail."""
    may_fail = roll.n - roll.q or "none"
    return f"{counted(roll.n, 'voter')}, quorum {roll.q} ({roll.rule}), {may_fail} may fail"


def founded(electorate: Electorate, *, is_new: bool = True) -> str:
    """The sentence that announces a founded polity, with its voters and its quorum."""
    roll = electorate.current
    names = ", ".join(e.node for e in electorate.voters)
    return (
        f"polity {electorate.polity.hex()} {'is founded' if is_new else 'was founded before'}: "
        f"{counted(roll.n, 'voter')} ({names}), quorum {roll.q} ({roll.rule}); "
        f"{roll.n - roll.q or 'none'} may fail"
    )


def voter_table(voter_list: VoterList) -> str:
    """A table of the voters. The quorum stands above it, and below it how many voters may still fail."""
    electorate = voter_list.electorate
    head = (
        f"{counted(electorate.current.n, 'voter')}, quorum {voter_list.quorum} ({electorate.current.rule}), "
        f"electorate {electorate.epoch} of polity {electorate.polity.hex()}"
    )
    if electorate.is_joint:
        head += f"\nCHANGING to {size_of(electorate.goal)}; until then both electorates decide together"
    width = max(len(printable(row.node)) for row in voter_list.voters)
    state_width = max(len(_state(row)) for row in voter_list.voters)
    rows = [
        f"  {printable(row.node):{width}}  {row.status:8}  {_state(row):{state_width}}  "
        f"{row.voter}{'' if row.enrolled else '  not enrolled: its votes do not count'}"
        f"{'  joins' if row.joins else ''}{'  leaves' if row.leaves else ''}"
        for row in voter_list.voters
    ]
    answering = sum(row.enrolled and row.answers for row in voter_list.voters)
    spare = voter_list.spare
    if spare > 0:
        state = f"{answering} answer; {spare} of them may still fail"
    elif spare == 0:
        state = f"{answering} answer; none of them may fail"
    elif electorate.is_joint:
        state = f"NO QUORUM: {answering} answer; both the old and the new electorate need a quorum"
    else:
        state = f"NO QUORUM: {answering} answer, {voter_list.quorum} are needed"
    return "\n".join([head, *rows, state])


def _state(row: VoterStatus) -> str:
    if row.set_back:
        return "ROLLED BACK"
    return "answers" if row.answers else "silent"
