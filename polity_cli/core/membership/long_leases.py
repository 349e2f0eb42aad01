"""Refuses a change of the voters that would merge long leases only because it is made without an agent."""

from polity_cli.core.client.session import Session
from polity_cli.core.consensus.lease_list import SHORT_S, shared_s
from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.errors import NoQuorum, Unfit
from polity_cli.system.clock import Deadline


def check_can_pass_on_leases(session: Session, voter_list: VoterList, deadline: Deadline) -> None:
    """Raise Unfit if a node with an agent should make the change instead.

    Without an agent, the voters' lists of leases arrive through Serf, and so have a shared lease for those
    that do not fit (`consensus/lease_list.py`). The change would store it, and nothing can shorten it. If too
    few voters run an agent, no other node could do better.
    """
    if session.has_agent:
        return
    direct = session.agent_nodes().intersection(entry.node for entry in voter_list.current.voters)
    if len(direct) < voter_list.current.q:
        return
    try:
        lists = session.leases.running(deadline.within(deadline.left_s() / 4))
    except NoQuorum:
        return  # the change reports that itself, or waits for a quorum
    wait_s = max(map(shared_s, lists))
    if wait_s > SHORT_S:
        raise Unfit(
            f"nothing was changed, because every failover would have to wait for up to {wait_s} s: the "
            "running leases do not fit into a Serf message, and no `polity agent` answers on this node",
            hint=f"repeat the command on {min(direct)}, or on another node with `polity agent`",
        )
