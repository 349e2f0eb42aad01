"""A change of the voters neither shortens a lease, nor makes a role wait for the lease of another role."""

import pytest

from tests.proofs.checkers.operation import Violation
from tests.proofs.simulation.runs import changes
from tests.proofs.simulation.runs.changes import beside_a_long_lease, under_a_command
from tests.proofs.simulation.runs.schedule import simulate
from tests.proofs.simulation.runs.takeover_bugs import RECALLED, under_a_bound

SHARE = 50
"""One of these schedules is run for this many of `--schedules`."""


@pytest.mark.parametrize("seed", range(4))
def test_a_service_is_back_after_its_own_lease(seed):
    assert simulate(seed, beside_a_long_lease(seed)).takeovers == 1


@pytest.mark.seeded
@pytest.mark.slow
@pytest.mark.parametrize("draw", [under_a_command, beside_a_long_lease])
def test_invariants_hold_under_random_voter_changes(request, draw):
    first, count = (request.config.getoption(it) for it in ("--first-seed", "--schedules"))
    for seed in range(first, first + count // SHARE):
        simulate(seed, draw(seed))


@pytest.mark.parametrize(
    ("plant", "schedule", "promise"),
    [
        (changes.the_earliest_term_is_handed_on, under_a_command(164), "R2"),
        (changes.leases_that_do_not_fit_are_dropped, under_a_command(2), "R2"),
        (changes.silent_voters_have_no_leases, under_a_bound(*RECALLED), "R2"),
        (changes.no_lease_keeps_its_role, beside_a_long_lease(0), "T5"),
    ],
    ids=lambda value: getattr(value, "__name__", ""),
)
def test_an_injected_bug_is_found(monkeypatch, plant, schedule, promise):
    """`takeover_bugs.py` has schedules for the other bugs of `changes.py`."""
    simulate(schedule.seed, schedule)
    plant(monkeypatch)
    with pytest.raises(Violation, match=f"^{promise}: "):
        simulate(schedule.seed, schedule)
