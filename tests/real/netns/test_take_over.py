"""A service with `--lease 2` comes back on another host. `scripts/bench takeover` measures how soon."""

import pytest

from tests.real.cluster.commands import LOST
from tests.real.netns.outages import PARTITION, POWER_CUT, outage_s, service


@pytest.mark.slow
def test_a_service_moves_after_a_partition_and_a_power_cut_and_never_runs_twice(networks, tmp_path):
    with service(tmp_path) as runs:
        outage_s(runs, PARTITION)
        outage_s(runs, POWER_CUT)
        assert runs.evaluate(instant_s=0).handovers >= 2
        assert runs.codes[LOST], "the run on the isolated host ended its command"
