"""Holds what the agent's threads know about this node's place on the voter list."""

import sys

from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.system.log import logger

_SWITCH_INTERVAL_S = 0.00005
"""The thread switch interval on a voter.

While one thread is busy, for example copying 10,000 roles to new voters, the others wait this long for the
GIL after each system call. Python's default of 5 ms is as long as a whole election. A non-voter keeps the
default, because such frequent wake-ups would keep an overloaded machine overloaded.
"""
_DEFAULT_SWITCH_INTERVAL_S = sys.getswitchinterval()


class VoterState:
    """Whether this node was a voter when the agent last looked, and the voter list in its ledger then.

    The node counts as a voter until the agent knows better.
    """

    def __init__(self) -> None:
        self.is_voter = True
        self.voter_list: VoterList | None = None

    def set_is_voter(self, votes: bool) -> None:
        if votes != self.is_voter:
            why = (
                "it is on the voter list, or has the voter tag"
                if votes
                else "it is not on the voter list, and has no voter tag"
            )
            logger.debug("voter list: this node %s, because %s", "votes" if votes else "does not vote", why)
        self.is_voter = votes
        sys.setswitchinterval(_SWITCH_INTERVAL_S if votes else _DEFAULT_SWITCH_INTERVAL_S)

    def listed_voters(self) -> set[str] | None:
        """Return the nodes on the voter list, or None if this node does not know them."""
        voter_list = self.voter_list
        return None if voter_list is None else {entry.node for entry in voter_list.voters}
