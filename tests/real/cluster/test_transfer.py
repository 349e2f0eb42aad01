"""Transfers of a service between real agents, with the current version and next to the latest release."""

import pytest

from polity_cli import Polity
from tests.real.cluster.maintenance import Workload, configured, told
from tests.support.releases import LATEST, exported, install

pytestmark = pytest.mark.slow


def test_a_transfer_to_a_node_that_has_just_died_is_refused(cluster, tmp_path):
    n1, n2, n3 = configured(cluster, tmp_path).nodes
    with Workload(tmp_path, n3) as work:
        work.serve(n1, "web")
        work.stand_by(n2, "web").kill()
        n2.kill()
        assert told(n3, "transfer", "web", "--to", "n2")[0] == 2
        assert told(n3, "who", "web")[1]["term"] == 1


def test_standbys_of_the_latest_release_accept_a_move_and_take_over_when_one_expires(cluster, tmp_path):
    n1, n2, n3 = configured(cluster, tmp_path).nodes
    release = exported(LATEST, tmp_path)
    install(n1, release)
    install(n2, release)
    with Workload(tmp_path, n3) as work, Polity(rpc_addr=n3.rpc_addr, state_dir=n3.state_dir) as polity:
        work.serve(n1, "web", "--lease", "10")
        work.stand_by(n2, "web", "--lease", "10")
        polity.run_transfer("web", "n2", wait_for_jobs=True, until_up=True, timeout_s=90).result()
        assert work.starts("web") == ["n1", "n2"]

        work.stand_by(n1, "web", "--lease", "10")
        code, answer = told(n3, "transfer", "web", "--to", "n3", "--force", "--wait-for-jobs")
        assert (code, answer["holder"]) == (0, "n3")
        assert "n3 is not a standby for web" in answer["warning"]
        work.await_starts("web", ["n1", "n2", "n1"])
