"""Checks whether the cluster can lose any one node, which a rolling deployment needs to know."""

from collections.abc import Collection, Mapping

from polity_cli.client.drains import is_drained
from polity_cli.client.session import Session
from polity_cli.consensus.electorate import Electorate
from polity_cli.membership.policy import failures_tolerated
from polity_cli.membership.voters import VoterList
from polity_cli.system.clock import Deadline

_CHANGING = "the voter list is changing"


def why_not_ready(electorate: Electorate, responding: Mapping[str, bytes], leaving: Collection[str]) -> str:
    """Return why the loss of one node could end the quorum, or "". Leaving voters count as lost already."""
    if electorate.is_joint:
        return _CHANGING
    voters = electorate.current
    staying = {node: voter for node, voter in responding.items() if node not in leaving}
    if failures_tolerated(voters, staying) > 0:
        return ""
    text = f"{voters.q} of {voters.n} voters are needed"
    missing = sorted(entry.node for entry in voters.voters if staying.get(entry.node) != entry.voter)
    return "; ".join(
        [text, *(f"{node} {'is leaving' if node in leaving else 'cannot vote'}" for node in missing)]
    )


def check_readiness(session: Session, voter_list: VoterList, deadline: Deadline) -> str:
    """Like `why_not_ready`, for the voters in `voter_list`. Raises PolityError."""
    responding = {node: voter for node, voter in voter_list.present if node not in voter_list.disk_faults}
    leaving = {node.name for node in session.members() if node.is_leaving}
    if reason := why_not_ready(voter_list.electorate, responding, leaving):
        return reason
    # Any read makes a quorum store this list. Until then, it could be lost together with one voter.
    is_drained(session, session.node, deadline, role="the voter list")
    return "" if session.electorate().epoch == voter_list.electorate.epoch else _CHANGING
