"""Checks whether the cluster can lose any one node, which a rolling deployment needs to know."""

from collections.abc import Collection, Mapping

from polity_cli.core.client.session import Session
from polity_cli.core.client.sightings import unreachable_voters
from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.core.membership.policy import failures_tolerated
from polity_cli.core.membership.voters import VoterListStatus
from polity_cli.core.operations.drains import list_drained
from polity_cli.system.clock import Deadline

_CHANGING = "the voter list is changing"


def why_not_ready(
    voter_list: VoterList,
    responding: Mapping[str, bytes],
    leaving: Collection[str],
    drained: Collection[str] = (),
) -> str:
    """Return why the loss of one node could end the quorum, or "".

    Voters that are leaving or drained count as lost already, because they may stop at any moment.
    """
    if voter_list.is_joint:
        return _CHANGING
    voters = voter_list.current
    stopping = dict.fromkeys(drained, "is drained") | dict.fromkeys(leaving, "is leaving")
    staying = {node: voter for node, voter in responding.items() if node not in stopping}
    if failures_tolerated(voters, staying) > 0:
        return ""
    text = f"{voters.q} of {voters.n} voters are needed"
    missing = sorted(entry.node for entry in voters.voters if staying.get(entry.node) != entry.voter)
    return "; ".join([text, *(f"{node} {stopping.get(node, 'cannot vote')}" for node in missing)])


def check_readiness(session: Session, voter_status: VoterListStatus, deadline: Deadline) -> str:
    """Like `why_not_ready`, for the voters in `voter_status`, which must also reach one another.

    Raises PolityError.
    """
    voter_list = voter_status.voter_list
    leaving = {node.name for node in session.members() if node.is_leaving}
    if reason := why_not_ready(voter_list, voter_status.dependable, leaving):
        return reason
    # This read also makes a quorum store the list. Until then, it could be lost together with one voter.
    drained = list_drained(session, deadline)
    if session.voter_list().epoch != voter_list.epoch:
        return _CHANGING
    if reason := why_not_ready(voter_list, voter_status.dependable, leaving, drained):
        return reason
    staying = {entry.node for entry in voter_list.voters}.intersection(voter_status.dependable)
    unreachable = unreachable_voters(session, staying.difference(leaving, drained))
    return "; ".join(f"{node} cannot reach {', '.join(nodes)}" for node, nodes in sorted(unreachable.items()))
