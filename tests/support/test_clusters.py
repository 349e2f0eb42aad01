"""A test's cluster leaves nothing behind that could reach the next one."""

import pytest

from polity_cli.devcluster import wait_for
from tests.support.clusters import commands_of, started_cluster, wait_until_voting


@pytest.mark.serf
@pytest.mark.slow
def test_the_watchdog_of_a_killed_run_ends_with_the_cluster():
    with started_cluster(1, voters="agent") as cluster:
        (node,) = cluster.nodes
        wait_until_voting([node])
        assert node.polity("found", "--expect", "1", "--min-votes", "1").returncode == 0
        # The command ignores its stop signal, so the watchdog waits.
        command = "trap '' TERM; echo started; exec sleep 60"
        with node.popen("run", "web", "--kill-grace", "60", "--", "sh", "-c", command) as run:
            assert run.stdout.readline() == "started\n"
        node.kill()
        assert commands_of(node)
    wait_for(lambda: not commands_of(node), 20, "the watchdog to end")
