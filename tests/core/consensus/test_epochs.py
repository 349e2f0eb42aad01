"""Records that pass between an operation and voters in another epoch."""

import pytest

from polity_cli.core.consensus import epochs
from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.operation import Purpose
from polity_cli.core.consensus.operation import Verdict as Ended
from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.core.wire import voter_list_codec
from tests.core.consensus.candidates import POLITY, standing
from tests.core.consensus.changes import kinds
from tests.proofs.simulator.calls import ask
from tests.proofs.simulator.cluster import bootstrapped, node_names, voter_set
from tests.proofs.simulator.network import Seeded


@pytest.mark.parametrize("node", ["n1", "n64"])
def test_many_voters_that_are_behind_get_the_voter_list_once(node: str) -> None:
    cluster, record = bootstrapped(64)
    newer = record._replace(epoch=3)
    cluster.enter(newer, *node_names(20))
    outcome = ask(cluster, newer, Purpose.ELECT, node)
    assert outcome.verdict is Ended.WON
    pages = len(voter_list_codec.pages(voter_list_codec.encode_record(newer)))
    assert kinds(cluster)["Offer"] == pages > 1


NEWER = VoterList(POLITY, 3, (voter_set(*range(60)),))


def pages_of(record):
    """The replies with which a voter sends a record."""
    offers = epochs.offers(b"fetching", record, voter_list_codec, chosen=True)
    return [
        m.Page(it.attempt, b"voter009", POLITY, 3, it.digest, it.page, it.pages, it.data) for it in offers
    ]


def test_only_the_next_page_of_the_wanted_voter_list_is_taken():
    first, second = pages_of(NEWER)
    record_fetch = epochs.RecordFetch(first.attempt, first.digest)
    for other in (
        second,
        first._replace(attempt=b"another!"),
        first._replace(digest=b"d" * 16),
        first._replace(pages=0),
    ):
        assert record_fetch.take(other, voter_list_codec) is None
    half = record_fetch.take(first, voter_list_codec)
    assert half.message == m.Fetch(first.attempt, first.digest, 1)
    assert half.take(first, voter_list_codec) is None
    assert half.take(second._replace(data=b"wrong"), voter_list_codec) == record_fetch, "it begins anew"
    assert half.take(second, voter_list_codec) == NEWER


@pytest.mark.parametrize(
    ("polity", "epoch", "enters"), [(POLITY, 3, True), (POLITY, 1, False), (b"polity-2", 3, False)]
)
def test_an_operation_continues_only_with_a_newer_voter_list_of_its_own_cluster(polity, epoch, enters):
    record, entered = VoterList(polity, epoch, (voter_set(1, 2, 3),)), []
    (page,) = pages_of(record)
    op = standing().c._replace(record_fetch=epochs.RecordFetch(page.attempt, page.digest))
    epochs.on_reply(
        op, "n9", page, op.message, lambda _, newer: entered.append(newer), Seeded(1), voter_list_codec
    )
    assert entered == [record] * enters


def test_a_page_is_requested_only_a_few_times():
    op = standing().c._replace(record_fetch=epochs.RecordFetch(b"fetching", b"d" * 16))
    for _ in range(epochs.MAX_FETCH_ATTEMPTS):
        op, sent, again = epochs.fetch_again(op, 200.0)
        assert (sent, again, op.wake_at_s) == ((op.record_fetch.message,), True, 200.0)
    assert epochs.fetch_again(op, 200.0) is None
