"""How a voter receives, adopts and serves a voter record."""

import random
from collections.abc import Callable, Iterable

import pytest

from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.ballot import Ballot
from polity_cli.core.consensus.messages import NO_POLITY, Register
from polity_cli.core.consensus.quorum import QuorumPercentage
from polity_cli.core.consensus.tenure import VOTER_LIST, Tenure
from polity_cli.core.consensus.voter_list import Enrolled, VoterList
from polity_cli.core.voter import handler
from polity_cli.core.wire import codec, voter_list_codec
from tests.core.voter.voters import (
    ATTEMPT,
    POLITY,
    Untouchable,
    ask,
    bootstrap_cluster,
    offer_all,
    offers,
    record,
)
from tests.proofs.simulator.cluster import Cluster, bootstrapped, voter_set
from tests.support.ledgers import ballot


class OnlyReminded(Untouchable):
    """A ledger that may only be asked whether it was rolled back."""

    def is_rolled_back(self, serial_entries):
        return False


@pytest.mark.parametrize(
    "offer",
    [
        m.Offer(ATTEMPT, b"d" * 16, 1, 1, b"x", False),
        m.Offer(ATTEMPT, b"d" * 16, 0, 0, b"x", False),
        m.Offer(ATTEMPT, b"d" * 16, 9, 3, b"x", True),
        m.Offer(ATTEMPT, b"d" * 16, 0, codec.MAX_PAGES + 1, b"x", False),
        m.Offer(ATTEMPT, b"", 0, 1, b"x", False),
        m.Delta(ATTEMPT, b"b" * 16, b"", b"x", False),
    ],
)
def test_impossible_pages_and_deltas_are_rejected(offer):
    with pytest.raises(codec.Garbled, match=r"page|delta"):
        handler.answer(OnlyReminded(), codec.encode(offer))


def test_pages_may_arrive_in_any_order_and_more_than_once(
    ledger,
):
    data = record()
    messages = offers(data)
    assert len(messages) > 3
    order = [*range(len(messages)), 0, 2]
    random.Random(2).shuffle(order)
    missing = set(range(len(messages)))
    for at in order:
        missing.discard(at)
        voter = ledger.me().voter
        reply = ask(ledger, messages[at])
        assert reply == m.Holding(ATTEMPT, voter, NO_POLITY, 0, b"", not missing, ledger.me().serial)
    assert ledger.record(voter_list_codec.digest(data)) == data


def next_record(data):
    """Return the joint record that adds a voter to this one."""
    before = voter_list_codec.decode_record(data)
    voters = (*before.current.voters, Enrolled(b"\xff" * 8, "newcomer"))
    return voter_list_codec.encode_record(before.joint_with(before.current._replace(voters=voters)))


def delta(base, data, *, chosen=False):
    change = voter_list_codec.delta(base, data)
    assert change is not None
    return m.Delta(ATTEMPT, voter_list_codec.digest(base), voter_list_codec.digest(data), change, chosen)


def test_a_delta_completes_a_voter_list_if_the_voter_holds_its_base(ledger):
    base = bootstrap_cluster(ledger)
    data = next_record(base)
    assert len(voter_list_codec.pages(data)) > 3
    held = ask(ledger, delta(base, data))
    assert isinstance(held, m.Holding)
    assert (held.complete, held.epoch, ledger.record(voter_list_codec.digest(data))) == (True, 1, data)
    entered = ask(ledger, delta(base, data, chosen=True))
    assert isinstance(entered, m.Holding)
    assert (entered.complete, entered.epoch, entered.digest) == (True, 2, voter_list_codec.digest(data))
    assert ask(ledger, delta(base, data, chosen=True)) == entered


def test_without_the_base_of_a_delta_the_voter_needs_the_pages(
    ledger,
):
    base = record(me=ledger.me().voter)
    data = next_record(base)
    for message in (delta(base, data), delta(base, data, chosen=True)):
        reply = ask(ledger, message)
        assert isinstance(reply, m.Holding)
        assert (reply.complete, reply.epoch) == (False, 0)
    assert offer_all(ledger, offers(data)).complete
    reply = ask(ledger, delta(base, data))
    assert isinstance(reply, m.Holding)
    assert reply.complete


def test_a_delta_with_a_wrong_digest_is_dropped(ledger):
    base = bootstrap_cluster(ledger)
    wrong = delta(base, next_record(base))._replace(digest=b"d" * 16, chosen=True)
    reply = ask(ledger, wrong)
    assert isinstance(reply, m.Holding)
    assert (reply.complete, reply.epoch, ledger.record(b"d" * 16)) == (False, 1, None)


def check_refused(ledger, data):
    """Check that the last page is refused each time, so that the record is never complete."""
    messages = offers(data)
    for _ in range(2):
        for message in messages[:-1]:
            assert not offer_all(ledger, [message]).complete
        for chosen in (False, True):
            with pytest.raises(codec.Garbled):
                handler.answer(ledger, codec.encode(messages[-1]._replace(chosen=chosen)))
    assert ledger.record(messages[0].digest) is None
    with ledger.transaction(VOTER_LIST) as transaction:
        assert transaction.held == frozenset()
    assert ledger.me().epoch == 0


def test_a_voter_list_that_cannot_be_decoded_is_not_accepted(ledger):
    """Otherwise the record could be chosen with this voter's vote, and the voter could never enter it."""
    whole = record()
    assert whole[1] == voter_list_codec.RECORD_VERSION
    future = whole[:1] + bytes([voter_list_codec.RECORD_VERSION + 1]) + whole[2:]
    for data in (future, b"x" * 1200, record(size=3).replace(b"polity-1", b"polity-2")[:-1]):
        check_refused(ledger, data)
        accept = m.Accept(
            ATTEMPT,
            NO_POLITY,
            0,
            VOTER_LIST,
            ballot(1),
            Tenure(1, voter_list_codec.digest(data).hex(), POLITY),
        )
        refusal = ask(ledger, accept)
        assert isinstance(refusal, m.Refusal)
        assert refusal.reason == m.NO_RECORD


def test_a_bootstrap_is_accepted_once_its_voter_list_is_complete(ledger):
    data = record(me=ledger.me().voter)
    accept = m.Accept(
        ATTEMPT, NO_POLITY, 0, VOTER_LIST, ballot(1), Tenure(1, voter_list_codec.digest(data).hex(), POLITY)
    )
    messages = offers(data)
    offer_all(ledger, messages[:-1])
    assert isinstance(ask(ledger, accept), m.Refusal)
    offer_all(ledger, messages[-1:])
    state = ask(ledger, accept)
    assert isinstance(state, m.State)
    assert (state.accepted, state.epoch) == (ballot(1), 0)


def test_a_voter_list_is_not_adopted_before_it_is_chosen(ledger):
    holding = offer_all(ledger, offers(record(me=ledger.me().voter)))
    assert (holding.complete, holding.epoch, holding.digest) == (True, 0, b"")
    assert ledger.me().polity == NO_POLITY


def test_a_chosen_voter_list_is_adopted_when_it_is_complete(ledger):
    data = record(me=ledger.me().voter)
    for message in offers(data, chosen=True)[:-1]:
        assert ask(ledger, message)[3:-1] == (0, b"", False)
    assert ask(ledger, offers(data, chosen=True)[-1])[3:-1] == (1, voter_list_codec.digest(data), True)
    assert ledger.me()[:4] == (ledger.me().voter, POLITY, 1, voter_list_codec.digest(data))


def test_any_page_can_say_that_a_complete_voter_list_was_chosen(ledger):
    data = record()
    offer_all(ledger, offers(data))
    holding = ask(ledger, offers(data, chosen=True)[1])
    assert holding[2:-1] == (POLITY, 1, voter_list_codec.digest(data), True)


def test_after_accepting_another_bootstrap_a_voter_adopts_only_a_voter_list_that_includes_it(
    ledger,
):
    """The other bootstrap may already be decided, if only this voter's reply is missing."""
    with ledger.transaction(VOTER_LIST) as transaction:
        transaction.save(Register(ballot(1), ballot(1), Tenure(1, "f" * 32, b"polity-0")))
    foreign = offer_all(ledger, offers(record(), chosen=True))
    assert (foreign.complete, foreign.epoch) == (True, 0)
    own = offer_all(ledger, offers(record(me=ledger.me().voter), chosen=True))
    assert (own.complete, own.epoch) == (True, 1)


@pytest.mark.parametrize(
    ("polity", "epoch", "enters"),
    [(POLITY, 7, True), (POLITY, 9, True), (POLITY, 5, False), (POLITY, 3, False), (b"polity-2", 7, False)],
)
def test_a_voter_adopts_only_newer_voter_lists_of_its_cluster(ledger, polity, epoch, enters):
    first = record(epoch=5)
    offer_all(ledger, offers(first, chosen=True))
    other = record(cluster_id=polity, epoch=epoch, size=13)
    holding = offer_all(ledger, offers(other, chosen=True))
    assert holding.complete
    now = (
        (polity, epoch, voter_list_codec.digest(other))
        if enters
        else (POLITY, 5, voter_list_codec.digest(first))
    )
    assert (holding.polity, holding.epoch, holding.digest) == now
    assert tuple(ledger.me()[1:4]) == now


def test_a_voter_list_can_be_fetched_by_digest_or_as_the_current_one(ledger):
    data = bootstrap_cluster(ledger)
    other = record(epoch=3, size=20)
    offer_all(ledger, offers(other))
    for name, digest, expected in (
        (b"", voter_list_codec.digest(data), data),
        (voter_list_codec.digest(other),) * 2 + (other,),
    ):
        pages = voter_list_codec.pages(expected)
        got = b""
        for at in range(len(pages)):
            page = ask(ledger, m.Fetch(ATTEMPT, name, at))
            assert isinstance(page, m.Page)
            assert page[:4] == (ATTEMPT, ledger.me().voter, POLITY, 1)
            assert (page.digest, page.page, page.pages) == (digest, at, len(pages))
            got += page.data
        assert got == expected


def test_no_page_is_sent_of_an_incomplete_voter_list(ledger):
    voter = ledger.me().voter
    nothing = m.Page(ATTEMPT, voter, NO_POLITY, 0, b"", 0, 0, b"", ledger.me().serial)
    assert ask(ledger, m.Fetch(ATTEMPT, b"", 0)) == nothing
    assert ask(ledger, m.Fetch(ATTEMPT, b"d" * 16, 0)) == nothing._replace(digest=b"d" * 16)
    half = offers(record())
    offer_all(ledger, half[:-1])
    page = ask(ledger, m.Fetch(ATTEMPT, half[0].digest, 0))
    assert page == nothing._replace(digest=half[0].digest, serial=ledger.me().serial)


def test_no_page_is_sent_after_the_last(ledger):
    last = len(voter_list_codec.pages(bootstrap_cluster(ledger)))
    page = ask(ledger, m.Fetch(ATTEMPT, b"", last))
    assert isinstance(page, m.Page)
    assert (page.pages, page.data) == (0, b"")


def accept_of(cluster: Cluster, record: VoterList, proposed: VoterList) -> m.Reply:
    """The answer of n1, which holds `proposed`, to an accept of it as the next record."""
    data = voter_list_codec.encode_record(proposed)
    answers: list[m.Reply] = []

    def tamper(node: str, said: bytes) -> Iterable[tuple[str, bytes]]:
        if node == "n1":
            answers.append(codec.decode_reply(said))
        return []

    cluster.tamper = tamper
    for at, page in enumerate(pages := voter_list_codec.pages(data)):
        cluster.network.ask(
            m.Offer(b"attempt!", voter_list_codec.digest(data), at, len(pages), page, False), again=False
        )
    ballot = Ballot(9, b"attempt!")
    tenure = Tenure(record.epoch + 1, voter_list_codec.digest(data).hex(), b"claim-01")
    cluster.network.ask(m.Accept(b"attempt!", record.polity, record.epoch, "", ballot, tenure), again=False)
    return answers[-1]


@pytest.mark.parametrize(
    "bend",
    [
        lambda r: r.joint_with(voter_set(4, 5, 6))._replace(voter_sets=(voter_set(1, 2), voter_set(4, 5, 6))),
        lambda r: r._replace(epoch=3),
        lambda r: r._replace(epoch=3, voter_sets=(voter_set(4, 5, 6),)),
        lambda r: r.joint_with(voter_set(4, 5, 6))._replace(epoch=4),
        lambda r: r.joint_with(voter_set(4, 5, 6))._replace(polity=b"polity-2"),
    ],
)
def test_a_voter_accepts_only_a_voter_list_that_follows_its_own(
    bend: Callable[[VoterList], VoterList],
) -> None:
    lax = QuorumPercentage(0.5, 1)
    cluster, record = bootstrapped(3, 6)
    record = record._replace(voter_sets=(voter_set(1, 2, 3, rule=lax),))
    cluster.enter(record._replace(epoch=5))
    record = record._replace(epoch=5)
    good = accept_of(cluster, record, record.joint_with(voter_set(4, 5, 6)))
    assert isinstance(good, m.State)
    assert good.accepted.round == 9
    bent = bend(record._replace(epoch=1))
    bent = bent._replace(epoch=bent.epoch + 4)
    if bent.voter_sets[0] == voter_set(1, 2):
        bent = bent._replace(voter_sets=(voter_set(1, 2, rule=lax), bent.voter_sets[1]))
    refused = accept_of(cluster, record, bent)
    assert isinstance(refused, m.Refusal)
    assert refused.reason in (m.NO_RECORD, m.UNUSABLE)
