"""Formats the voter list for the output of `polity found`, `elect` and `voters`."""

from polity_cli.core.consensus.voter_list import VoterList, VoterSet


def counted(count: int, noun: str) -> str:
    """Return a number with its noun, in the singular or the plural."""
    return f"{count} {noun}{'' if count == 1 else 's'}"


def describe_voter_set(voter_set: VoterSet, answering: int | None = None) -> str:
    """Describe a set of voters: how many there are, the quorum, and how many may fail.

    `answering` is the number of voters that currently answer and can write. It defaults to all of them.
    """
    if answering is not None and answering < voter_set.n:
        quorum_margin = answering - voter_set.q
        outlook = "there is no quorum" if quorum_margin < 0 else f"{quorum_margin or 'none'} may fail"
        return (
            f"{counted(voter_set.n, 'voter')}, quorum {voter_set.q} ({voter_set.rule}); "
            f"{answering} answer, so {outlook}"
        )
    may_fail = voter_set.n - voter_set.q or "none"
    return f"{counted(voter_set.n, 'voter')}, quorum {voter_set.q} ({voter_set.rule}), {may_fail} may fail"


def bootstrapped(voter_list: VoterList, *, is_new: bool = True) -> str:
    """Return the sentence that announces a bootstrapped cluster, with its voters and its quorum."""
    voter_set = voter_list.current
    names = ", ".join(e.node for e in voter_list.voters)
    return (
        f"cluster {voter_list.polity.hex()} {'is' if is_new else 'was already'} bootstrapped: "
        f"{counted(voter_set.n, 'voter')} ({names}), quorum {voter_set.q} ({voter_set.rule}); "
        f"{voter_set.n - voter_set.q or 'none'} may fail"
    )
