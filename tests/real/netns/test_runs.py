"""`polity run` on several nodes with random faults. `python -m tests.real.netns --runs` does it for longer.

The other tests use two containers of one node, which are two network namespaces.
"""

from pathlib import Path

import pytest

from polity_cli.devcluster import wait_for
from tests.real.cluster.commands import LOST, NO, OK
from tests.real.netns.cluster import NetCluster
from tests.real.netns.runs_storm import runs_storm

SEED = 1
SECONDS = 24.0


@pytest.mark.slow
@pytest.mark.alone
@pytest.mark.timeout(600)
def test_no_two_commands_run_at_once_during_random_faults(networks: None, tmp_path: Path) -> None:
    reports: list[str] = []
    verdict = runs_storm(tmp_path, seed=SEED, seconds=SECONDS, report=reports.append)
    print(*reports)
    assert verdict.handovers >= 2, reports
    assert verdict.wrote >= 20, reports


@pytest.mark.release
@pytest.mark.alone
@pytest.mark.timeout(600)
def test_no_two_commands_run_at_once_during_failovers_with_an_earlier_release(
    networks: None, tmp_path: Path
) -> None:
    reports: list[str] = []
    verdict = runs_storm(tmp_path, seed=2, seconds=SECONDS, take_over=True, report=reports.append)
    print(*reports)
    assert verdict.handovers >= 2, reports


@pytest.mark.slow
def test_a_run_in_another_container_of_the_node_is_noticed(networks: None, tmp_path: Path) -> None:
    started, elsewhere = tmp_path / "started", tmp_path / "elsewhere"
    with NetCluster(3) as cluster:
        n1, n2, _ = cluster.nodes
        assert n1.polity("found", "--min-votes", "3", "--wait").returncode == OK
        with n1.popen("run", "job", "--", "/bin/sh", "-c", f"touch {started}; exec sleep 60"):
            wait_for(started.exists, 30, "the command to start")
            words = ("run", "job", "--state-dir", str(elsewhere), "--", "touch", str(elsewhere / "started"))
            with n1.popen(*words, user=n2.inside(())) as twin:
                _, err = twin.communicate(timeout=30)
        assert (twin.returncode, "a command may be running for job on n1" in err) == (NO, True), err
        assert not (elsewhere / "started").exists()


@pytest.mark.slow
def test_two_containers_of_the_holder_do_not_run_at_once(networks: None, tmp_path: Path) -> None:
    """Neither sees a lease of the other at its start. One may lose the role to the other and be ended."""
    bounds = ("--check", "0.5", "--grace", "3", "--kill-grace", "1")
    alone = ("flock", "--nonblock", "--conflict-exit-code", "99", str(tmp_path / "alone"), "sleep", "2")
    with NetCluster(3) as cluster:
        n1, n2, _ = cluster.nodes
        assert n1.polity("found", "--min-votes", "3", "--wait").returncode == OK
        for _ in range(2):
            assert n1.polity("run", "job", "--keep", "true").returncode == OK
            words = ("run", "job", "--wait", *bounds, "--state-dir")
            with (
                n1.popen(*words, str(tmp_path / "one"), "--", *alone) as one,
                n1.popen(*words, str(tmp_path / "other"), "--", *alone, user=n2.inside(())) as other,
            ):
                ends = [(run.communicate(timeout=60)[1], run.returncode) for run in (one, other)]
            assert {code for _, code in ends} in ({OK}, {OK, LOST}), ends
