"""Leaves the traces of an interrupted bootstrap in simulated ledgers."""

from collections.abc import Iterable

from polity_cli.consensus import messages as m
from polity_cli.consensus.ballot import Ballot
from polity_cli.consensus.electorate import Electorate
from polity_cli.consensus.tenure import ELECTORATE, Tenure
from polity_cli.voter import handler
from polity_cli.wire import electorate_codec
from tests.simulator.cluster import Cluster


def accept(cluster: Cluster, record: Electorate, nodes: Iterable[str], *, round_: int = 1) -> bytes:
    """Make voters accept a record without entering it, as an unfinished founding does. Returns its digest."""
    data = electorate_codec.encode_record(record)
    digest = electorate_codec.digest(data)
    attempt = b"earlier!"
    for node in nodes:
        ledger = cluster.ledger(node)
        for at, page in enumerate(pages := electorate_codec.pages(data)):
            handler.handle(ledger, m.Offer(attempt, digest, at, len(pages), page, False))
        value = Tenure(1, digest.hex(), record.polity)
        ballot = Ballot(round_, attempt)
        reply = handler.handle(ledger, m.Accept(attempt, m.NO_POLITY, 0, ELECTORATE, ballot, value))
        assert isinstance(reply, m.State)
        assert reply.accepted == ballot
    return digest
