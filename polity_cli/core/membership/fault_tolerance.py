"""Gives advice for a cluster that cannot tolerate the failure of any voter."""

from polity_cli.core.consensus.voter_list import VoterList, VoterSet


def advice(voter_list: VoterList) -> str:
    """Return advice if the cluster cannot tolerate a voter failure, or else an empty string."""
    voter_set = voter_list.current
    if voter_set.may_fail:
        return ""
    return (
        "No voter may fail: while any one is down, the cluster has no quorum. To tolerate a failure, "
        f"{fault_tolerance_hint(voter_set)}."
    )


def fault_tolerance_hint(voter_set: VoterSet) -> str:
    """Return advice on how to make these voters tolerate a failure."""
    if voter_set.n < 3:
        return "run 3 voters or more"
    return f"run `polity voters rule --min-votes {voter_set.n // 2 + 1}`, or add voters"
