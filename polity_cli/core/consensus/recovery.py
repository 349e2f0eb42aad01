"""Recovers the current tenure from a quorum of promises: the value selection rule of Fast Paxos.

Suppose q or more voters have promised B, and k is the highest ballot at which any of them accepted a tenure:

- k is classic: k's proposer sent one value, which it had itself recovered from a quorum. That value is
  current.
- k is fast: the votes may be split among candidates. A tenure can have been chosen at k only if its votes
  among these voters, plus one vote for every other voter, reach the fast quorum f. Because 2f + q > 2n, at
  most one tenure passes this test, and that tenure is current. If no tenure passes, the vacancy that all the
  candidates wanted to fill is current.

Two shortcuts look right, but can elect two nodes if n >= 4: picking any of the votes, and assuming that the
other voters did not vote.
"""

from collections.abc import Mapping

from polity_cli.core.consensus.messages import Register, State
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.core.consensus.voter_list import VoterSet


def recover(promises: Mapping[bytes, State | Register], voter_set: VoterSet) -> Tenure:
    """Return the current tenure, from the states of voters that have promised the same ballot.

    The promised ballot must be above every ballot that these voters accepted. `promises` maps voter ids to
    states. In a joint epoch, pass the old voter set and its voters.
    """
    highest = max(state.accepted for state in promises.values())
    accepted = [state.tenure for state in promises.values() if state.accepted == highest]
    if not highest.is_fast:
        return accepted[0]
    unseen = voter_set.n - len(promises)
    for tenure in sorted(set(accepted), key=lambda t: t.claim):
        if accepted.count(tenure) + unseen >= voter_set.f:
            return tenure
    return accepted[0].vacancy_before()
