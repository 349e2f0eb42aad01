"""Waiting for a condition."""

import pytest

from polity_cli.devcluster import wait_for
from polity_cli.errors import SerfTimeout


def test_a_wait_times_out_and_reports_the_condition() -> None:
    with pytest.raises(SerfTimeout, match=r"waited 0\.05 s for the moon; there was a cloud"):
        wait_for(lambda: False, 0.05, "the moon", seen=lambda: "there was a cloud")
    assert wait_for(lambda: "moon", 0, "the moon") == "moon"
