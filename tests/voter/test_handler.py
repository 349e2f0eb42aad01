"""The request handler: replies only after the commit, records in pages, and malformed messages."""

from __future__ import annotations

import random
import sqlite3
from contextlib import suppress

import pytest
from hypothesis import given
from hypothesis import strategies as st

from polity_cli.consensus import messages as m
from polity_cli.consensus.acceptor import VoterIdentity
from polity_cli.consensus.ballot import ZERO, Ballot
from polity_cli.consensus.describe import describe
from polity_cli.consensus.electorate import Electorate, Enrolled, Roll
from polity_cli.consensus.history import HistoryEntry
from polity_cli.consensus.messages import NO_POLITY, Register
from polity_cli.consensus.quorum import SimpleMajority
from polity_cli.consensus.tenure import ELECTORATE, MAX_TERM, VACANT, Tenure
from polity_cli.errors import LedgerError
from polity_cli.system import clock
from polity_cli.voter import handler, leases
from polity_cli.voter.ledger import Ledger
from polity_cli.wire import codec, electorate_codec
from tests.simulator.memory_ledger import MemoryLedger, MemoryTransaction
from tests.support import strategies as some
from tests.support.ledgers import ballot, open_ledger, promise

POLITY = b"polity-1"
ATTEMPT = b"attempt1"


def record(*, polity=POLITY, epoch=1, size=12, me=None):
    """Encode a record of `size` voters with long names, with the voter `me` among them."""
    ids = [i.to_bytes(8, "big") for i in range(size)]
    if me is not None:
        ids[0] = me
    voters = tuple(Enrolled(voter, f"node-{voter.hex()}".ljust(128, "x")) for voter in sorted(ids))
    return electorate_codec.encode_record(Electorate(polity, epoch, (Roll(voters, SimpleMajority),)))


def offers(data, *, chosen=False):
    pages = electorate_codec.pages(data)
    digest = electorate_codec.digest(data)
    return [m.Offer(ATTEMPT, digest, at, len(pages), page, chosen) for at, page in enumerate(pages)]


def ask(ledger, message):
    """Send an encoded message and decode the reply."""
    data = handler.answer(ledger, codec.encode(message))
    assert data is not None
    return codec.decode_reply(data)


def offer_all(ledger, messages):
    reply = None
    for message in messages:
        reply = ask(ledger, message)
    assert isinstance(reply, m.Holding)
    return reply


def found(ledger):
    """Make the ledger enter the first electorate, and return its encoded record."""
    data = record(me=ledger.me().voter)
    assert offer_all(ledger, offers(data, chosen=True)).epoch == 1
    return data


@pytest.fixture(params=["on disk", "in memory"])
def ledger(request, tmp_path):
    made: Ledger
    made = open_ledger(tmp_path / "x.ledger") if request.param == "on disk" else MemoryLedger(b"voter--1")
    yield made
    made.close()


# Save, then speak


class RecordingLedger(MemoryLedger):
    """Records its use in `notes`, and may fail to commit."""

    fails = False

    def __init__(self, notes):
        super().__init__(b"voter--1")
        self.notes = notes

    def transaction(self, role):
        return RecordingTransaction(self, role)

    def view(self, role):
        self.notes.append("view")
        return super().view(role)


class RecordingTransaction(MemoryTransaction):
    _ledger: RecordingLedger

    def __enter__(self):
        super().__enter__()
        self._ledger.notes.append("begin")
        return self

    def save(self, register, reason=""):
        super().save(register, reason)
        self._ledger.notes.append("save")

    def __exit__(self, kind, error, trace):
        if self._ledger.fails and kind is None:
            problem = LedgerError("the disk is full", hint="free some")
            super().__exit__(LedgerError, problem, None)
            raise problem
        super().__exit__(kind, error, trace)
        self._ledger.notes.append("rollback" if kind else "commit")


@pytest.fixture
def noted(monkeypatch):
    notes = []
    made = RecordingLedger(notes)
    found(made)
    real = codec.encode

    def encode(message, **limits):
        notes.append("encode")
        return real(message, **limits)

    monkeypatch.setattr(codec, "encode", encode)
    notes.clear()
    return made


VACANCY = Tenure(0, None, b"")
FILLED = VACANCY.filled_by("node-2", b"claim--1")
CHANGES: list[m.Message] = [
    m.Prepare(ATTEMPT, POLITY, 1, "leader", ballot(5)),
    m.Accept(ATTEMPT, POLITY, 1, "leader", ballot(5), FILLED),
    m.Stand(ATTEMPT, POLITY, 1, "leader", ZERO, VACANT, FILLED, ballot(5)),
    m.PrepareMany(ATTEMPT, POLITY, 1, ballot(5), ("leader",)),
    m.AcceptMany(ATTEMPT, POLITY, 1, ballot(5), (("leader", FILLED),)),
    m.Announce(POLITY, 1, "leader", ballot(5), FILLED),
    offers(record(epoch=3))[0],
    *offers(record(epoch=3, size=3), chosen=True),
]


def encoded(message):
    return bytes(codec.encode(message))


@pytest.mark.parametrize("message", CHANGES, ids=describe)
def test_a_reply_is_encoded_only_after_the_commit(noted, message):
    data = encoded(message)
    noted.notes.clear()
    handler.answer(noted, data)
    expected = ["begin", "save", "commit", "encode"]
    if isinstance(message, m.Offer):
        expected.remove("save")
    if isinstance(message, m.Announce):
        expected.remove("encode")
    assert [note for note in noted.notes if note != "view"] == expected


@pytest.mark.parametrize("message", CHANGES, ids=describe)
def test_if_the_commit_fails_there_is_no_reply(noted, message):
    data = encoded(message)
    before = (noted.view("leader"), noted.roles(), noted._pages)
    noted.fails = True
    noted.notes.clear()
    with pytest.raises(LedgerError, match="the disk is full"):
        handler.answer(noted, data)
    assert "encode" not in noted.notes
    assert (noted.view("leader"), noted.roles(), noted._pages) == before


def test_a_read_takes_no_lock_and_reads_the_ledger_once(noted):
    data = encoded(m.Read(ATTEMPT, POLITY, 1, "leader"))
    noted.notes.clear()
    handler.answer(noted, data)
    assert noted.notes == ["view", "encode"]


def test_a_reply_has_the_state_of_the_ledger_after_the_change(ledger):
    found(ledger)
    me = ledger.me()
    for message in CHANGES[:3]:
        reply = ask(ledger, message)
        assert isinstance(reply, m.State)
        assert reply == m.State(
            ATTEMPT, me.voter, POLITY, 1, *ledger.register("leader"), serial=ledger.me().serial
        )
    assert ledger.register("leader").promised == ballot(5)
    assert ask(ledger, m.Read(ATTEMPT, POLITY, 1, "leader")) == reply


def test_a_read_of_an_unknown_role_does_not_add_the_role(ledger):
    found(ledger)
    reply = ask(ledger, m.Read(ATTEMPT, POLITY, 1, "leader"))
    assert isinstance(reply, m.State)
    assert reply[4:-1] == tuple(Register())
    assert ledger.roles() == []


def test_an_announcement_is_saved_without_a_reply(ledger):
    found(ledger)
    news = m.Announce(POLITY, 1, "leader", ballot(5), FILLED)
    assert handler.answer(ledger, codec.encode(news)) is None
    assert ledger.register("leader") == Register(ballot(5), ballot(5), FILLED, ballot(5), FILLED)


def test_an_announcement_of_another_polity_is_ignored(ledger):
    found(ledger)
    news = m.Announce(b"polity-2", 1, "leader", ballot(5), FILLED)
    assert handler.answer(ledger, codec.encode(news)) is None
    assert ledger.roles() == []


@pytest.mark.parametrize(
    ("message", "reason"),
    [
        (m.Prepare(ATTEMPT, b"polity-2", 1, "leader", ballot(1)), m.OTHER_POLITY),
        (m.Prepare(ATTEMPT, POLITY, 0, "leader", ballot(1)), m.OLD_EPOCH),
        (m.Read(ATTEMPT, POLITY, 2, "leader"), m.BEHIND),
        (m.Prepare(ATTEMPT, NO_POLITY, 0, ELECTORATE, ballot(1)), m.FOUNDED),
        (m.Prepare(ATTEMPT, POLITY, 1, "leader", Ballot(2**60, b"proposer")), m.UNUSABLE),
    ],
    ids=["another polity", "an older epoch", "a newer epoch", "a bootstrap", "an absurd round"],
)
def test_a_refusal_has_the_reason_and_the_voter_s_electorate(ledger, message, reason):
    digest = electorate_codec.digest(found(ledger))
    me = ledger.me()
    refusal = m.Refusal(ATTEMPT, me.voter, POLITY, 1, digest, reason, me.serial)
    assert ask(ledger, message) == refusal
    assert ledger.roles() == []


# Several roles in one message


def prepare_and_accept(roles):
    """Two messages about these roles. One that has promised more refuses them, without a word."""
    return [
        m.PrepareMany(ATTEMPT, POLITY, 1, ballot(5), roles),
        m.AcceptMany(ATTEMPT, POLITY, 1, ballot(5), tuple((role, FILLED) for role in roles)),
    ]


def test_several_roles_are_handled_as_if_each_had_its_own_message(ledger):
    found(ledger)
    twin = MemoryLedger(ledger.me().voter)
    offer_all(twin, offers(ledger.record(ledger.me().digest), chosen=True))
    before = [
        m.Prepare(ATTEMPT, POLITY, 1, "outbid", ballot(7)),
        m.Accept(ATTEMPT, POLITY, 1, "older", ballot(3), VACANCY),
        m.Announce(POLITY, 1, "confirmed", ballot(4), FILLED),
    ]
    for message in before:
        handler.answer(ledger, codec.encode(message))
        handler.answer(twin, codec.encode(message))
    roles = ("new", "outbid", "older", "confirmed")
    for message in prepare_and_accept(roles):
        reply = ask(ledger, message)
        alone = [ask(twin, part) for part in message.parts]
        assert [(role, tuple(register)) for role, register in reply.registers] == [
            (role, state[4:-1]) for role, state in zip(roles, alone, strict=True)
        ]
        assert reply.serial == ledger.me().serial
        assert not reply.more
    assert [ledger.register(role).accepted for role in roles] == [ballot(5), ZERO, ballot(5), ballot(5)]
    assert ledger.registers() == twin.registers()


def test_of_several_roles_none_changes_if_the_commit_fails(noted):
    for message in prepare_and_accept(("a", "b", "c")):
        noted.fails = True
        with pytest.raises(LedgerError):
            handler.answer(noted, codec.encode(message))
        assert noted.roles() == []


def test_registers_that_do_not_fit_into_the_answer_are_saved_nevertheless(ledger):
    found(ledger)
    roles = tuple(f"{'long name ' * 8}{number}" for number in range(6))
    reply = ask(ledger, m.PrepareMany(ATTEMPT, POLITY, 1, ballot(5), roles))
    assert 1 < len(reply.registers) < 6
    assert reply.more
    assert [ledger.register(role).promised for role in roles] == [ballot(5)] * 6


def test_a_message_about_several_roles_is_refused_in_another_epoch(ledger):
    found(ledger)
    for message in prepare_and_accept(("a", "b")):
        reply = ask(ledger, message._replace(epoch=2))
        assert (type(reply), reply.reason) == (m.Refusal, m.BEHIND)
    assert ledger.roles() == []


def test_a_message_about_several_roles_has_at_least_one_and_never_the_electorate(ledger):
    found(ledger)
    for roles in ((), (ELECTORATE,), ("a", ELECTORATE)):
        for message in prepare_and_accept(roles):
            with pytest.raises(codec.Garbled):
                handler.answer(ledger, codec.encode(message))


# Malformed messages


class Untouchable:
    """A ledger that must not be used."""

    def __getattr__(self, name):
        raise AssertionError(f"the ledger was used: {name}")


class OnlyReminded(Untouchable):
    """A ledger that may only be asked whether it was rolled back."""

    def is_rolled_back(self, reminders):
        return False


@given(st.binary(max_size=200))
def test_random_bytes_do_not_reach_the_ledger(data):
    with pytest.raises(codec.Garbled):
        handler.answer(Untouchable(), data)


@given(some.replies)
def test_replies_do_not_reach_the_ledger(reply):
    with pytest.raises(codec.Garbled):
        handler.answer(Untouchable(), codec.encode(reply))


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
def test_impossible_pages_and_deltas_are_garbled(offer):
    with pytest.raises(codec.Garbled, match=r"page|delta"):
        handler.answer(OnlyReminded(), codec.encode(offer))


@given(some.messages)
def test_any_message_gets_a_reply_of_its_attempt_or_is_garbled(message):
    twin = MemoryLedger(b"voter--1")
    found(twin)
    try:
        data = handler.answer(twin, codec.encode(message))
    except codec.Garbled:
        assert isinstance(message, m.Offer | m.Delta)
        return
    assert (data is None) == isinstance(message, m.Announce)
    if data is not None and not isinstance(message, m.Announce):
        assert codec.decode_reply(data).attempt == message.attempt


# Records in pages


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
    assert ledger.record(electorate_codec.digest(data)) == data


def next_record(data):
    """Return the joint record that adds a voter to this one."""
    before = electorate_codec.decode_record(data)
    voters = (*before.current.voters, Enrolled(b"\xff" * 8, "newcomer"))
    return electorate_codec.encode_record(before.joint_with(before.current._replace(voters=voters)))


def delta(base, data, *, chosen=False):
    change = electorate_codec.delta(base, data)
    assert change is not None
    return m.Delta(ATTEMPT, electorate_codec.digest(base), electorate_codec.digest(data), change, chosen)


def enter_next(ledger, data, epoch):
    """Make the ledger enter a record of this epoch that follows `data`, and return it."""
    before = electorate_codec.decode_record(data)
    joint = before.joint_with(before.current) if epoch % 2 == 0 else before
    after = electorate_codec.encode_record(joint._replace(epoch=epoch))
    assert offer_all(ledger, offers(after, chosen=True)).epoch == epoch
    return after


@pytest.mark.parametrize(
    ("epochs", "is_kept"), [((2,), True), ((2, 3), False), ((3,), False), ((4,), False), ((2, 4), False)]
)
def test_a_fast_vote_survives_only_into_the_joint_epoch_that_follows(ledger, epochs, is_kept):
    data = found(ledger)
    first, classic, second = (Ballot(round_, b"proposer") for round_ in (3, 4, 5))
    vacancy = Tenure(2, None, b"vacancy-")
    held = vacancy.filled_by("n1", b"claim---")
    head = (ATTEMPT, POLITY, 1)
    ask(ledger, m.Accept(*head, "voted", first, vacancy))
    ask(ledger, m.Stand(*head, "voted", first, vacancy, held, second))
    ask(ledger, m.Accept(*head, "decided", classic, held))
    voted, decided = ledger.register("voted"), ledger.register("decided")
    assert (voted.accepted, voted.tenure) == (first.fast, held)
    serial = ledger.me().serial
    for epoch in epochs:
        enter_next(ledger, data, epoch)
    assert ledger.register("decided") == decided
    without_vote = voted._replace(accepted=first, tenure=vacancy)
    assert ledger.register("voted") == (voted if is_kept else without_vote)
    assert ledger.me().serial > serial


def test_if_entering_an_epoch_fails_the_votes_stay(ledger):
    found(ledger)
    first, second = Ballot(3, b"proposer"), Ballot(5, b"proposer")
    vacancy = Tenure(2, None, b"vacancy-")
    head = (ATTEMPT, POLITY, 1)
    ask(ledger, m.Accept(*head, "voted", first, vacancy))
    ask(ledger, m.Stand(*head, "voted", first, vacancy, vacancy.filled_by("n1", b"claim---"), second))
    before = ledger.me(), ledger.register("voted")
    with suppress(ZeroDivisionError), ledger.transaction(ELECTORATE) as transaction:
        transaction.enter(transaction.me._replace(epoch=3, digest=b"d" * 16))
        raise ZeroDivisionError
    assert (ledger.me(), ledger.register("voted")) == before


def test_a_delta_completes_a_record_if_the_voter_holds_its_base(ledger):
    base = found(ledger)
    data = next_record(base)
    assert len(electorate_codec.pages(data)) > 3
    held = ask(ledger, delta(base, data))
    assert isinstance(held, m.Holding)
    assert (held.complete, held.epoch, ledger.record(electorate_codec.digest(data))) == (True, 1, data)
    entered = ask(ledger, delta(base, data, chosen=True))
    assert isinstance(entered, m.Holding)
    assert (entered.complete, entered.epoch, entered.digest) == (True, 2, electorate_codec.digest(data))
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
    base = found(ledger)
    wrong = delta(base, next_record(base))._replace(digest=b"d" * 16, chosen=True)
    reply = ask(ledger, wrong)
    assert isinstance(reply, m.Holding)
    assert (reply.complete, reply.epoch, ledger.record(b"d" * 16)) == (False, 1, None)


def test_after_a_wrong_page_the_right_pages_can_follow(ledger):
    messages = offers(record(), chosen=True)
    for wrong in (
        messages[1]._replace(data=b"wrong"),
        messages[1]._replace(data=b""),
        messages[1]._replace(data=messages[2].data),
    ):
        holding = offer_all(ledger, [messages[0], wrong, *messages[2:]])
        assert (holding.complete, holding.epoch) == (False, 0)
        assert ledger.record(messages[0].digest) is None
    holding = offer_all(ledger, messages)
    assert (holding.complete, holding.epoch) == (True, 1)


def test_after_a_wrong_number_of_pages_the_right_pages_can_follow(ledger):
    messages = offers(record())
    for count in (len(messages) - 1, len(messages) + 1):
        holding = offer_all(ledger, [offer._replace(pages=count) for offer in messages if offer.page < count])
        assert not holding.complete
    assert offer_all(ledger, messages).complete


def test_pages_of_two_records_may_alternate(ledger):
    one, two = offers(record(epoch=1)), offers(record(epoch=3))
    for pair in zip(one[:-1], two[:-1], strict=True):
        assert not offer_all(ledger, list(pair)).complete
    assert offer_all(ledger, one[-1:]).complete
    assert ledger.record(two[0].digest) is None
    assert offer_all(ledger, two[-1:]).complete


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
    with ledger.transaction(ELECTORATE) as transaction:
        assert transaction.held == frozenset()
    assert ledger.me().epoch == 0


def test_a_record_that_cannot_be_decoded_is_not_accepted(ledger):
    """Otherwise the record could be chosen with this voter's vote, and the voter could never enter it."""
    whole = record()
    assert whole[1] == electorate_codec.RECORD_VERSION
    future = whole[:1] + bytes([electorate_codec.RECORD_VERSION + 1]) + whole[2:]
    for data in (future, b"x" * 1200, record(size=3).replace(b"polity-1", b"polity-2")[:-1]):
        check_refused(ledger, data)
        accept = m.Accept(
            ATTEMPT,
            NO_POLITY,
            0,
            ELECTORATE,
            ballot(1),
            Tenure(1, electorate_codec.digest(data).hex(), POLITY),
        )
        refusal = ask(ledger, accept)
        assert isinstance(refusal, m.Refusal)
        assert refusal.reason == m.NO_RECORD


def test_a_bootstrap_is_accepted_once_its_record_is_complete(ledger):
    data = record(me=ledger.me().voter)
    accept = m.Accept(
        ATTEMPT, NO_POLITY, 0, ELECTORATE, ballot(1), Tenure(1, electorate_codec.digest(data).hex(), POLITY)
    )
    messages = offers(data)
    offer_all(ledger, messages[:-1])
    assert isinstance(ask(ledger, accept), m.Refusal)
    offer_all(ledger, messages[-1:])
    state = ask(ledger, accept)
    assert isinstance(state, m.State)
    assert (state.accepted, state.epoch) == (ballot(1), 0)


# Entering


def test_a_record_is_not_entered_before_it_is_chosen(ledger):
    holding = offer_all(ledger, offers(record(me=ledger.me().voter)))
    assert (holding.complete, holding.epoch, holding.digest) == (True, 0, b"")
    assert ledger.me().polity == NO_POLITY


def test_a_chosen_record_is_entered_when_it_is_complete(ledger):
    data = record(me=ledger.me().voter)
    for message in offers(data, chosen=True)[:-1]:
        assert ask(ledger, message)[3:-1] == (0, b"", False)
    assert ask(ledger, offers(data, chosen=True)[-1])[3:-1] == (1, electorate_codec.digest(data), True)
    assert ledger.me()[:4] == (ledger.me().voter, POLITY, 1, electorate_codec.digest(data))


def test_any_page_can_say_that_a_complete_record_was_chosen(ledger):
    data = record()
    offer_all(ledger, offers(data))
    holding = ask(ledger, offers(data, chosen=True)[1])
    assert holding[2:-1] == (POLITY, 1, electorate_codec.digest(data), True)


def test_after_accepting_another_bootstrap_a_voter_enters_only_a_record_with_itself(
    ledger,
):
    """The other bootstrap may already be decided, if only this voter's reply is missing."""
    with ledger.transaction(ELECTORATE) as transaction:
        transaction.save(Register(ballot(1), ballot(1), Tenure(1, "f" * 32, b"polity-0")))
    foreign = offer_all(ledger, offers(record(), chosen=True))
    assert (foreign.complete, foreign.epoch) == (True, 0)
    own = offer_all(ledger, offers(record(me=ledger.me().voter), chosen=True))
    assert (own.complete, own.epoch) == (True, 1)


@pytest.mark.parametrize(
    ("polity", "epoch", "enters"),
    [(POLITY, 7, True), (POLITY, 9, True), (POLITY, 5, False), (POLITY, 3, False), (b"polity-2", 7, False)],
)
def test_a_voter_enters_only_newer_records_of_its_polity(ledger, polity, epoch, enters):
    first = record(epoch=5)
    offer_all(ledger, offers(first, chosen=True))
    other = record(polity=polity, epoch=epoch, size=13)
    holding = offer_all(ledger, offers(other, chosen=True))
    assert holding.complete
    now = (
        (polity, epoch, electorate_codec.digest(other))
        if enters
        else (POLITY, 5, electorate_codec.digest(first))
    )
    assert (holding.polity, holding.epoch, holding.digest) == now
    assert tuple(ledger.me()[1:4]) == now


def test_messages_of_an_older_epoch_are_refused(ledger):
    found(ledger)
    assert isinstance(ask(ledger, m.Read(ATTEMPT, POLITY, 1, "leader")), m.State)
    offer_all(ledger, offers(record(epoch=3), chosen=True))
    for message in CHANGES[:3]:
        refusal = ask(ledger, message)
        assert isinstance(refusal, m.Refusal)
        assert refusal.reason == m.OLD_EPOCH
    assert ledger.roles() == []


# Fetching


def test_a_record_can_be_fetched_by_digest_or_as_the_entered_one(ledger):
    data = found(ledger)
    other = record(epoch=3, size=20)
    offer_all(ledger, offers(other))
    for name, digest, expected in (
        (b"", electorate_codec.digest(data), data),
        (electorate_codec.digest(other),) * 2 + (other,),
    ):
        pages = electorate_codec.pages(expected)
        got = b""
        for at in range(len(pages)):
            page = ask(ledger, m.Fetch(ATTEMPT, name, at))
            assert isinstance(page, m.Page)
            assert page[:4] == (ATTEMPT, ledger.me().voter, POLITY, 1)
            assert (page.digest, page.page, page.pages) == (digest, at, len(pages))
            got += page.data
        assert got == expected


def test_no_page_is_sent_of_an_incomplete_record(ledger):
    voter = ledger.me().voter
    nothing = m.Page(ATTEMPT, voter, NO_POLITY, 0, b"", 0, 0, b"", ledger.me().serial)
    assert ask(ledger, m.Fetch(ATTEMPT, b"", 0)) == nothing
    assert ask(ledger, m.Fetch(ATTEMPT, b"d" * 16, 0)) == nothing._replace(digest=b"d" * 16)
    half = offers(record())
    offer_all(ledger, half[:-1])
    page = ask(ledger, m.Fetch(ATTEMPT, half[0].digest, 0))
    assert page == nothing._replace(digest=half[0].digest, serial=ledger.me().serial)


def test_no_page_is_sent_after_the_last(ledger):
    last = len(electorate_codec.pages(found(ledger)))
    page = ask(ledger, m.Fetch(ATTEMPT, b"", last))
    assert isinstance(page, m.Page)
    assert (page.pages, page.data) == (0, b"")


# The list of roles


def all_roles(ledger):
    """Return the names in each reply, until there are no more."""
    answers = []
    more = True
    while more:
        after = answers[-1][-1] if answers and answers[-1] else ""
        data = handler.answer(ledger, codec.encode(m.ListRoles(ATTEMPT, POLITY, 1, after)))
        assert data is not None
        assert len(data) <= codec.RESPONSE_BYTES
        reply = codec.decode_reply(data)
        assert isinstance(reply, m.RoleList)
        assert reply[:4] == (ATTEMPT, ledger.me().voter, POLITY, 1)
        answers.append(reply.roles)
        more = reply.more
        assert reply.roles or not more  # or the caller would ask for ever
    return answers


@pytest.mark.parametrize("size", [4, 32, 128])
@pytest.mark.parametrize("count", [0, 1, 64, 65, 200])
def test_roles_are_listed_in_order_over_several_replies(ledger, count, size):
    found(ledger)
    promise(ledger, ELECTORATE, 1)
    roles = [f"{number:04d}".ljust(size, "x") for number in range(count)]
    for role in random.Random(1).sample(roles, count):
        promise(ledger, role, 1)
    answers = all_roles(ledger)
    assert [role for names in answers for role in names] == roles
    full = (codec.RESPONSE_BYTES - 50) // (size + 2)
    assert all(len(names) == min(64, full) for names in answers[:-1])


def test_roles_outside_ascii_are_listed_in_byte_order(ledger):
    found(ledger)
    roles = ["é" * 64, "z", "𝄞" * 32, "\ue000", "é", *(f"{number}{'漢' * 42}" for number in range(10))]
    for role in roles:
        promise(ledger, role, 1)
    assert [role for names in all_roles(ledger) for role in names] == sorted(roles, key=str.encode)


@pytest.mark.parametrize("kind", [m.ListRoles, m.ListBallots])
@pytest.mark.parametrize(
    ("polity", "epoch", "reason"),
    [
        (b"polity-2", 1, m.OTHER_POLITY),
        (POLITY, 0, m.OLD_EPOCH),
        (POLITY, 2, m.BEHIND),
        (NO_POLITY, 0, m.FOUNDED),
    ],
)
def test_roles_are_listed_only_for_the_voter_s_own_epoch(ledger, polity, epoch, reason, kind):
    """A reconfiguration needs the lists of voters that have entered the joint epoch."""
    found(ledger)
    promise(ledger, "leader", 1)
    refusal = ask(ledger, kind(ATTEMPT, polity, epoch, ""))
    assert isinstance(refusal, m.Refusal)
    assert refusal.reason == reason


def test_ballots_are_listed_with_leases_and_the_promise_for_the_electorate(ledger):
    found(ledger)
    promise(ledger, ELECTORATE, 9)
    ask(ledger, m.Renew(ATTEMPT, POLITY, 1, "r05", "n1", 1, 60))
    roles = [f"r{number:02}" for number in range(30)]
    for role in roles:
        ask(ledger, m.Accept(ATTEMPT, POLITY, 1, role, ballot(3), FILLED))
        promise(ledger, role, 5 if role == "r07" else 3)
    listed = []
    while True:
        reply = ask(ledger, m.ListBallots(ATTEMPT, POLITY, 1, listed[-1].role if listed else ""))
        assert (reply.promised.round, reply.leased_s) == (9, 60)
        listed += reply.roles
        if not reply.more:
            break
        assert len(reply.roles) > 10
    assert listed == ledger.ballots()
    assert [(it.role, it.accepted) for it in listed] == [(role, ballot(3)) for role in roles]
    assert [it.role for it in listed if it.promised != it.accepted] == ["r07"]


def test_before_the_bootstrap_a_voter_refuses_to_vote(ledger):
    for message in (CHANGES[0], CHANGES[2], m.ListRoles(ATTEMPT, POLITY, 1, "")):
        refusal = ask(ledger, message)
        assert isinstance(refusal, m.Refusal)
        assert refusal.reason == m.UNFOUNDED
    assert ask(ledger, m.ListRoles(ATTEMPT, NO_POLITY, 0, ""))[4:-1] == ((), False, 0)
    assert ledger.roles() == []


# The history of a role


def accept(ledger, number, tenure, reason="", role="leader"):
    ask(ledger, m.Accept(ATTEMPT, POLITY, 1, role, ballot(number), tenure, reason))


def announce(ledger, number, tenure):
    handler.answer(ledger, codec.encode(m.Announce(POLITY, 1, "leader", ballot(number), tenure)))


def history_of(ledger, role="leader"):
    """Return the history of a role in each reply, until there is no more."""
    pages = []
    before, more = MAX_TERM, True
    while more:
        data = handler.answer(ledger, codec.encode(m.ListTenures(ATTEMPT, POLITY, 1, role, before)))
        assert data is not None
        assert len(data) <= codec.RESPONSE_BYTES
        reply = codec.decode_reply(data)
        assert isinstance(reply, m.TenureList)
        pages.append([seen._replace(at=0) for seen in reply.seen])
        more = reply.more
        before = reply.seen[-1].term if reply.seen else 0
    return pages


def test_the_history_has_accepted_and_chosen_tenures_with_their_reasons(
    ledger,
):
    found(ledger)
    first = VACANT.filled_by("n1", b"claim--1", "7")
    vacant = first.emptied(b"claim--2")
    accept(ledger, 1, first, "it is time")
    announce(ledger, 1, first)
    accept(ledger, 2, vacant, "enough")
    accept(ledger, 9, vacant)
    announce(ledger, 5, first)
    accept(ledger, 1, first.transferred("n9", b"claim--9"), "too late")
    assert history_of(ledger) == [
        [
            HistoryEntry(2, None, b"claim--2", b"claim--1", "", 0, False, "enough"),
            HistoryEntry(1, "n1", b"claim--1", b"", "7", 0, True, "it is time"),
        ]
    ]
    assert history_of(ledger, "another") == [[]]


def test_the_reason_of_a_stand_belongs_to_the_vote_and_not_to_the_vacancy(ledger):
    found(ledger)
    vacancy = VACANT.filled_by("n1", b"claim--1").emptied(b"claim--2")
    tenure = vacancy.filled_by("n2", b"claim--3")
    head = (ATTEMPT, POLITY, 1)
    ask(ledger, m.Stand(*head, "voted", ballot(1), vacancy, tenure, ballot(2), "why not"))
    assert [(seen.term, seen.reason) for seen in history_of(ledger, "voted")[0]] == [(3, "why not"), (2, "")]
    # The voter has promised a newer ballot than the base of this stand, so it does not vote.
    ask(ledger, m.Accept(*head, "vacant", ballot(5), vacancy.emptied(b"claim--4")))
    ask(ledger, m.Stand(*head, "vacant", ballot(1), vacancy, tenure, ballot(6), "why not"))
    assert [seen.reason for seen in history_of(ledger, "vacant")[0]] == [""]


def test_the_history_is_sent_over_several_replies(ledger):
    found(ledger)
    tenure = VACANT
    for number in range(1, 90):
        claim = b"%08d" % number
        long_one = "n" * 120 if number % 20 < 10 else "n1"
        tenure = tenure.filled_by(long_one, claim) if tenure.is_vacant else tenure.emptied(claim)
        accept(ledger, number, tenure, "r" * (number % 100))
    pages = history_of(ledger)
    assert [seen.term for page in pages for seen in page] == list(range(89, 0, -1))
    assert 4 < len(pages) < 40


def test_the_history_of_a_role_has_four_hundred_terms(tmp_path):
    ledger = open_ledger(tmp_path / "x.ledger")
    found(ledger)
    accept(ledger, 1, VACANT.filled_by("n1", b"claim--1"), role="another")
    for term in (1, 400, 401, 402):
        accept(ledger, term, Tenure(term, "n1", b"%08d" % term))
    assert [seen.term for seen in history_of(ledger)[0]] == [402, 401, 400]
    assert [seen.term for seen in history_of(ledger, "another")[0]] == [1]
    ledger.close()


@pytest.mark.parametrize("says_s", [-62_135_596_800.0, 1e18])
def test_an_absurd_wall_clock_does_not_prevent_history(tmp_path, monkeypatch, says_s):
    monkeypatch.setattr("polity_cli.voter.registers.time", lambda: says_s)
    ledger = open_ledger(tmp_path / "x.ledger")
    found(ledger)
    accept(ledger, 1, VACANT.filled_by("n1", b"claim--1"))
    assert [seen.term for seen in history_of(ledger)[0]] == [1]
    ledger.close()


def test_the_history_is_sent_only_for_the_voter_s_own_polity(ledger):
    found(ledger)
    refusal = ask(ledger, m.ListTenures(ATTEMPT, b"polity-2", 1, "leader", 9))
    assert isinstance(refusal, m.Refusal)
    assert refusal.reason == m.OTHER_POLITY


@pytest.fixture
def uptime(ledger, monkeypatch):
    """The seconds since the boot of the machine, which tests can change."""
    uptime_s = [1000.0]
    monkeypatch.setattr("polity_cli.voter.leases.boottime_s", lambda: uptime_s[0])
    if isinstance(ledger, MemoryLedger):
        ledger._clock = lambda: uptime_s[0]
    return uptime_s


def lease_of(ledger, message):
    """Send a query about a lease, and return node, term, remaining seconds, and those of earlier epochs."""
    answer = ask(ledger, message)
    assert isinstance(answer, m.Lease)
    return answer.node, answer.term, answer.left_s, answer.older_s


def renew(node, term, lasts_s, role="job"):
    return m.Renew(ATTEMPT, POLITY, 1, role, node, term, lasts_s)


def test_the_lease_of_the_highest_term_counts_down(ledger, uptime):
    found(ledger)
    asked = m.AskLease(ATTEMPT, POLITY, 1, "job")
    assert lease_of(ledger, asked) == (None, 0, 0, 0)
    assert lease_of(ledger, renew("n1", 3, 41)) == ("n1", 3, 41, 0)
    uptime[0] += 10.5
    assert lease_of(ledger, asked) == ("n1", 3, 31, 0)
    assert lease_of(ledger, renew("n1", 3, 20)) == ("n1", 3, 31, 0), "the query may be older than the lease"
    assert lease_of(ledger, renew("n1", 3, 41)) == ("n1", 3, 41, 0)
    assert lease_of(ledger, renew("n2", 5, 9)) == ("n2", 5, 9, 0)
    assert lease_of(ledger, renew("n1", 3, 41)) == ("n2", 5, 9, 0), "a late query changes nothing"
    uptime[0] += 60.0
    assert lease_of(ledger, asked) == ("n2", 5, 0, 0)
    assert lease_of(ledger, m.AskLease(ATTEMPT, POLITY, 1, "another")) == (None, 0, 0, 0)


def test_a_role_list_has_the_time_until_all_leases_are_over(ledger, uptime):
    found(ledger)
    listing = m.ListRoles(ATTEMPT, POLITY, 1, "")
    for message, leased_s in ((None, 0), (renew("n1", 3, 41), 41), (renew("n2", 1, 20, "another"), 41)):
        if message is not None:
            ask(ledger, message)
        answer = ask(ledger, listing)
        assert isinstance(answer, m.RoleList)
        assert answer.leased_s == leased_s
    assert lease_of(ledger, renew("n5", 0, 50, ELECTORATE))[3] == 50
    assert lease_of(ledger, m.AskLease(ATTEMPT, POLITY, 1, "job")) == ("n1", 3, 41, 50)
    uptime[0] += 45.0
    assert ledger.leased_s() == 5


def test_the_lease_of_a_released_role_does_not_count(ledger, uptime):
    """Otherwise a long lease would delay all roles after a reconfiguration, long after its command."""
    found(ledger)
    ask(ledger, renew("n1", 1, 3600))
    first = VACANT.filled_by("n1", b"claim--1")
    for released, leased_s in ((False, 3600), (True, 0)):
        vacant = first.emptied(b"claim--2", released=released)
        news = m.Announce(POLITY, 1, "job", Ballot(9 + released, b"attempt9"), vacant)
        assert handler.answer(ledger, codec.encode(news)) is None
        assert ledger.register("job").confirmed == vacant
        assert ledger.leased_s() == leased_s
    ask(ledger, renew("n2", 3, 50))
    assert ledger.leased_s() == 50, "a later run has a lease again"


def test_a_lease_of_another_epoch_is_refused(ledger):
    found(ledger)
    offer_all(ledger, offers(record(epoch=3, me=ledger.me().voter), chosen=True))
    for polity, epoch, reason in (
        (POLITY, 1, m.OLD_EPOCH),
        (POLITY, 5, m.BEHIND),
        (b"polity-2", 3, m.OTHER_POLITY),
    ):
        refusal = ask(ledger, m.Renew(ATTEMPT, polity, epoch, "job", "n1", 3, 41))
        assert isinstance(refusal, m.Refusal)
        assert refusal.reason == reason
    assert ledger.lease("job").node is None


def test_a_lease_is_refused_if_the_voter_leaves_its_epoch_meanwhile(ledger, monkeypatch):
    found(ledger)
    shipped = ledger.lease

    def enter_first(role):
        offer_all(ledger, offers(record(epoch=3, me=ledger.me().voter), chosen=True))
        return shipped(role)

    monkeypatch.setattr(ledger, "lease", enter_first)
    assert isinstance(ask(ledger, renew("n1", 3, 41)), m.Refusal)


def test_a_lease_is_refused_if_the_voter_enters_its_epoch_meanwhile(ledger, monkeypatch):
    found(ledger)
    shipped = ledger.give_lease

    def give_and_enter(query):
        shipped(query)
        offer_all(ledger, offers(record(epoch=3, me=ledger.me().voter), chosen=True))

    monkeypatch.setattr(ledger, "give_lease", give_and_enter)
    refusal = ask(ledger, renew("n1", 3, 41)._replace(epoch=3))
    assert isinstance(refusal, m.Refusal)


def test_a_late_lease_of_another_polity_is_ignored(ledger):
    found(ledger)
    ledger.give_lease(renew("n1", 99, 41)._replace(polity=b"polity-2"))
    assert ledger.lease("job") == m.Leased()


def test_a_replaced_voter_knows_how_long_commands_may_still_run(tmp_path, monkeypatch):
    monkeypatch.setattr("polity_cli.voter.leases.boottime_s", lambda: 1000.0)
    ledger = open_ledger(tmp_path / "x.ledger")
    found(ledger)
    ask(ledger, renew("n1", 3, 41))
    with ledger.transaction(ELECTORATE) as transaction:
        transaction.become(VoterIdentity(b"voter--9", NO_POLITY, 0, b""), b"", {})
    assert ledger.lease("job") == m.Leased(None, 0, 0, 41)
    ledger.close()


def test_a_replaced_voter_may_keep_more_roles_than_sqlite_takes_variables(tmp_path):
    ledger = open_ledger(tmp_path / "x.ledger")
    ledger._db._connection.setlimit(sqlite3.SQLITE_LIMIT_VARIABLE_NUMBER, 40)
    vacant = VACANT.filled_by("n1", b"claim--1").emptied(b"claim--2")
    register = m.Register(Ballot(9, b"attempt9"), Ballot(9, b"attempt9"), vacant)
    with ledger.transaction("left out") as transaction:
        transaction.save(register)
    kept = {f"role {number}": register for number in range(50)}
    with ledger.transaction(ELECTORATE) as transaction:
        transaction.become(VoterIdentity(b"voter--9", NO_POLITY, 0, b""), b"", kept)
    assert set(ledger.roles(limit=-1)) == set(kept)
    assert ledger.history("left out", 9, -1) == []
    ledger.close()


def test_a_replaced_voter_ignores_leases_of_released_roles(tmp_path):
    ledger = open_ledger(tmp_path / "x.ledger")
    found(ledger)
    ask(ledger, renew("n1", 1, 3600))
    vacant = VACANT.filled_by("n1", b"claim--1").emptied(b"claim--2", released=True)
    handler.answer(ledger, codec.encode(m.Announce(POLITY, 1, "job", Ballot(9, b"attempt9"), vacant)))
    with ledger.transaction(ELECTORATE) as transaction:
        transaction.become(VoterIdentity(b"voter--9", NO_POLITY, 0, b""), b"", {})
    assert ledger.leased_s() == 0
    ledger.close()


@pytest.mark.parametrize(
    "reads",
    [
        # The other machine may have booted earlier, so that the lease would seem to be over.
        [(1010.0, "here", 31), (9000.0, "there", 41), (9010.0, "there", 31), (5.0, "there, later", 41)],
        # An agent that cannot read the boot ID and commands that can must not restart the lease in turns.
        [(1010.0, "", 31), (1020.0, "here", 21), (5.0, "", 41), (10.0, "there", 36), (15.0, "", 31)],
    ],
    ids=["another machine", "processes without the boot ID"],
)
def test_a_lease_of_unknown_age_begins_anew(tmp_path, monkeypatch, reads):
    """Each read has the seconds since the boot, the boot ID, and the expected remaining seconds."""
    uptime_s, boot = [1000.0], ["here"]
    monkeypatch.setattr(leases, "boottime_s", lambda: uptime_s[0])
    monkeypatch.setattr(leases, "boot_id", lambda: boot[0])
    ledger = open_ledger(tmp_path / "x.ledger")
    found(ledger)
    ask(ledger, renew("n1", 3, 41))
    for uptime_s[0], boot[0], left_s in reads:
        assert ledger.lease("job").left_s == left_s
    ledger.close()


def test_leases_work_without_the_boot_id(tmp_path, monkeypatch):
    """systemd can hide it from a service."""

    def refuse(*_, **__):
        raise FileNotFoundError

    monkeypatch.setattr(clock, "open", refuse, raising=False)
    ledger = open_ledger(tmp_path / "x.ledger")
    found(ledger)
    ask(ledger, renew("n1", 3, 41))
    assert ledger.lease("job").left_s == 41
    ledger.close()


def test_a_voter_knows_the_last_term_in_which_a_run_has_ended(tmp_path):
    ledger = open_ledger(tmp_path / "x.ledger")
    found(ledger)
    for ended, latest in ((0, 0), (3, 3), (7, 7), (5, 7)):
        if ended:
            ledger.save_end("leader", ended, ledger.me().polity)
        answer = ask(ledger, m.AskEnd(ATTEMPT, "n1", "leader"))
        assert isinstance(answer, m.RunEnd)
        assert answer.term == latest
    ledger.save_end("another", 5, b"polity-2")
    other = ask(ledger, m.AskEnd(ATTEMPT, "n1", "another"))
    assert isinstance(other, m.RunEnd)
    assert other.term == 0
    ledger.close()


def test_a_list_of_registers_is_read_again_only_if_a_process_has_changed_one(tmp_path, monkeypatch):
    ledger, other = open_ledger(tmp_path / "x"), open_ledger(tmp_path / "x")
    found(ledger)
    promise(other, "a", 1)
    query = m.ListRegisters(ATTEMPT, POLITY, 1, "")
    first = ask(ledger, query)
    with monkeypatch.context() as patch:
        patch.delattr(Ledger, "registers")
        assert ask(ledger, query._replace(attempt=b"attempt2")) == first._replace(attempt=b"attempt2")
    changed = promise(other, "a", 2)
    assert ask(ledger, query).registers == (("a", changed),)
    assert isinstance(ask(ledger, query._replace(epoch=3)), m.Refusal)
    assert ask(ledger, query._replace(after="a")).registers == ()
    ledger.close()
    other.close()
