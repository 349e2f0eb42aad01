"""Changes of the voters keep the invariants of `lease_pages.py`."""

import pytest

from tests.proofs.simulation.lease_pages import simulate

SHARE = 10
"""One of these schedules is run for this many of `--schedules`."""


@pytest.mark.seeded
def test_the_invariants_hold(request):
    first, count = (request.config.getoption(it) for it in ("--first-seed", "--schedules"))
    for seed in range(first, first + count // SHARE):
        simulate(seed)
