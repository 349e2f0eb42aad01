"""The limits of a job."""

import pytest

from polity_cli.errors import BadInput
from polity_cli.roles.run.spec import MAX_CLOCK_RATE_RATIO, Bounds


@pytest.mark.parametrize("lease_s", [1, 2, 3, 10, 86_400])
def test_a_command_ends_within_its_lease_on_the_worst_clocks(lease_s):
    bounds = Bounds.of_lease(lease_s)
    bounds.check()
    assert bounds.longest_s * MAX_CLOCK_RATE_RATIO < bounds.lease_s == lease_s


def test_a_grace_period_too_short_for_two_lease_renewals_is_refused() -> None:
    Bounds(5.0, 10.0, 1.0).check()
    with pytest.raises(BadInput, match="a grace period of 9 s is too short"):
        Bounds(5.0, 9.0, 1.0).check()


def test_the_lease_outlasts_a_command_whose_node_has_the_slowest_clock() -> None:
    for bounds in (Bounds(), Bounds(grace_s=3600.0)):
        command_ends_s = bounds.longest_s / 0.9
        next_begins_s = bounds.lease_s / 1.1
        assert next_begins_s > command_ends_s
