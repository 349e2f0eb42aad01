"""Simulated rollbacks of service changes keep the invariants listed in `rollbacks.py`."""

import pytest

from tests.proofs.simulation.runs import rollbacks

SEEDS = [0, 1, *(pytest.param(seed, marks=pytest.mark.release) for seed in range(2, 6))]
pytestmark = [pytest.mark.slow, pytest.mark.parametrize("seed", SEEDS)]


def test_an_undone_adoption_keeps_running_and_gets_no_standby(seed):
    world = rollbacks.play(rollbacks.draw_early_failure(seed))
    assert (world.is_undone, world.is_standby_added, world.starts, world.resets) == (True, False, [], [])


def test_an_adoption_that_fails_after_add_has_exited_stays_managed(seed):
    world = rollbacks.play(rollbacks.draw_late_failure(seed))
    assert (world.is_undone, world.is_standby_added, world.stops) == (False, True, ["n0"])


def test_an_appended_unit_may_be_unmanaged_unless_a_standby_has_it(seed):
    assert rollbacks.play(rollbacks.draw_appended_adoption(seed)).may_undo == (seed % 2 == 0)


def test_an_appended_unit_gets_its_start_period(seed):
    assert rollbacks.play(rollbacks.draw_warm_up(seed)).replacements == 1 + seed % 2
