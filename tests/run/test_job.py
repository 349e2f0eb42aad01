"""The limits of a job."""

from __future__ import annotations

import pytest

from polity_cli.config.failover import FailoverPolicy
from polity_cli.errors import BadInput
from polity_cli.run.job import Bounds


def test_limits_that_let_the_command_outlive_the_role_are_refused() -> None:
    bounds = Bounds(5.0, 30.0, 10.0)
    for delay_s in (0.0, 39.9, 40.0):
        with pytest.raises(BadInput) as caught:
            bounds.check(FailoverPolicy("job", takeover_delay=delay_s))
        said = (
            f"--grace and --kill-grace are 40 s together, and takeover_delay of [roles.job] is {delay_s:g} s"
        )
        assert str(caught.value).startswith(said)
        assert "set takeover_delay above 40 s on all nodes" in caught.value.hint
    bounds.check(FailoverPolicy("job", takeover_delay=40.1))
    bounds.check(FailoverPolicy("job"))  # the defaults fit together


def test_a_grace_too_short_for_two_confirmations_is_refused() -> None:
    Bounds(5.0, 10.0, 1.0).check()
    with pytest.raises(BadInput, match="a grace of 9 s leaves no room"):
        Bounds(5.0, 9.0, 1.0).check()


def test_the_lease_outlasts_a_command_whose_node_has_the_slowest_clock() -> None:
    for bounds in (Bounds(), Bounds(grace_s=3600.0)):
        command_ends_s = bounds.longest_s / 0.9
        next_begins_s = bounds.lease_s / 1.1
        assert next_begins_s > command_ends_s
