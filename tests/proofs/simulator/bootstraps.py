"""Leaves the traces of an interrupted bootstrap in simulated ledgers."""

from collections.abc import Iterable

from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.ballot import Ballot
from polity_cli.core.consensus.tenure import VOTER_LIST, Tenure
from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.core.voter import handler
from polity_cli.core.wire import voter_list_codec
from tests.proofs.simulator.cluster import Cluster


def accept(cluster: Cluster, record: VoterList, nodes: Iterable[str], *, round_: int = 1) -> bytes:
    """Make voters accept a record without entering it, as an unfinished bootstrap does; return its digest."""
    data = voter_list_codec.encode_record(record)
    digest = voter_list_codec.digest(data)
    attempt = b"earlier!"
    for node in nodes:
        ledger = cluster.ledger(node)
        for at, page in enumerate(pages := voter_list_codec.pages(data)):
            handler.handle(ledger, m.Offer(attempt, digest, at, len(pages), page, False))
        value = Tenure(1, digest.hex(), record.polity)
        ballot = Ballot(round_, attempt)
        reply = handler.handle(ledger, m.Accept(attempt, m.NO_POLITY, 0, VOTER_LIST, ballot, value))
        assert isinstance(reply, m.State)
        assert reply.accepted == ballot
    return digest
