"""The ledger: transactions on disk and in memory, its serial, and rollbacks."""

import contextlib
import itertools
import sqlite3
import tempfile
from contextlib import suppress

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, rule

from polity_cli.core.consensus import horizon
from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.acceptor import VoterIdentity
from polity_cli.core.consensus.ballot import ZERO, Ballot
from polity_cli.core.consensus.messages import NO_POLITY, Register
from polity_cli.core.consensus.rollback import ROLLED_BACK, serial_entry
from polity_cli.core.consensus.tenure import VACANT, VOTER_LIST, Tenure
from polity_cli.core.voter import handler
from polity_cli.core.voter.backup import copy_ledger
from polity_cli.core.voter.database import LedgerDb
from polity_cli.core.wire import codec, voter_list_codec
from polity_cli.errors import LedgerError
from tests.core.voter.voters import (
    ATTEMPT,
    DIGEST,
    FILLED,
    PAGES,
    POLITY,
    VACANCY,
    ask,
    bootstrap_cluster,
    offer_all,
    offers,
    serial_entries,
)
from tests.proofs.simulator.memory_ledger import MemoryLedger
from tests.proofs.simulator.source import replace_source
from tests.support import strategies as some
from tests.support.ledgers import (
    NODE,
    Child,
    ballot,
    footprint,
    open_ledger,
    promise,
)

# On disk and in memory


def test_a_new_ledger_has_only_a_voter_id(ledger):
    me = ledger.me()
    assert len(me.voter) == 8
    assert (me.polity, me.epoch, me.digest) == (NO_POLITY, 0, b"")
    assert ledger.view("any") == (me, Register())
    assert ledger.register("any") == Register(ZERO, ZERO, VACANT, ZERO, VACANT)
    assert ledger.roles() == []
    assert ledger.record(DIGEST) is None
    assert ledger.check() == []


def test_a_transaction_starts_with_the_saved_register(ledger):
    promise(ledger, "leader", 3)
    with ledger.transaction("leader") as transaction:
        assert transaction.register.promised == ballot(3)
        assert transaction.me == ledger.me()
    with ledger.transaction("other") as transaction:
        assert transaction.register == Register()


def test_the_last_save_of_a_transaction_counts(ledger):
    with ledger.transaction("leader") as transaction:
        for number in (1, 5, 3):
            transaction.save(transaction.register._replace(promised=ballot(number)))
    assert ledger.register("leader").promised == ballot(3)


class Oops(Exception):
    pass


def test_a_register_change_sees_what_another_process_wrote_before_the_lock_was_taken(path):
    """Another process may change them after they were read."""
    ledger, other = open_ledger(path), open_ledger(path)
    promise(other, "b", 3)
    seen = []

    def change(before):
        seen.append({role: register.promised for role, register in before.registers.items()})
        if len(seen) == 1:
            promise(other, "a", 7)
        return {"b": before.registers["b"]._replace(promised=ballot(9))}

    me = ledger.change_registers(["a", "b"], change)
    assert seen == [{"a": ZERO, "b": ballot(3)}, {"a": ballot(7), "b": ballot(3)}]
    assert me == other.me()
    promise(other, "b", 11)
    ledger.change_registers(["b"], change)
    assert seen[2:] == [{"b": ballot(11)}]


def test_an_exception_rolls_the_transaction_back(ledger):
    promise(ledger, VOTER_LIST, 1)
    before = ledger.view(VOTER_LIST)
    with contextlib.suppress(Oops), ledger.transaction(VOTER_LIST) as transaction:
        transaction.save(transaction.register._replace(promised=ballot(9)))
        transaction.save_page(DIGEST, 0, len(PAGES), PAGES[0])
        transaction.enter(transaction.me._replace(polity=POLITY, epoch=1, digest=DIGEST))
        raise Oops
    assert ledger.view(VOTER_LIST) == before
    with ledger.transaction(VOTER_LIST) as transaction:
        for page, data in enumerate(PAGES[1:], 1):
            assert not transaction.save_page(DIGEST, page, len(PAGES), data)
    assert ledger.record(DIGEST) is None


def test_a_nested_transaction_is_refused(ledger):
    with ledger.transaction("leader") as transaction:
        with pytest.raises(LedgerError, match="within a transaction"), ledger.transaction("leader"):
            pytest.fail("there were two transactions at once")
        transaction.save(transaction.register._replace(promised=ballot(1)))
    assert ledger.register("leader").promised == ballot(1)


def test_reading_a_role_does_not_add_it(ledger):
    promise(ledger, "promised", 1)
    ledger.register("only read")
    with ledger.transaction("unchanged") as transaction:
        transaction.save(transaction.register)
    promise(ledger, VOTER_LIST, 1)
    assert ledger.roles() == ["promised"]


@given(st.sets(some.roles, max_size=12), st.integers(1, 5))
@settings(max_examples=25)
def test_roles_are_listed_in_byte_order(roles, limit):
    expected = sorted(roles, key=str.encode)
    with tempfile.TemporaryDirectory() as folder:
        for ledger in (open_ledger(f"{folder}/a.ledger"), MemoryLedger(b"voter--1")):
            for role in roles:
                promise(ledger, role, 1)
            assert ledger.roles(limit=-1) == ledger.roles() == expected
            found = []
            while page := ledger.roles(found[-1] if found else "", limit):
                assert len(page) <= limit
                found += page
            assert found == expected
            ledger.close()


def test_the_adopted_voter_list_is_saved(ledger):
    voter = ledger.me().voter
    with ledger.transaction(VOTER_LIST) as transaction:
        transaction.enter(transaction.me._replace(polity=POLITY, epoch=7, digest=DIGEST))
        assert transaction.me.epoch == 7
    assert ledger.me() == VoterIdentity(voter, POLITY, 7, DIGEST, serial=transaction.me.serial)
    assert type(ledger.me()) is VoterIdentity


class BothLedgers(RuleBasedStateMachine):
    """Applies the same transactions to a ledger on disk and one in memory, and compares them."""

    roles = st.sampled_from((VOTER_LIST, "a", "é"))
    digests = st.sampled_from((DIGEST, b"0" * 16))

    @initialize()
    def make(self):
        self.folder = tempfile.TemporaryDirectory()
        self.disk = open_ledger(f"{self.folder.name}/a.ledger")
        self.memory = MemoryLedger(self.disk.me().voter)
        # The serials differ, because only those on disk have random steps. But they change at the same time.
        self.serials = {0: 0}

    def teardown(self):
        if hasattr(self, "disk"):
            self.disk.close()
            self.folder.cleanup()

    @rule(
        role=roles,
        saved=st.lists(some.registers(), max_size=2),
        saved_voter_lists=st.lists(some.voter_list_registers(), max_size=2),
        pages=st.lists(
            st.tuples(digests, st.integers(0, 2), st.integers(1, 3), st.sampled_from((b"x", b"y"))),
            max_size=3,
        ),
        true_pages=st.lists(st.integers(0, len(PAGES) - 1), max_size=len(PAGES)),
        entered=st.none() | st.integers(0, 9),
        fails=st.booleans(),
    )
    def transaction(
        self,
        role,
        saved,
        saved_voter_lists,
        pages,
        true_pages,
        entered,
        fails,
    ):
        compared = []
        for ledger in (self.disk, self.memory):
            results = []
            with contextlib.suppress(Oops), ledger.transaction(role) as transaction:
                for register in saved_voter_lists if role == VOTER_LIST else saved:
                    transaction.save(register)
                results += [transaction.save_page(d, at, of, data) for d, at, of, data in pages if at < of]
                results += [transaction.save_page(DIGEST, at, len(PAGES), PAGES[at]) for at in true_pages]
                if entered is not None:
                    transaction.enter(transaction.me._replace(epoch=entered))
                results += [
                    transaction.me._replace(serial=0),
                    transaction.register,
                    transaction.held,
                    ledger.record(DIGEST),
                ]
                if fails:
                    raise Oops
            compared.append(results)
        assert compared[0] == compared[1]

    @rule()
    def reopen(self):
        self.disk.close()
        self.disk = open_ledger(self.disk.path)

    @invariant()
    def are_alike(self):
        if not hasattr(self, "disk"):
            return
        for role in (VOTER_LIST, "a", "é", "never"):
            (disk, on_disk), (memory, in_memory) = self.disk.view(role), self.memory.view(role)
            assert (disk._replace(serial=memory.serial), on_disk) == (memory, in_memory)
            assert self.serials.setdefault(memory.serial, disk.serial) == disk.serial
        assert sorted(self.serials.values()) == list(self.serials.values())
        for digest in (DIGEST, b"0" * 16):
            assert self.disk.record(digest) == self.memory.record(digest)
        assert self.disk.roles() == self.memory.roles()


TestBothLedgers = BothLedgers.TestCase
TestBothLedgers.settings = settings(max_examples=25, stateful_step_count=12)


def test_a_vote_for_a_forgotten_role_is_deleted_with_the_role() -> None:
    """A random schedule found that the role stayed in the ledger, without its holder."""
    nothing = {"saved": [], "saved_voter_lists": [], "pages": [], "true_pages": [], "fails": False}
    both = BothLedgers()
    both.make()
    try:
        voted = m.Register(Ballot(1, b"proposer"), ZERO.fast, VACANT.filled_by("n1", b"claim--1"))
        both.transaction(role="a", entered=None, **{**nothing, "saved": [voted]})
        high = Ballot(9, b"proposer")
        record = Tenure(2, "digest", b"polity-1", horizon.packed(horizon.at(5, 6)))
        accepted = m.Register(high, high, record)
        both.transaction(role=VOTER_LIST, entered=2, **{**nothing, "saved_voter_lists": [accepted]})
        both.are_alike()
        assert both.disk.roles() == []
    finally:
        both.teardown()


# The serial


def test_only_a_transaction_with_changes_increases_the_serial_number(ledger):
    assert ledger.me().serial == 0
    promise(ledger, "leader", 3)
    first = ledger.me().serial
    assert first > 0
    promise(ledger, "leader", 3)
    assert ledger.me().serial == first, "nothing has changed"
    with ledger.transaction(VOTER_LIST) as transaction:
        for page, data in enumerate(PAGES):
            transaction.save_page(DIGEST, page, len(PAGES), data)
        transaction.enter(transaction.me._replace(polity=POLITY, epoch=1, digest=DIGEST))
        transaction.save(Register(ballot(1)))
    second = ledger.me().serial
    assert second > first
    assert transaction.me.serial == second
    with ledger.transaction(VOTER_LIST) as transaction:
        transaction.save_page(DIGEST, 0, len(PAGES), PAGES[0])
    assert ledger.me().serial == second
    with contextlib.suppress(ZeroDivisionError), ledger.transaction("leader") as transaction:
        transaction.save(Register(ballot(9)))
        raise ZeroDivisionError
    assert ledger.me().serial == second, "the change was rolled back"


def test_the_highest_serial_number_of_each_voter_is_remembered(ledger):
    assert ledger.known_serials() == {}
    ledger.remember({("n1", b"voter--1"): 5, ("n2", b"voter--2"): ROLLED_BACK})
    ledger.remember({("n1", b"voter--1"): 4, ("n2", b"voter--2"): 9, ("n3", b"voter--1"): 1})
    kept = {("n1", b"voter--1"): 5, ("n2", b"voter--2"): ROLLED_BACK, ("n3", b"voter--1"): 1}
    assert ledger.known_serials() == kept
    assert ledger.me().serial == 0
    promise(ledger, "leader", 3)
    assert ledger.known_serials() == kept


# Rollbacks


def copy_of(ledger, path):
    """Copy the ledger as it is now, like a snapshot of the machine."""
    copy_ledger(ledger.path, str(path))
    return open_ledger(path)


def test_a_query_with_a_known_serial_number_does_not_indicate_a_rollback(path):
    ledger = open_ledger(path)
    shown = [0]
    for number in range(1, 50):
        promise(ledger, "leader", number)
        shown.append(ledger.me().serial)
        assert not ledger.is_rolled_back(serial_entries(ledger, *shown[-30:]))
    assert shown == sorted(set(shown))
    assert not ledger.is_rolled_back(b"")


def test_a_query_with_a_lost_serial_number_proves_a_rollback(path, tmp_path):
    ledger = open_ledger(path)
    promise(ledger, "leader", 1)
    old = copy_of(ledger, tmp_path / "old")
    assert not old.is_rolled_back(serial_entries(old, ledger.me().serial))
    promise(ledger, "leader", 2)
    lost = ledger.me().serial
    while old.me().serial <= lost:
        promise(old, "leader", old.register("leader").promised.round + 1)
    assert old.is_rolled_back(serial_entries(old, lost))
    assert old.is_rolled_back(b""), "this is remembered"
    old.close()
    assert open_ledger(tmp_path / "old").is_rolled_back(b"")
    assert not ledger.is_rolled_back(serial_entries(ledger, lost)), "the newer ledger is not affected"


def test_a_query_with_a_higher_serial_number_proves_a_rollback(path):
    ledger = open_ledger(path)
    promise(ledger, "leader", 1)
    assert ledger.is_rolled_back(serial_entries(ledger, ledger.me().serial, ledger.me().serial + 1))


def test_serial_numbers_for_other_voters_are_ignored(path):
    ledger = open_ledger(path)
    promise(ledger, "leader", 1)
    assert not ledger.is_rolled_back(serial_entries(ledger, 2**60, node="node-2"))
    assert not ledger.is_rolled_back(serial_entry((NODE, b"voter--9"), 2**60))


def test_a_serial_number_older_than_the_kept_serial_numbers_does_not_indicate_a_rollback(path, monkeypatch):
    monkeypatch.setattr("polity_cli.core.voter.ledger._KEPT_SERIALS", 5)
    monkeypatch.setattr("polity_cli.core.voter.ledger._STEP_BYTES", 0)
    replace_source(monkeypatch, random_bytes=lambda count: (63).to_bytes(1))
    ledger = open_ledger(path)
    for number in range(1, 9):
        promise(ledger, "leader", number)
    with contextlib.closing(sqlite3.connect(path)) as db:
        kept = [serial for (serial,) in db.execute("SELECT serial FROM past ORDER BY serial")]
    assert kept == [step * 64 for step in range(4, 9)]
    assert not ledger.is_rolled_back(serial_entries(ledger, 64 * 3, 64 * 3 + 1, 64 * 4, 64 * 8))
    assert ledger.is_rolled_back(serial_entries(ledger, 64 * 4 + 1))


def test_deleting_old_serial_numbers_during_the_check_does_not_indicate_a_rollback(path, monkeypatch):
    ledger, serials = open_ledger(path), []
    for number in range(1, 9):
        promise(ledger, "leader", number)
        serials.append(ledger.me().serial)
    entries, execute = serial_entries(ledger, serials[3]), LedgerDb.execute

    def execute_and_delete(db, sql, *more):
        """Delete old serials after each statement, as another process may do."""
        found = execute(db, sql, *more)
        with contextlib.closing(sqlite3.connect(path)) as other:
            other.execute("DELETE FROM past WHERE serial <= ?", (serials[4],))
            other.commit()
        return found

    monkeypatch.setattr(LedgerDb, "execute", execute_and_delete)
    assert not ledger.is_rolled_back(entries)


# Nothing is written if nothing changes


def messages_without_effect():
    """Messages that change nothing in the ledger of the following test."""
    newer = Tenure(5, "node-3", b"claim--5", b"claim--4")
    return {
        "read": m.Read(ATTEMPT, POLITY, 1, "leader"),
        "read of an unknown role": m.Read(ATTEMPT, POLITY, 1, "unknown"),
        "an older prepare": m.Prepare(ATTEMPT, POLITY, 1, "leader", ballot(2)),
        "the same prepare": m.Prepare(ATTEMPT, POLITY, 1, "leader", ballot(9)),
        "the same accept": m.Accept(ATTEMPT, POLITY, 1, "leader", ballot(9), newer),
        "an older accept": m.Accept(ATTEMPT, POLITY, 1, "leader", ballot(3), FILLED),
        "a refused stand": m.Stand(ATTEMPT, POLITY, 1, "leader", ballot(1), VACANCY, FILLED, ballot(30)),
        "an older announcement": m.Announce(POLITY, 1, "leader", ballot(8), FILLED),
        "the same announcement": m.Announce(POLITY, 1, "leader", ballot(9), newer),
        "another polity": m.Prepare(ATTEMPT, b"polity-2", 1, "leader", ballot(99)),
        "an older epoch": m.Prepare(ATTEMPT, POLITY, 0, "leader", ballot(99)),
        "an absurd round": m.Prepare(ATTEMPT, POLITY, 1, "leader", Ballot(2**61, b"proposer")),
        "list of roles": m.ListRoles(ATTEMPT, POLITY, 1, ""),
        "fetch": m.Fetch(ATTEMPT, DIGEST, 0),
        "a known page": m.Offer(ATTEMPT, b"d" * 16, 0, 2, b"half", False),
        "a page of a complete record": m.Offer(ATTEMPT, DIGEST, 0, len(PAGES), PAGES[0], False),
        "the entered record, chosen": m.Offer(ATTEMPT, DIGEST, 0, len(PAGES), PAGES[0], True),
    }


@pytest.mark.parametrize("what", messages_without_effect())
def test_a_message_that_changes_nothing_writes_nothing(path, what):
    other = open_ledger(path)  # Or closing the other connection would move the log into the file.
    with other.transaction(VOTER_LIST) as transaction:
        for page, data in enumerate(PAGES):
            transaction.save_page(DIGEST, page, len(PAGES), data)
        transaction.save_page(b"d" * 16, 0, 2, b"half")
        transaction.enter(transaction.me._replace(polity=POLITY, epoch=1, digest=DIGEST))
    newer = Tenure(5, "node-3", b"claim--5", b"claim--4")
    with other.transaction("leader") as transaction:
        transaction.save(Register(ballot(9), ballot(9), newer, ballot(9), newer))
    before = footprint(path)
    ledger = open_ledger(path)
    handler.answer(ledger, codec.encode(messages_without_effect()[what]))
    ledger.close()
    assert footprint(path) == before
    assert len(before) == 2
    # The footprint does show a change.
    handler.answer(other, codec.encode(m.Prepare(ATTEMPT, POLITY, 1, "leader", ballot(31))))
    assert footprint(path) != before
    other.close()


# Several processes at once


def test_a_read_shows_the_ledger_at_one_instant(path):
    """A reply with an old epoch and a newer state would count in the wrong epoch."""
    ledger = open_ledger(path)

    def change_both(pipe):
        writer = open_ledger(path)
        for number in itertools.count(1):
            with writer.transaction("leader") as transaction:
                transaction.enter(transaction.me._replace(epoch=number))
                transaction.save(transaction.register._replace(promised=ballot(number)))
            if pipe.poll():
                break
        pipe.send(number)

    epochs = set()
    with Child(change_both) as child:
        while len(epochs) < 100:
            me, register = ledger.view("leader")
            assert me.epoch == register.promised.round
            epochs.add(me.epoch)
        child.resume()
        assert child.receive() >= max(epochs)
    ledger.close()


def enter_next(ledger, data, epoch):
    """Make the ledger enter a record of this epoch that follows `data`, and return it."""
    before = voter_list_codec.decode_record(data)
    joint = before.joint_with(before.current) if epoch % 2 == 0 else before
    after = voter_list_codec.encode_record(joint._replace(epoch=epoch))
    assert offer_all(ledger, offers(after, chosen=True)).epoch == epoch
    return after


@pytest.mark.parametrize(
    ("epochs", "is_kept"), [((2,), True), ((2, 3), False), ((3,), False), ((4,), False), ((2, 4), False)]
)
def test_a_fast_vote_survives_only_into_the_joint_epoch_that_follows(ledger, epochs, is_kept):
    data = bootstrap_cluster(ledger)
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
    bootstrap_cluster(ledger)
    first, second = Ballot(3, b"proposer"), Ballot(5, b"proposer")
    vacancy = Tenure(2, None, b"vacancy-")
    head = (ATTEMPT, POLITY, 1)
    ask(ledger, m.Accept(*head, "voted", first, vacancy))
    ask(ledger, m.Stand(*head, "voted", first, vacancy, vacancy.filled_by("n1", b"claim---"), second))
    before = ledger.me(), ledger.register("voted")
    with suppress(ZeroDivisionError), ledger.transaction(VOTER_LIST) as transaction:
        transaction.enter(transaction.me._replace(epoch=3, digest=b"d" * 16))
        raise ZeroDivisionError
    assert (ledger.me(), ledger.register("voted")) == before


def test_a_replaced_voter_may_keep_more_roles_than_sqlite_takes_variables(tmp_path):
    ledger = open_ledger(tmp_path / "x.ledger")
    ledger._db._connection.setlimit(sqlite3.SQLITE_LIMIT_VARIABLE_NUMBER, 40)
    vacant = VACANT.filled_by("n1", b"claim--1").emptied(b"claim--2")
    register = m.Register(Ballot(9, b"attempt9"), Ballot(9, b"attempt9"), vacant)
    with ledger.transaction("left out") as transaction:
        transaction.save(register)
    kept = {f"role {number}": register for number in range(50)}
    with ledger.transaction(VOTER_LIST) as transaction:
        transaction.reset_to(VoterIdentity(b"voter--9", NO_POLITY, 0, b""), b"", kept)
    assert set(ledger.roles(limit=-1)) == set(kept)
    assert ledger.history("left out", 9, -1) == []
    ledger.close()


def test_a_voter_knows_the_last_term_in_which_a_run_has_ended(tmp_path):
    ledger = open_ledger(tmp_path / "x.ledger")
    bootstrap_cluster(ledger)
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
