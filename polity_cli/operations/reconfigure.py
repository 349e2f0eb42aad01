"""Runs one change to the voter list until it is decided or times out."""

from collections.abc import Callable

from polity_cli.client.broadcast import Broadcaster, warning
from polity_cli.client.session import Session
from polity_cli.consensus import reconfiguration
from polity_cli.consensus.electorate import Electorate, VoterSet
from polity_cli.consensus.reconfiguration_state import (
    Reconfiguration,
    ReconfigurationOutcome,
    ReconfigurationVerdict,
)
from polity_cli.operations.electorate import gossip_epoch
from polity_cli.system.clock import Deadline, monotonic
from polity_cli.wire import electorate_codec


def reconfigure(
    session: Session,
    electorate: Electorate,
    target: VoterSet | None,
    *,
    deadline: Deadline,
    retry: bool,
    check: Callable[[], None] | None = None,
) -> ReconfigurationOutcome:
    """Call `change_electorate`, and switch the session to the resulting voter list."""
    outcome = change_electorate(
        session.voters, electorate, target, node=session.node, deadline=deadline, retry=retry, check=check
    )
    session.records.adopt(outcome.electorate)
    if outcome.verdict is ReconfigurationVerdict.CHANGED:
        gossip_epoch(session, outcome.electorate)
    return outcome


def change_electorate(
    voters: Broadcaster,
    electorate: Electorate,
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
        electorate,
        target,
        node=node,
        alive=voters.alive(electorate.voters),
        now_s=monotonic(),
        rng=voters.rng,
        codec=electorate_codec,
        retry=retry,
        message_bytes=voters.network.message_bytes,
    )

    def adjust(change: Reconfiguration) -> Reconfiguration:
        if check is not None and not change.proposal.is_sent and change.electorate == electorate:
            check()
        if change.proposal.record is not None:
            voters.recipients.update(entry.node for entry in change.proposal.record.voters)
        change = change._replace(pace=voters.pace())
        # A size of 0 must stay: it means that some voters do not support messages about several roles.
        return change._replace(message_bytes=voters.network.message_bytes) if change.message_bytes else change

    outcome = voters.drive(
        reconfiguration,
        first,
        deadline,
        polity=electorate.polity,
        adjust=adjust,
        advice="see `polity voters`",
    ).outcome
    assert outcome is not None
    voters.electorate = outcome.electorate
    voters.check_cluster_ids(electorate.polity, _describe_outcome(outcome))
    return outcome


def _describe_outcome(outcome: ReconfigurationOutcome) -> str:
    """Describe the outcome of the change, for the start of the hint of TwoPolities."""
    if outcome.verdict is ReconfigurationVerdict.CHANGED:
        return (
            "the change was completed in the cluster that received it: voter list version "
            f"{outcome.electorate.epoch}; "
        )
    return warning(outcome.may_take_effect)
