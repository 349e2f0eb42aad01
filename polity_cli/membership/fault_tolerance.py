"""Gives advice for a cluster that cannot tolerate the failure of any voter."""

from polity_cli.consensus.electorate import Electorate, VoterSet


def advice(electorate: Electorate) -> str:
    """What to do if no voter of this electorate may fail; empty if one may."""
    roll = electorate.current
    if roll.may_fail:
        return ""
    return (
        "No voter may fail: while any one is down, the cluster has no quorum. To tolerate a failure, "
        f"{way_to_spare(roll)}."
    )


def way_to_spare(roll: VoterSet) -> str:
    """What to do so that one of these voters may fail."""
    if roll.n < 3:
        return "run 3 voters or more"
    return f"run `polity voters rule --min-votes {roll.n // 2 + 1}`, or add voters"
