"""Registers and histories in a ledger, and the forgotten roles that it leaves behind."""

import sqlite3
import tempfile

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from polity_cli.core.consensus import horizon
from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.ballot import Ballot
from polity_cli.core.consensus.history import HistoryEntry
from polity_cli.core.consensus.quorum import QuorumPercentage
from polity_cli.core.consensus.tenure import FORGOTTEN, VACANT, VOTER_LIST, Tenure
from polity_cli.core.voter import handler
from polity_cli.core.voter.ledger import Ledger
from polity_cli.core.wire import codec, voter_list_codec
from tests.core.voter.voters import (
    POLITY,
    accept,
    bootstrap_cluster,
    history_of,
)
from tests.proofs.simulator.memory_ledger import MemoryLedger
from tests.proofs.simulator.source import replace_source
from tests.proofs.simulator.voter_lists import THREE, enter, first_voter_list
from tests.support import strategies as some
from tests.support.ledgers import (
    ballot,
    open_ledger,
)

FIRST = first_voter_list(THREE)
JOINT = FIRST.joint_with(FIRST.current._replace(rule=QuorumPercentage(0.6, 1)))
HELD = VACANT.filled_by("n1", b"elected!")
GONE = HELD.emptied(b"recalled").forgotten(FORGOTTEN + b"gone")
ABOVE = horizon.at(20, 6)


def accept_in(ledger, epoch, role, number, tenure):
    return handler.handle(ledger, m.Accept(b"attempt!", FIRST.polity, epoch, role, ballot(number), tenure))


def offer(ledger, record, *, chosen):
    data = voter_list_codec.encode_record(record)
    digest = voter_list_codec.digest(data)
    handler.handle(ledger, m.Offer(b"attempt!", digest, 0, 1, data, chosen))
    return digest.hex()


def prepare_to_end(ledger):
    """The voter knows a forgotten role and one that is held, and has the last record of the change."""
    enter(ledger, FIRST)
    accept_in(ledger, 1, "gone", 19, GONE)
    accept_in(ledger, 1, "stale", 3, HELD)
    enter(ledger, JOINT)
    accept_in(ledger, 2, "kept", 25, HELD)
    return Tenure(3, offer(ledger, JOINT.completed(), chosen=False), b"a change", horizon.packed(ABOVE))


def test_registers_below_the_horizon_read_as_vacant_and_are_deleted_with_the_next_voter_list(ledger):
    last = prepare_to_end(ledger)
    state = accept_in(ledger, 2, VOTER_LIST, 30, last)
    assert (state.accepted, state.confirmed_ballot) == (ballot(30), ABOVE)
    for role in ("gone", "stale"):
        register = ledger.register(role)
        assert (register.promised, register.accepted, register.tenure.term) == (ABOVE, ABOVE, 6)
    assert ledger.register("unknown").confirmed == VACANT, "the horizon is not known to be chosen yet"
    offer(ledger, JOINT.completed(), chosen=True)
    assert ledger.roles() == ["kept"]
    assert ledger.register("kept").tenure == HELD
    assert {ledger.register(role).confirmed.term for role in ("gone", "unknown")} == {6}


def test_a_horizon_is_refused_if_more_was_promised_for_a_role_below_it(ledger):
    last = prepare_to_end(ledger)
    handler.handle(ledger, m.Prepare(b"attempt!", FIRST.polity, 2, "gone", ballot(22)))
    assert isinstance(accept_in(ledger, 2, VOTER_LIST, 30, last), m.Refusal)


def test_a_lower_horizon_is_refused(ledger):
    """A coordinator of an earlier version proposes none."""
    last = prepare_to_end(ledger)
    accept_in(ledger, 2, VOTER_LIST, 30, last)
    for after in (b"", horizon.packed(horizon.at(19, 6))):
        assert isinstance(accept_in(ledger, 2, VOTER_LIST, 31, last._replace(after=after)), m.Refusal)


def test_a_ledger_with_a_stored_horizon_trigger_can_still_vote(tmp_path):
    path = str(tmp_path / "ledger")
    Ledger.open(path, "n0").close()
    stored = sqlite3.connect(path)
    stored.execute(
        "CREATE TRIGGER horizon BEFORE INSERT ON register BEGIN SELECT polity_knows_the_horizon(); END"
    )
    stored.close()
    ledger = Ledger.open(path, "n0")
    accept_in(ledger, 2, VOTER_LIST, 30, prepare_to_end(ledger))
    offer(ledger, JOINT.completed(), chosen=True)
    assert [len(ledger.history(role, 99, 9)) for role in ("gone", "stale")] == [0, 1]
    ledger.close()


def announce(ledger, number, tenure):
    handler.answer(ledger, codec.encode(m.Announce(POLITY, 1, "leader", ballot(number), tenure)))


def test_the_history_lists_pending_and_committed_holder_changes_with_reasons(
    ledger,
):
    bootstrap_cluster(ledger)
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


def test_the_history_of_a_role_has_four_hundred_terms(tmp_path):
    ledger = open_ledger(tmp_path / "x.ledger")
    bootstrap_cluster(ledger)
    accept(ledger, 1, VACANT.filled_by("n1", b"claim--1"), role="another")
    for term in (1, 400, 401, 402):
        accept(ledger, term, Tenure(term, "n1", b"%08d" % term))
    assert [seen.term for seen in history_of(ledger)[0]] == [402, 401, 400]
    assert [seen.term for seen in history_of(ledger, "another")[0]] == [1]
    ledger.close()


def test_the_latest_slots_and_their_results_are_kept_beyond_four_hundred_terms(tmp_path):
    ledger = open_ledger(tmp_path / "x.ledger")
    bootstrap_cluster(ledger)
    for number in range(1, 17):  # every ten terms a slot, its end, and a tenure without a slot
        slot, before, term = str(number), str(number - 1), 10 * number
        accept(ledger, term, Tenure(term, "n1", b"%08d" % term, slot=slot, after_slot=before))
        accept(ledger, term + 1, Tenure(term + 1, None, b"its end!", slot=slot))
        accept(ledger, term + 4, Tenure(term + 4, "n1", b"by hand!", slot=slot, after_slot=slot))
    accept(ledger, 1000, Tenure(1000, "n1", b"by hand!", slot="16", after_slot="16"))
    kept = [seen.term for seen in ledger.history("leader", 2000, 100)]
    assert kept == [1000, *(term + step for term in range(160, 20, -10) for step in (1, 0))]
    ledger.close()


def test_the_first_failure_of_a_service_stays_until_the_service_has_recovered(tmp_path, monkeypatch):
    ledger = open_ledger(tmp_path / "x.ledger")
    bootstrap_cluster(ledger)

    def run(term, minute, reason):
        replace_source(monkeypatch, time=lambda: 60 * minute)
        accept(ledger, term, Tenure(term, "n1", b"%08d" % term))
        accept(ledger, term + 1, Tenure(term + 1, None, b"its end!"), reason)
        return [seen.term for seen in ledger.history("leader", term - 400, 100)]

    run(1, 0, "unhealthy: long ago")
    run(3, 100, "unhealthy: the first cause")
    for term in range(5, 1000, 40):
        kept = run(term, 100 + term, "unhealthy: again")
    assert kept == [4, 3]
    assert run(1001, 1100, "stopped by SIGTERM (exit code 0)") == [4, 3]
    assert run(1003, 1200, "stopped by SIGTERM (exit code 0)") == []
    ledger.close()


@pytest.mark.parametrize("says_s", [-62_135_596_800.0, 1e18])
def test_an_absurd_wall_clock_does_not_prevent_history(tmp_path, monkeypatch, says_s):
    replace_source(monkeypatch, time=lambda: says_s)
    ledger = open_ledger(tmp_path / "x.ledger")
    bootstrap_cluster(ledger)
    accept(ledger, 1, VACANT.filled_by("n1", b"claim--1"))
    assert [seen.term for seen in history_of(ledger)[0]] == [1]
    ledger.close()


@given(
    st.lists(st.tuples(some.roles, some.registers()), min_size=1, max_size=4)
    | st.tuples(st.tuples(st.just(VOTER_LIST), some.voter_list_registers()))
)
@settings(max_examples=40)
def test_any_register_is_read_as_it_was_saved(saved):
    with tempfile.TemporaryDirectory() as folder:
        for ledger in (open_ledger(f"{folder}/a.ledger"), MemoryLedger(b"voter--1")):
            for role, register in saved:
                with ledger.transaction(role) as transaction:
                    transaction.save(register)
                    assert transaction.register == register
            for role, register in dict(saved).items():
                found = ledger.register(role)
                assert found == register
                assert list(map(type, found)) == [Ballot, Ballot, Tenure, Ballot, Tenure]
            ledger.close()
