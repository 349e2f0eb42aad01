"""Voter changes while the voters are upgraded one by one."""

import pytest

from polity_cli.core.consensus import horizon
from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.ballot import ZERO, Ballot
from polity_cli.core.consensus.operation import Purpose, Verdict
from polity_cli.core.consensus.reconfiguration_state import ReconfigurationPhase as Phase
from polity_cli.core.consensus.tenure import VOTER_LIST
from polity_cli.core.voter import handler
from tests.proofs.simulation.campaign import CHANGES, shape_of
from tests.proofs.simulation.earlier_version import MixedLedgers, answer, mixed_schedule, upgrade
from tests.proofs.simulation.scripted import Script
from tests.proofs.simulation.sqlite_ledgers import SqliteLedgers
from tests.proofs.simulator.voter_lists import (
    CHANGING,
    ONE,
    POLITY,
    ROLE,
    THREE,
    enter,
    entered_record,
    first_voter_list,
    majority_of,
    voter_id,
)


@pytest.fixture
def script(monkeypatch):
    """A change has left a forgotten role behind. n2 is of the first version, and has accepted its record."""
    monkeypatch.setitem(CHANGING, "1-3-others", (ONE, THREE, majority_of(0, 2, 3)))
    script = Script("1-3-others", MixedLedgers(2), answer)
    for purpose in (Purpose.ELECT, Purpose.RECALL, Purpose.FORGET):
        script.talk(script.begin(purpose, 0), (0,))
    script.talk(script.change(0, floor=50, raises=True), (0, 1, 2))
    assert _horizon(script, 2) == _horizon(script, 0) != ZERO
    return script


def _horizon(script, voter):
    return horizon.accepted(script.net.ledger(f"n{voter}").register(VOTER_LIST))


def _second_change(script):
    script.first = entered_record(script.net.ledger("n0"))
    return script.change(0, target=2, floor=70)


def test_an_upgraded_voter_does_not_count_for_a_horizon_against_its_promise(script):
    """n2 and n3 would be a quorum that knows nothing of the forgotten role, and give out term 1 again."""
    lost = script.begin(Purpose.RECALL, 0, floor=60, hint=False)
    script.reach(lost, 2, back=False)
    lost.stop()
    upgrade(script.checker, "n2")
    change = _second_change(script)
    script.talk(
        change,
        (0, 1, 3),
        until=lambda: change.state.phase is Phase.ACCEPT and change.state.voter_list.is_joint,
    )
    script.lose(change)
    script.talk(change, (0, 2))
    script.lose(change)
    election = script.begin(Purpose.ELECT, 2, hint=False, floor=80)
    script.talk(election, (2, 3))
    script.talk(election, range(4))
    script.expect(election, Verdict.WON, 7)


def test_an_upgraded_voter_keeps_its_horizon_in_the_next_change(script):
    upgrade(script.checker, "n2")
    change = _second_change(script)
    script.talk(change, (0, 2, 3), until=lambda: change.state.voter_list.is_joint)
    assert _horizon(script, 2) == _horizon(script, 0)


def test_a_late_prepare_does_not_make_an_upgraded_voter_count_for_a_horizon():
    """n2 has stored the horizon against its promise for the role, and n1 knows nothing of either."""
    script = Script("1-3", MixedLedgers(2), answer)
    for purpose in (Purpose.ELECT, Purpose.RECALL, Purpose.FORGET):
        script.talk(script.begin(purpose, 0), (0,))
    change = script.change(0, floor=50, raises=True)
    script.talk(
        change, (0, 1), until=lambda: change.state.phase is Phase.PREPARE and change.state.voter_list.is_joint
    )
    prepare = len(change.sent) - 1
    script.talk(change, (0, 1, 2), until=lambda: change.state.phase is Phase.ACCEPT)
    script.reach(script.begin(Purpose.RECALL, 0, floor=60, hint=False), 2, back=False)
    script.reach(change, 0, 2)
    upgrade(script.checker, "n2")
    script.reach(change, 2, nth=prepare)
    assert change.state.phase is Phase.ACCEPT


@pytest.mark.slow
def test_invariants_hold_under_random_voter_changes_during_an_upgrade():
    upgraded = 0
    for seed in range(270, 320):
        schedule = mixed_schedule(seed, shape_of(seed, CHANGES))
        schedule.run()
        upgraded += schedule.events["is upgraded"]
    assert upgraded > 40


def test_a_ledger_deletes_what_is_below_a_kept_horizon_when_it_adopts_the_next_voter_list(tmp_path):
    ledgers = SqliteLedgers(tmp_path)
    ledger, first = ledgers.new(voter_id(0)), first_voter_list(THREE)
    enter(ledger, first)
    handler.handle(ledger, m.Prepare(b"attempt1", POLITY, 1, ROLE, Ballot(1, b"attempt1")))
    above = horizon.at(4, 6)
    with ledger.transaction(VOTER_LIST) as transaction:
        transaction.save(m.Register(confirmed_ballot=above, confirmed=horizon.vacancy(above)))
    enter(ledger, first.joint_with(ONE.voter_set))
    assert ledger.roles() == []
    ledgers.close()
