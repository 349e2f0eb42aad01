"""Running voters that a real Serf agent shows as leaving. The simulation only assumes that state."""

import pytest

from polity_cli.devcluster import wait_for
from tests.real.cluster.commands import ask, bootstrapped, ok
from tests.real.netns.cluster import NetCluster
from tests.support.clusters import wait_until_voting


@pytest.mark.slow
@pytest.mark.usefixtures("networks")
def test_voters_that_have_missed_a_force_leave_are_not_called_silent():
    with NetCluster(3, voters="agent") as nodes:
        wait_until_voting(nodes.nodes)
        n1 = bootstrapped(nodes)["n1"]
        wait_for(lambda: "n1, n2, n3 can be reached" in n1.polity("doctor").stdout, 60, "direct connections")
        nodes.block_udp()  # so that the others cannot refute it. Serf's probes fall back to TCP
        with n1.serf() as serf:
            serf.force_leave("n2")
            serf.force_leave("n3")
        voters = ok(ask(n1, "voters")).data["voters"]
        assert [voter["node"] for voter in voters if voter["answers"]] == ["n1", "n2", "n3"]
        assert n1.members() == {"n1": "alive", "n2": "leaving", "n3": "leaving"}
