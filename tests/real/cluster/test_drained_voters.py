"""A drained `--vote` voter that is gone loses its vote, except in a rolling reboot."""

import pytest

from tests.real.cluster.autoscaling import OPTIONS, wait_for_agents, wait_for_voters
from tests.real.cluster.commands import ask, ok


@pytest.mark.slow
def test_a_spare_replaces_a_drained_voter_unless_that_is_rebooting(cluster):
    made = cluster(5, **OPTIONS)
    n1, *_, n4, n5 = made.nodes
    wait_for_agents(made)
    ok(ask(n1, "elect", "report"))
    ok(ask(n4, "drain", "--reason", "rolling-reboot"))
    ok(ask(n5, "drain"))
    made.add_node()
    wait_for_agents(made)
    n4.leave()  # the longest absence would otherwise get the only spare
    n5.leave()
    wait_for_voters(n1, "n1 n2 n3 n4 n6")
