"""Recovers the current tenure from a quorum of promises.

Let q or more voters have promised B, and let k be the highest ballot at which one of them accepted a tenure:

- k is classic: its proposer sent one value, which it had recovered from a quorum itself. That value is
  current.
- k is fast: the votes may be split among candidates. A tenure can have been chosen at k only if its votes
  among these voters, plus one for every other voter, reach the fast quorum f. As 2f + q > 2n, that holds for
  at most one tenure, which is then current. If it holds for none, the vacancy on which all of them stood is
  current.

Two shortcuts look right and can elect two nodes if n >= 4: to take any of the votes, and to assume that the
other voters did not vote.
"""

from collections.abc import Mapping

from polity_cli.consensus.electorate import Roll
from polity_cli.consensus.messages import Register, State
from polity_cli.consensus.tenure import Tenure


def recover(promises: Mapping[bytes, State | Register], roll: Roll) -> Tenure:
    """The current tenure, from the states of voters that have promised the same ballot.

    The ballot must be above all that they accepted. `promises` maps voter ids to states. In a joint epoch,
    pass the old roll and its voters.
    """
    highest = max(state.accepted for state in promises.values())
    accepted = [state.tenure for state in promises.values() if state.accepted == highest]
    if not highest.is_fast:
        return accepted[0]
    unseen = roll.n - len(promises)
    for tenure in sorted(set(accepted), key=lambda t: t.claim):
        if accepted.count(tenure) + unseen >= roll.f:
            return tenure
    return accepted[0].vacancy_before()
