"""Lets the first election wait for agents that were started just before it, on this node or on others."""

from collections.abc import Callable
from typing import TypeVar

from polity_cli.client.agent_count import agents_so_far
from polity_cli.client.session import Session
from polity_cli.errors import FoundingRefused, NoQuorum
from polity_cli.serf.member_status import MemberStatus
from polity_cli.system.clock import Deadline
from polity_cli.system.waits import waiting_for
from polity_cli.transport.port import ANSWER_S, GOSSIP_TICK_S

T = TypeVar("T")

MIN_VOTERS = 3
"""polity never bootstraps a smaller cluster by itself."""


def retry_while_agents_start(session: Session, operation: Callable[[], T], deadline: Deadline) -> T:
    """Call `operation`. If it finds no cluster and cannot bootstrap one, repeat it when the voters change."""
    while session.records.stored() is None:
        voters = _live_voters(session)
        try:
            return operation()
        except (NoQuorum, FoundingRefused):
            if not _await_change(session, voters, deadline):
                raise
    return operation()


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


def _live_voters(session: Session) -> set[str]:
    return {node.name for node in session.members() if node.is_live_voter}
