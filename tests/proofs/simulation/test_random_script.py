"""Random scripts about a forgotten role."""

import pytest

from polity_cli.core.consensus.ballot import ZERO
from polity_cli.core.consensus.operation import OperationPhase, Purpose, Verdict
from tests.proofs.simulation.random_script import run_script
from tests.proofs.simulation.scripted import Script
from tests.proofs.simulator.voter_lists import entered_record


@pytest.mark.parametrize("seeds", [range(40), pytest.param(range(40, 300), marks=pytest.mark.release)])
def test_invariants_hold_while_voters_know_different_horizons(seeds):
    different = handed_on = only_new = 0
    for script in map(run_script, seeds):
        known, changes = set(script.horizons()), script.checker.changes
        different += script.had_different_horizons
        handed_on += any(not op.raises and op.state.inherited.exists for op in changes)
        if not any(op.raises for op in changes):
            only_new += 1
            assert known == {ZERO}
    assert different > (len(seeds) - only_new) / 4
    assert min(handed_on, only_new) > len(seeds) / 20


def test_the_same_seed_gives_the_same_script():
    assert run_script(3, verbose=True).transcript == run_script(3, verbose=True).transcript


def test_the_checker_accepts_a_term_above_the_horizon_that_only_its_recall_has_chosen():
    script = Script("3-4")
    for purpose in (Purpose.ELECT, Purpose.RECALL, Purpose.FORGET):
        script.talk(script.begin(purpose, 0), (0, 1, 2))
    change = script.change(0, floor=50, raises=True)
    script.talk(
        change, range(4), lambda: change.state.voter_list.is_joint and change.state.phase.name == "ACCEPT"
    )
    script.reach(change, 0, back=False)
    assert entered_record(script.net.ledger("n0")).is_joint
    election = script.elect(1, floor=60)
    script.talk(election, (0, 1, 3), lambda: election.state.phase is OperationPhase.ACCEPT)
    script.reach(election, 1, back=False)
    recall = script.begin(Purpose.RECALL, 1, floor=70)
    script.talk(recall, (1, 2, 3))
    script.expect(recall, Verdict.RECALLED, 8)
