"""Runs one change to the voter list until it is decided or times out."""

from collections.abc import Callable

from polity_cli.core.client.broadcast import Broadcaster, warning
from polity_cli.core.client.session import Session
from polity_cli.core.consensus import reconfiguration
from polity_cli.core.consensus.reconfiguration_state import (
    Reconfiguration,
    ReconfigurationOutcome,
    ReconfigurationVerdict,
)
from polity_cli.core.consensus.voter_list import VoterList, VoterSet
from polity_cli.core.operations.voter_list import gossip_epoch
from polity_cli.core.wire import voter_list_codec
from polity_cli.system.clock import Deadline, monotonic


def reconfigure(
    session: Session,
    voter_list: VoterList,
    target: VoterSet | None,
    *,
    deadline: Deadline,
    retry: bool,
    check: Callable[[], None] | None = None,
) -> ReconfigurationOutcome:
    """Call `change_voter_list`, and switch the session to the resulting voter list."""
    outcome = change_voter_list(
        session.voters, voter_list, target, node=session.node, deadline=deadline, retry=retry, check=check
    )
    session.records.adopt(outcome.voter_list)
    if outcome.verdict is ReconfigurationVerdict.CHANGED:
        gossip_epoch(session, outcome.voter_list)
    return outcome


def change_voter_list(
    voters: Broadcaster,
    voter_list: VoterList,
    target: VoterSet | None,
    *,
    node: str,
    deadline: Deadline,
    retry: bool = False,
    check: Callable[[], None] | None = None,
) -> ReconfigurationOutcome:
    """Change the voters and the quorum rule to `target`, or complete the change in progress.

    `check` is called repeatedly until the change is proposed, and may raise an error to abandon it.
    """
    voters.start()
    if target is not None:
        voters.recipients.update(entry.node for entry in target.voters)
    first = reconfiguration.start(
        voter_list,
        target,
        node=node,
        alive=voters.alive(voter_list.voters),
        now_s=monotonic(),
        rng=voters.rng,
        codec=voter_list_codec,
        retry=retry,
        message_bytes=voters.network.message_bytes,
    )

    def adjust(change: Reconfiguration) -> Reconfiguration:
        if check is not None and not change.proposal.is_sent and change.voter_list == voter_list:
            check()
        if change.proposal.record is not None:
            voters.recipients.update(entry.node for entry in change.proposal.record.voters)
        change = change._replace(pace=voters.pace())
        # A size of 0 must stay: it means that messages about several roles have gone unanswered.
        return change._replace(message_bytes=voters.network.message_bytes) if change.message_bytes else change

    outcome = voters.drive(
        reconfiguration,
        first,
        deadline,
        cluster_id=voter_list.polity,
        adjust=adjust,
        advice="see `polity voters`",
    ).outcome
    assert outcome is not None
    voters.voter_list = outcome.voter_list
    voters.check_cluster_ids(voter_list.polity, _describe_outcome(outcome))
    return outcome


def _describe_outcome(outcome: ReconfigurationOutcome) -> str:
    """Describe the outcome of the change, for the start of the hint of TwoPolities."""
    if outcome.verdict is ReconfigurationVerdict.CHANGED:
        return (
            "the change was completed in the cluster that received it: voter list version "
            f"{outcome.voter_list.epoch}; "
        )
    return warning(outcome.may_take_effect)
