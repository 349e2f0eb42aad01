"""A supervisor that starts before its node has rejoined the cluster."""

from contextlib import closing

import pytest

from polity_cli.devcluster import wait_for
from tests.real.hosts.outages.stage import Stage

pytestmark = [pytest.mark.slow, pytest.mark.release, pytest.mark.timeout(400)]


def test_the_supervisor_releases_its_work_lock_once_it_has_found_the_voters(new_site):
    with closing(Stage(new_site())) as stage:
        witness, standby, holder = stage.site.hosts
        for host in (holder, standby):
            host.do("polity service add web --fence manual --lease 3 --timeout 60")
        holder.do("systemctl is-active web")
        stage.site.pull_plug(holder)
        holder.erase_state()
        witness.run("polity pause web --timeout 5")  # or else the node could win the role, and reuse its lock
        wait_for(lambda: "web is blocked" in witness.run("polity status").stdout, 60, "the block")

        for host in (witness, standby):
            stage.site.cut(host)
        stage.site.plug_in(holder)
        wait_for(
            lambda: "requests the role" in holder.property("polity-service@web", "StatusText"),
            60,
            "a standby",
        )
        for host in (witness, standby):
            stage.site.heal(host)
        wait_for(lambda: witness.run("polity status").returncode == 0, 180, "the end of the block")
