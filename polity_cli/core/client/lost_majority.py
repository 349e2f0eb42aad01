"""Points to the recovery procedure when retrying is unlikely to restore the quorum."""

from collections.abc import Collection

from polity_cli.core.client.former_ledgers import restore_name_advice
from polity_cli.core.client.session import Session
from polity_cli.core.client.sightings import STILL_HEARD, is_quorum_heard
from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.core.transport.port import Node
from polity_cli.core.voter.replaceable import ReplaceableVoters
from polity_cli.serf.member_status import MemberStatus

MANUAL_RESCUE = "see `polity voters rescue --help`"


def replaceable_in(members: Collection[Node], remembered: Collection[str]) -> set[str]:
    """Return the replaceable nodes. A node's current tags take precedence over what is `remembered`."""
    permanent = {node.name for node in members if node.votes and not node.auto}
    return (set(remembered) - permanent) | {node.name for node in members if node.auto}


def rescue_advice(session: Session, voter_list: VoterList) -> str:
    """Return what to do if most of these voters are permanently lost. This asks no other node."""
    if advice := restore_name_advice(session, [entry.node for entry in voter_list.voters]):
        return advice
    state_dir = session.connections.settings.state_dir
    remembered = ReplaceableVoters(state_dir, session.namespace, session.node).read()
    replaceable = replaceable_in(session.last_members, remembered)
    if any(entry.node not in replaceable for entry in voter_list.voters):
        return MANUAL_RESCUE
    return (
        "run `polity voters rescue --i-know-that-decisions-may-be-lost` on any one node (never during a "
        "partition, where it would cause a split brain)"
    )


def lost_majority_advice(session: Session) -> str | None:
    """Return what to do if too many voters have left, lost their ledgers or been terminated.

    A permanent voter that has only failed does not count, because it is probably partitioned or rebooting.
    This can take half a second.
    """
    voter_list = session.records.current
    if voter_list is None:
        return None
    members = {node.name: node for node in session.last_members}
    # A new node never hears of the members that were gone before it joined.
    has_new_peers = any(node.auto and node.name != session.node for node in members.values())
    lost = {}
    for entry in voter_list.voters:
        member = members.get(entry.node)
        if entry.node in session.voters.voter_ids:
            if session.voters.voter_ids[entry.node] != entry.voter:
                lost[entry] = "has lost its ledger"
        elif member is None:
            if has_new_peers:
                lost[entry] = "is unknown to Serf"
        elif member.status == MemberStatus.LEFT:
            lost[entry] = "has left Serf"
        elif member.status == MemberStatus.FAILED and member.auto:
            lost[entry] = "is down or partitioned"
    if voter_list.is_quorum({entry.voter for entry in voter_list.voters if entry not in lost}):
        return None
    if is_quorum_heard(session, voter_list, session.voters.voter_ids):
        return STILL_HEARD
    causes = ", ".join(f"{entry.node} {cause}" for entry, cause in lost.items())
    next_step = "Run `polity status` to see what to do"
    # A renamed node is advised to restore its name instead, which is also safe during a partition.
    is_renamed = restore_name_advice(session, [entry.node for entry in voter_list.voters])
    if is_renamed or session.options.advises_rescue:
        next_step = f"If they are gone for good, {rescue_advice(session, voter_list)}"
    return (
        f"too many voters are gone ({causes}), so retrying will not help unless they return with their "
        f"ledgers (records of votes). {next_step}"
    )
