"""Machines that are up and can reach each other rejoin without an operator."""

import pytest

from tests.real.hosts.hosts import SERF, wait_for
from tests.real.hosts.outages import rejoining

pytestmark = pytest.mark.release


@pytest.mark.parametrize(("size", "way"), [(3, "in turn"), (3, "by name"), (5, "at once")])
def test_elections_succeed_once_a_majority_is_back_after_random_outages(site_of, size, way):
    site = site_of(size)
    rejoining.set_up(site, way)
    story = rejoining.Outages(site, f"1 {size} {way}")
    story.round()
    story.round()


@pytest.mark.alone
def test_hook_only_nodes_rejoin_without_the_first_node_and_after_a_long_partition(site_of):
    site = site_of(3)
    rejoining.set_up(site, "at once", "--hook")
    db1, db2, db3 = site.hosts
    for host in (db2, db3):
        host.do("systemctl stop serf")
    site.pull_plug(db1)
    db2.do("systemctl start serf")
    wait_for(lambda: db2.run(f"{SERF} members").returncode == 0, 60, "Serf on db2")
    db3.do("systemctl start serf")

    def members():
        return [host.run(f"{SERF} members").stdout.count("db") for host in (db2, db3)]

    wait_for(lambda: members() == [2, 2], rejoining.LIMIT_S, "db2 and db3 to meet, without any command")
    rejoining.await_decisions([db2, db3], "the restart")
    site.cut(db3)
    wait_for(lambda: members() == [1, 1], 90, "Serf to forget")
    site.heal(db3)
    wait_for(lambda: members() == [2, 2], rejoining.LIMIT_S, "db2 and db3 to meet again")
    calling = "grep -l 'membership.hook_proces[s]' /proc/[0-9]*/cmdline"
    wait_for(lambda: not db2.run(calling).stdout + db3.run(calling).stdout, 30, "only Serf to run")
