"""What `polity agent` reports beside its votes."""

from __future__ import annotations

from polity_cli.devcluster import wait_for
from tests.cluster.commands import OK, ask
from tests.support.clusters import ClusterFactory


def test_agents_log_that_voters_of_another_polity_are_in_the_cluster(cluster: ClusterFactory) -> None:
    env = {"POLITY_TEND": "0.5"}
    left, right = (cluster(1, voters="agent", name_prefix=name, env=env).nodes[0] for name in ("l", "r"))
    for node in (left, right):
        assert ask(node, "found", "--expect", "1", "--min-votes", "1").code == OK
    left.join([right.bind_addr])
    logs = (left.voter_log, right.voter_log)
    wait_for(lambda: all("two polities meet" in log.read_text() for log in logs), 30, "both agents to log it")
