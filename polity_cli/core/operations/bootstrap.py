"""Runs the bootstrap protocol. `membership/bootstrap.py` selects the voters and explains failures."""

from collections.abc import Iterable

from polity_cli.core.client.broadcast import Broadcaster
from polity_cli.core.client.first_list import AUTOMATIC_SUFFIX
from polity_cli.core.client.session import Session
from polity_cli.core.consensus import bootstrap
from polity_cli.core.consensus.bootstrap import BootstrapOutcome, BootstrapVerdict
from polity_cli.core.consensus.quorum import QuorumRule
from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.core.transport.port import ANSWER_S
from polity_cli.core.wire import codec
from polity_cli.errors import (
    FoundingRefused,
    NoQuorum,
)
from polity_cli.serf.member_status import MemberStatus
from polity_cli.system.clock import Deadline, monotonic


def known_record(session: Session) -> VoterList | None:
    """Return the locally known voter list, or None if there is none. Raises Unfit if that is unknown."""
    record = session.records.stored()
    if record is None:
        session.ledger_reader.check_readable()
    return record


def bootstrap_with(
    session: Session, nodes: Iterable[str], rule: QuorumRule, *, deadline: Deadline, automatic: bool = False
) -> BootstrapOutcome:
    """Call `run_bootstrap`, and switch the session to the new cluster."""
    cluster_id = session.voters.rng.id()
    if automatic:
        cluster_id = cluster_id[: -len(AUTOMATIC_SUFFIX)] + AUTOMATIC_SUFFIX
    outcome = run_bootstrap(session.voters, nodes, cluster_id, rule, deadline=deadline)
    if outcome.verdict is BootstrapVerdict.BOOTSTRAPPED:
        session.records.current = session.bootstrapped = outcome.record
    return outcome


def record_of_others(session: Session, deadline: Deadline) -> VoterList:
    """Return the voter list of an existing cluster that a bootstrap attempt found. Raises NoQuorum."""
    record = session.records.find(deadline)
    if record is None:
        raise NoQuorum(
            "the cluster is already bootstrapped, but its voter list could not be fetched", hint="try again"
        )
    return record


def run_bootstrap(
    voters: Broadcaster, nodes: Iterable[str], cluster_id: bytes, rule: QuorumRule, *, deadline: Deadline
) -> BootstrapOutcome:
    """Bootstrap a cluster with `nodes` as its voters. Raises BadInput if the quorum rule is unsafe."""
    voters.start()
    nodes = tuple(nodes)
    voters.recipients.update(nodes)
    started_s = monotonic()
    first = bootstrap.start(nodes, cluster_id, rule, now_s=monotonic(), rng=voters.rng)
    try:
        outcome = voters.drive(
            bootstrap,
            first,
            deadline,
            cluster_id=cluster_id,
            adjust=lambda state: state._replace(pace=voters.pace()),
            advice="run `polity found` again",
        ).outcome
    except codec.Garbled as error:
        raise FoundingRefused(
            f"cannot read the voter list from an earlier bootstrap attempt: {error}",
            hint="compare `polity --version` with the node that started that attempt; this node may need "
            "an upgrade",
        ) from error
    assert outcome is not None
    if outcome.verdict is BootstrapVerdict.CLASH and outcome.other is None:
        # The other attempts cannot finish either while a node is missing.
        missing = _missing_nodes(voters, outcome.mine, monotonic() - started_s)
        if missing:
            return outcome._replace(verdict=BootstrapVerdict.MISSING, missing=missing)
    return outcome


def _missing_nodes(voters: Broadcaster, nodes: Iterable[str], waited_s: float) -> tuple[str, ...]:
    """Return the `nodes` that are not alive in Serf, or have had time to reply and have not."""
    present = {node.name for node in voters.network.members() if node.status == MemberStatus.ALIVE}
    if waited_s >= ANSWER_S:
        present &= voters.cluster_id_by_node.keys()
    return tuple(node for node in nodes if node not in present)
