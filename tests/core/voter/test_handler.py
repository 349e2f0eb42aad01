"""The request handler: replies only after the commit, refusals, lists, and malformed messages."""

import random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.ballot import ZERO, Ballot
from polity_cli.core.consensus.describe import describe
from polity_cli.core.consensus.messages import NO_POLITY, Register
from polity_cli.core.consensus.tenure import VACANT, VOTER_LIST, Tenure
from polity_cli.core.voter import handler
from polity_cli.core.voter.ledger import Ledger
from polity_cli.core.wire import codec, voter_list_codec
from polity_cli.errors import LedgerError
from tests.core.voter.voters import (
    ATTEMPT,
    DIGEST,
    POLITY,
    Untouchable,
    accept,
    ask,
    bootstrap_cluster,
    history_of,
    offer_all,
    offers,
    record,
    renew,
    serial_entries,
)
from tests.proofs.simulator.memory_ledger import MemoryLedger, MemoryTransaction
from tests.support import strategies as some
from tests.support.ledgers import (
    NODE,
    ballot,
    open_ledger,
    promise,
)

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
    bootstrap_cluster(made)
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
    bootstrap_cluster(ledger)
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
    bootstrap_cluster(ledger)
    reply = ask(ledger, m.Read(ATTEMPT, POLITY, 1, "leader"))
    assert isinstance(reply, m.State)
    assert reply[4:-1] == tuple(Register())
    assert ledger.roles() == []


def test_an_announcement_is_saved_without_a_reply(ledger):
    bootstrap_cluster(ledger)
    news = m.Announce(POLITY, 1, "leader", ballot(5), FILLED)
    assert handler.answer(ledger, codec.encode(news)) is None
    assert ledger.register("leader") == Register(ballot(5), ballot(5), FILLED, ballot(5), FILLED)


def test_an_announcement_from_another_cluster_is_ignored(ledger):
    bootstrap_cluster(ledger)
    news = m.Announce(b"polity-2", 1, "leader", ballot(5), FILLED)
    assert handler.answer(ledger, codec.encode(news)) is None
    assert ledger.roles() == []


@pytest.mark.parametrize(
    ("message", "reason"),
    [
        (m.Prepare(ATTEMPT, b"polity-2", 1, "leader", ballot(1)), m.OTHER_POLITY),
        (m.Prepare(ATTEMPT, POLITY, 0, "leader", ballot(1)), m.OLD_EPOCH),
        (m.Read(ATTEMPT, POLITY, 2, "leader"), m.BEHIND),
        (m.Prepare(ATTEMPT, NO_POLITY, 0, VOTER_LIST, ballot(1)), m.BOOTSTRAPPED),
        (m.Prepare(ATTEMPT, POLITY, 1, "leader", Ballot(2**60, b"proposer")), m.UNUSABLE),
    ],
    ids=["another polity", "an older epoch", "a newer epoch", "a bootstrap", "an absurd round"],
)
def test_a_refusal_includes_the_reason_and_the_current_voter_set(ledger, message, reason):
    digest = voter_list_codec.digest(bootstrap_cluster(ledger))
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
    bootstrap_cluster(ledger)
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
    bootstrap_cluster(ledger)
    roles = tuple(f"{'long name ' * 8}{number}" for number in range(6))
    reply = ask(ledger, m.PrepareMany(ATTEMPT, POLITY, 1, ballot(5), roles))
    assert 1 < len(reply.registers) < 6
    assert reply.more
    assert [ledger.register(role).promised for role in roles] == [ballot(5)] * 6


def test_a_message_about_several_roles_is_refused_in_another_epoch(ledger):
    bootstrap_cluster(ledger)
    for message in prepare_and_accept(("a", "b")):
        reply = ask(ledger, message._replace(epoch=2))
        assert (type(reply), reply.reason) == (m.Refusal, m.BEHIND)
    assert ledger.roles() == []


def test_a_batch_message_has_at_least_one_role_and_never_the_voter_list(ledger):
    bootstrap_cluster(ledger)
    for roles in ((), (VOTER_LIST,), ("a", VOTER_LIST)):
        for message in prepare_and_accept(roles):
            with pytest.raises(codec.Garbled):
                handler.answer(ledger, codec.encode(message))


# Malformed messages


@given(st.binary(max_size=200))
def test_random_bytes_do_not_reach_the_ledger(data):
    with pytest.raises(codec.Garbled):
        handler.answer(Untouchable(), data)


@pytest.mark.slow
@given(some.replies)
def test_replies_do_not_reach_the_ledger(reply):
    with pytest.raises(codec.Garbled):
        handler.answer(Untouchable(), codec.encode(reply))


@given(some.messages)
def test_any_message_gets_a_reply_for_its_attempt_or_is_rejected_as_garbled(message):
    twin = MemoryLedger(b"voter--1")
    bootstrap_cluster(twin)
    try:
        data = handler.answer(twin, codec.encode(message))
    except codec.Garbled:
        assert isinstance(message, m.Offer | m.Delta)
        return
    is_foreign_queue = isinstance(message, m.QueueQuery) and message.polity != twin.me().polity
    assert (data is None) == (isinstance(message, m.Announce | m.Beat) or is_foreign_queue)
    if data is not None and not isinstance(message, m.Announce):
        assert codec.decode_reply(data).attempt == message.attempt


# Epochs


def test_messages_of_an_older_epoch_are_refused(ledger):
    bootstrap_cluster(ledger)
    assert isinstance(ask(ledger, m.Read(ATTEMPT, POLITY, 1, "leader")), m.State)
    offer_all(ledger, offers(record(epoch=3), chosen=True))
    for message in CHANGES[:3]:
        refusal = ask(ledger, message)
        assert isinstance(refusal, m.Refusal)
        assert refusal.reason == m.OLD_EPOCH
    assert ledger.roles() == []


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
    bootstrap_cluster(ledger)
    promise(ledger, VOTER_LIST, 1)
    roles = [f"{number:04d}".ljust(size, "x") for number in range(count)]
    for role in random.Random(1).sample(roles, count):
        promise(ledger, role, 1)
    answers = all_roles(ledger)
    assert [role for names in answers for role in names] == roles
    full = (codec.RESPONSE_BYTES - 50) // (size + 2)
    assert all(len(names) == min(64, full) for names in answers[:-1])


def test_roles_outside_ascii_are_listed_in_byte_order(ledger):
    bootstrap_cluster(ledger)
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
        (NO_POLITY, 0, m.BOOTSTRAPPED),
    ],
)
def test_roles_are_listed_only_for_the_voters_own_epoch(ledger, polity, epoch, reason, kind):
    """A reconfiguration needs the lists of voters that have entered the joint epoch."""
    bootstrap_cluster(ledger)
    promise(ledger, "leader", 1)
    refusal = ask(ledger, kind(ATTEMPT, polity, epoch, ""))
    assert isinstance(refusal, m.Refusal)
    assert refusal.reason == reason


def test_ballots_are_listed_with_leases_and_the_promise_for_the_voter_list(ledger):
    bootstrap_cluster(ledger)
    promise(ledger, VOTER_LIST, 9)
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
        assert refusal.reason == m.NOT_BOOTSTRAPPED
    assert ask(ledger, m.ListRoles(ATTEMPT, NO_POLITY, 0, ""))[4:-1] == ((), False, 0)
    assert ledger.roles() == []


# Histories and leases


def test_the_reason_in_a_stand_message_belongs_to_the_vote_and_not_to_the_vacancy(ledger):
    bootstrap_cluster(ledger)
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
    bootstrap_cluster(ledger)
    tenure = VACANT
    for number in range(1, 90):
        claim = b"%08d" % number
        long_one = "n" * 120 if number % 20 < 10 else "n1"
        tenure = tenure.filled_by(long_one, claim) if tenure.is_vacant else tenure.emptied(claim)
        accept(ledger, number, tenure, "r" * (number % 100))
    pages = history_of(ledger)
    assert [seen.term for page in pages for seen in page] == list(range(89, 0, -1))
    assert 4 < len(pages) < 40


def test_the_history_is_sent_only_for_the_voters_own_cluster(ledger):
    bootstrap_cluster(ledger)
    refusal = ask(ledger, m.ListTenures(ATTEMPT, b"polity-2", 1, "leader", 9))
    assert isinstance(refusal, m.Refusal)
    assert refusal.reason == m.OTHER_POLITY


def test_a_lease_of_another_epoch_is_refused(ledger):
    bootstrap_cluster(ledger)
    offer_all(ledger, offers(record(epoch=3, me=ledger.me().voter), chosen=True))
    for cluster_id, epoch, reason in (
        (POLITY, 1, m.OLD_EPOCH),
        (POLITY, 5, m.BEHIND),
        (b"polity-2", 3, m.OTHER_POLITY),
    ):
        refusal = ask(ledger, m.Renew(ATTEMPT, cluster_id, epoch, "job", "n1", 3, 41))
        assert isinstance(refusal, m.Refusal)
        assert refusal.reason == reason
    assert ledger.lease("job").node is None


def test_a_lease_is_refused_if_the_voter_leaves_its_epoch_meanwhile(ledger, monkeypatch):
    bootstrap_cluster(ledger)
    shipped = ledger.lease

    def enter_first(role):
        offer_all(ledger, offers(record(epoch=3, me=ledger.me().voter), chosen=True))
        return shipped(role)

    monkeypatch.setattr(ledger, "lease", enter_first)
    assert isinstance(ask(ledger, renew("n1", 3, 41)), m.Refusal)


def test_a_lease_is_refused_if_the_voter_enters_its_epoch_meanwhile(ledger, monkeypatch):
    bootstrap_cluster(ledger)
    shipped = ledger.give_lease

    def give_and_enter(query):
        shipped(query)
        offer_all(ledger, offers(record(epoch=3, me=ledger.me().voter), chosen=True))

    monkeypatch.setattr(ledger, "give_lease", give_and_enter)
    refusal = ask(ledger, renew("n1", 3, 41)._replace(epoch=3))
    assert isinstance(refusal, m.Refusal)


def test_a_list_of_registers_is_read_again_only_if_a_process_has_changed_one(tmp_path, monkeypatch):
    ledger, other = open_ledger(tmp_path / "x"), open_ledger(tmp_path / "x")
    bootstrap_cluster(ledger)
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


def test_a_voter_whose_ledger_was_rolled_back_refuses_everything(path):
    ledger = open_ledger(path)
    with ledger.transaction(VOTER_LIST) as transaction:
        transaction.enter(transaction.me._replace(polity=POLITY, epoch=1, digest=DIGEST))
    question = m.Prepare(ATTEMPT, POLITY, 1, "leader", ballot(1))
    above = serial_entries(ledger, ledger.me().serial + 1)
    before = ledger.register("leader")
    me = ledger.me()
    for data in (
        codec.encode(question, [above]),
        codec.encode(question),
        codec.encode(m.Fetch(ATTEMPT, b"", 0)),
    ):
        reply = codec.decode_reply(handler.answer(ledger, data) or b"")
        assert reply == m.Refusal(ATTEMPT, *me[:4], m.ROLLED_BACK, me.serial)
    news = m.Announce(POLITY, 1, "leader", ballot(1), Tenure(1, NODE, b"claim--1"))
    assert handler.answer(ledger, codec.encode(news)) is None
    assert ledger.register("leader") == before
