"""Formats the voter list (`Electorate`) for the output of `polity found`, `elect` and `voters`."""

from polity_cli.consensus.electorate import Electorate, VoterSet


def counted(count: int, noun: str) -> str:
    """Return a number with its noun, in the singular or the plural."""
    return f"{count} {noun}{'' if count == 1 else 's'}"


def size_of(roll: VoterSet, answering: int | None = None) -> str:
    """Describe a set of voters: how many there are, the quorum, and how many may fail.

    `answering` is the number of voters that currently answer and can write. It defaults to all of them.
    """
    if answering is not None and answering < roll.n:
        spare = answering - roll.q
        outlook = "there is no quorum" if spare < 0 else f"{spare or 'none'} may fail"
        return f"{counted(roll.n, 'voter')}, quorum {roll.q} ({roll.rule}); {answering} answer, so {outlook}"
    may_fail = roll.n - roll.q or "none"
    return f"{counted(roll.n, 'voter')}, quorum {roll.q} ({roll.rule}), {may_fail} may fail"


def founded(electorate: Electorate, *, is_new: bool = True) -> str:
    """Return the sentence that announces a bootstrapped cluster, with its voters and its quorum."""
    roll = electorate.current
    names = ", ".join(e.node for e in electorate.voters)
    return (
        f"cluster {electorate.polity.hex()} {'is' if is_new else 'was already'} bootstrapped: "
        f"{counted(roll.n, 'voter')} ({names}), quorum {roll.q} ({roll.rule}); "
        f"{roll.n - roll.q or 'none'} may fail"
    )
