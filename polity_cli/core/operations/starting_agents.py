"""Lets the first election wait for agents that were started just before it, on this node or on others."""

from polity_cli.core.client.session import Session
from polity_cli.core.transport.port import ANSWER_S, GOSSIP_TICK_S
from polity_cli.serf.member_status import MemberStatus
from polity_cli.system.clock import Deadline
from polity_cli.system.waits import waiting_for

RETRY_S = 2 * GOSSIP_TICK_S
"""The retry delay after too few voters have replied. It lets gossip announce a newly started voter."""
MIN_VOTERS = 3
"""polity never bootstraps a smaller cluster by itself."""


class StartingAgents:
    """Decides whether a failed election is worth repeating. Create one just before each attempt."""

    def __init__(self, session: Session) -> None:
        self._session = session
        self._voters = _live_voters(session) if session.records.stored() is None else None

    def await_change(self, deadline: Deadline) -> bool:
        """If the attempt began without a cluster, wait for more voters. Returns whether to try again."""
        return self._voters is not None and _await_change(self._session, self._voters, deadline)


def _await_change(session: Session, voters: set[str], deadline: Deadline) -> bool:
    """Return True once another attempt may succeed. This only reads, so it starts no Serf handlers."""
    alive = [node for node in session.last_members if node.status == MemberStatus.ALIVE]
    needed = max([MIN_VOTERS, *(node.expects for node in alive)])
    if len(alive) < needed or len(alive) == len(voters):
        return False
    if len(voters) >= needed:
        # Another node may have tried to bootstrap with a voter whose tag is still on its way here.
        deadline = deadline.within(ANSWER_S)
    with waiting_for(agents_so_far(len(voters), needed)):
        while deadline.left_s() > GOSSIP_TICK_S and not session.stop.wait(GOSSIP_TICK_S):
            if session.records.stored() is not None or _live_voters(session) != voters:
                return True
    return False


def agents_so_far(count: int, needed: int) -> str:
    """Describe the wait for the voters of a new cluster, for `waiting_for`."""
    if count >= needed:
        return "the other nodes' agents"
    return f"agents: {count} of {needed} (`polity agent --vote`)"


def _live_voters(session: Session) -> set[str]:
    return {node.name for node in session.members() if node.is_live_voter}
