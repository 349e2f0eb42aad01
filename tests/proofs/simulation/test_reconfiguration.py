"""Random and scripted schedules in which the voter set changes.

More of the random ones: `python -m tests.proofs.simulation --changes --random 10000`.
"""

from collections import Counter

import pytest

from polity_cli.core.consensus import horizon
from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.ballot import ZERO
from polity_cli.core.consensus.messages import RunningLease
from polity_cli.core.consensus.operation import OperationPhase, Purpose, Verdict
from polity_cli.core.consensus.reconfiguration_state import ReconfigurationPhase as ChangePhase
from polity_cli.core.consensus.reconfiguration_state import ReconfigurationVerdict as ChangeVerdict
from polity_cli.core.consensus.tenure import VOTER_LIST, is_joint_epoch
from polity_cli.core.voter import handler
from polity_cli.core.wire import codec
from tests.proofs.planted_bugs.registry import all_bugs
from tests.proofs.simulation.campaign import CHANGES, Totals, shape_of
from tests.proofs.simulation.random_schedule import run_schedule
from tests.proofs.simulation.reconfiguration_scenarios import (
    an_election_goes_on_while_the_voter_list_changes,
)
from tests.proofs.simulation.scripted import Script
from tests.proofs.simulation.sqlite_ledgers import SqliteLedgers
from tests.proofs.simulator.memory_ledger import MemoryLedger
from tests.proofs.simulator.voter_lists import CHANGING, FOUR, ONE, enter


@pytest.mark.slow
def test_schedules_with_changes_reach_every_verdict_and_phase():
    totals = Totals()
    died, epochs, went_on, tombstones = set(), set(), 0, 0
    for seed in range(10_000, 10_160):  # not those of `test_simulation.py`
        schedule = run_schedule(seed, shape_of(seed, CHANGES))
        totals.count(schedule)
        died |= {op.state.phase for op in schedule.changes if op.stopped}
        epochs |= {op.state.voter_list.epoch for op in schedule.operations if op.outcome is not None}
        went_on += sum(op.state.voter_list.epoch > op.voter_list.epoch for op in schedule.operations)
        tombstones += sum(len(op.state.roles.forgotten) for op in schedule.changes)
        ledgers = map(schedule.net.ledger, schedule.net.voters())
        assert {horizon.accepted(ledger.register(VOTER_LIST)) for ledger in ledgers} == {ZERO}
    assert tombstones >= 20
    assert set(totals.changes) == {*ChangeVerdict, None}
    seldom = {ChangePhase.READ, ChangePhase.LEARN, ChangePhase.YIELD}
    with_leases = {ChangePhase.SURVEY, ChangePhase.LEASE}  # see the next test
    assert died >= {*ChangePhase} - seldom - with_leases - {ChangePhase.DONE}
    assert epochs >= {1, 2, 3, 5}, "operations end in stable and in joint epochs"
    assert went_on >= 50
    assert totals.events["list"] >= 50


@pytest.mark.slow
def test_invariants_hold_when_changes_carry_leases_over(monkeypatch):
    monkeypatch.setattr(MemoryLedger, "leased_s", lambda _: 41)
    monkeypatch.setattr(MemoryLedger, "running_leases", lambda _: [RunningLease("job", "n0", 1, 41_000)])
    passed_on = 0
    for seed in range(120):
        schedule = run_schedule(seed, shape_of(seed, CHANGES))
        passed_on += sum(op.state.roles.leased_s == 41 for op in schedule.changes)
    assert passed_on >= 100


def test_schedules_with_changes_are_deterministic_on_real_ledgers_too(tmp_path):
    for seed, shape in enumerate(("3-others", "1-3", "5-3")):
        first = run_schedule(seed, shape, transcript=True).checker.transcript
        assert first
        assert first == run_schedule(seed, shape, transcript=True).checker.transcript
        folder = tmp_path / shape
        folder.mkdir()
        ledgers = SqliteLedgers(folder)
        assert first == run_schedule(seed, shape, transcript=True, ledgers=ledgers).checker.transcript
        ledgers.close()


@pytest.mark.slow
@pytest.mark.parametrize("every", [2, 4])
def test_invariants_hold_in_changes_among_voters_that_answer_no_batch(every, monkeypatch):
    """Half of the voters, or a minority, never answer messages about several roles."""
    kinds: Counter[type] = Counter()
    shipped = handler.answer

    def answer(ledger, data, *reply_bytes):
        message = codec.decode_message(data)
        kinds[type(message)] += 1
        if isinstance(message, m.PrepareMany | m.AcceptMany) and ledger.me().voter[-1] % every == 0:
            raise codec.Garbled
        return shipped(ledger, data, *reply_bytes)

    monkeypatch.setattr(handler, "answer", answer)
    for seed in range(1000, 1060):
        run_schedule(seed, shape_of(seed, CHANGES))
    assert kinds[m.PrepareMany] > 500
    assert (kinds[m.AcceptMany] > 100) == (every == 4)


def test_invariants_hold_for_roles_carried_over_before_the_joint_epoch(monkeypatch):
    """As with agents and many roles."""
    monkeypatch.setattr("polity_cli.core.consensus.reconfiguration_state._MANY_ROLES_BYTES", 0)
    epochs: Counter[bool] = Counter()
    shipped = handler._receive_many

    def receive_many(ledger, message):
        epochs[is_joint_epoch(message.epoch)] += 1
        return shipped(ledger, message)

    monkeypatch.setattr(handler, "_receive_many", receive_many)
    for seed in range(2000, 2040):
        run_schedule(seed, shape_of(seed, CHANGES))
    assert min(epochs[False], epochs[True]) > 50


@pytest.mark.slow
@pytest.mark.parametrize("shape", ["3-4", "4-3", "5-3", "3-replaced"])
def test_invariants_hold_when_multi_page_voter_lists_are_sent_as_deltas(shape, monkeypatch):
    kinds: Counter[type] = Counter()
    shipped = handler.handle

    def handle(ledger, message):
        kinds[type(message)] += 1
        return shipped(ledger, message)

    monkeypatch.setattr(codec, "PAGE_BYTES", 48)
    monkeypatch.setattr(handler, "handle", handle)
    for seed in range(32):
        run_schedule(seed, shape)
    assert kinds[m.Delta] > 500
    assert kinds[m.Offer] > 500


# Scripted schedules.


@pytest.mark.slow
@pytest.mark.parametrize("harmless", ["", "a_ballot_goes_on_in_the_next_epoch"])
def test_an_election_can_proceed_at_any_step_of_a_change(harmless, monkeypatch):
    if harmless:
        all_bugs()[harmless].plant(monkeypatch)
    steps = 0
    while an_election_goes_on_while_the_voter_list_changes(Script("3-others"), steps):
        steps += 1
    assert steps > 60


def _vote_unseen(script, stand, lists, joint):
    """A stand before the change reaches no old voter that lists roles, but a fast quorum of the new voters.

    `stand` vote before the change, and `lists` let it go on: the role is not carried over. In the joint epoch
    an accept, which was right to ignore that stand, reaches only the last of `lists`, after the promises of
    `joint`.
    """
    last = (*stand, lists[-1])
    for node in stand:
        if not script.net.ledger(f"n{node}").me().epoch:
            enter(script.net.ledger(f"n{node}"), script.first)
            script.checker.check_all(f"n{node}")
    first = script.elect(stand[0])
    for node in stand:
        script.talk(first, (node,), until=lambda node=node: script.register(node).accepted.is_fast)
    change = script.change(lists[0])
    everybody = tuple(sorted({*lists, *last}))
    script.talk(change, lists, until=lambda: change.state.voter_list.is_joint)
    script.talk(change, everybody, until=lambda: change.state.phase is not ChangePhase.ENTER)
    script.talk(change, everybody, until=lambda: change.state.phase is ChangePhase.PREPARE)
    second = script.begin(Purpose.ELECT, lists[-1], floor=9, hint=False)
    script.talk(second, joint, until=lambda: second.state.phase is OperationPhase.ACCEPT)
    script.reach(second, lists[-1], back=False)
    script.talk(change, everybody)
    script.talk(first, stand)
    third = script.begin(Purpose.ELECT, lists[-1], floor=19, hint=False)
    script.talk(third, (lists[-1], *stand[:2]))
    script.evaluate()
    outcomes = [op.outcome for op in (first, second, third)]
    assert [o.verdict for o in outcomes if o is not None].count(Verdict.WON) == 1


def test_votes_of_nodes_not_yet_in_the_voter_set_decide_nothing(monkeypatch):
    monkeypatch.setitem(CHANGING, "1-4", (ONE, FOUR))
    _vote_unseen(Script("1-4"), (1, 2, 3), (0,), (0, 1, 2))


def test_votes_of_voters_that_stay_while_others_leave_decide_nothing():
    _vote_unseen(Script("7-4"), (4, 5, 6), (0, 1, 2, 3), (0, 3, 4, 5))


def test_a_change_begins_with_a_quorum_in_which_one_voter_has_missed_the_horizon():
    """n3 was away during the first change, and n1 is dead during the second."""
    script = Script("4-3")
    for purpose in (Purpose.ELECT, Purpose.RECALL, Purpose.FORGET):
        script.talk(script.begin(purpose, 0), (0, 1, 2))
    first = script.change(0, floor=50, raises=True)
    script.talk(first, (0, 1, 2))
    script.first = first.outcome.voter_list
    second = script.change(2, target=2)
    script.talk(second, (0, 2, 3))
    assert second.outcome is not None
    assert second.outcome.verdict is ChangeVerdict.CHANGED
    election = script.begin(Purpose.ELECT, 0)
    script.talk(election, (0, 2))
    script.expect(election, Verdict.WON, 7)


def test_an_operation_goes_on_waiting_when_nobody_answers():
    script = Script("3-others")
    op = script.query(0)
    script.talk(op, ())
    assert op.is_active
    assert len(op.sent) > 1
