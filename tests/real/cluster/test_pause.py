"""`polity pause` and `resume` on real agents."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from polity_cli import Paused, Polity, RoleLost, RoleUnfilled
from polity_cli.devcluster import wait_for
from tests.real.cluster.maintenance import WAIT_LIMIT_S, Workload, await_message, configured, line_of, told
from tests.real.cluster.runs import end, running
from tests.support.forked_commands import run_on
from tests.support.releases import LATEST, exported, use

pytestmark = pytest.mark.slow


def test_a_service_stops_with_all_its_seats_until_it_is_resumed(cluster, tmp_path):
    n1, n2, n3 = configured(cluster, tmp_path).nodes
    seats = "--max", "3", "--lease", "20"
    with Workload(tmp_path, n3) as work:
        work.serve(n1, "pool", *seats)
        work.serve(n2, "pool", *seats)
        assert told(n3, "pause", "pool", "--reason", "migration")[0] == 0
        assert not work.runs("pool")
        assert not work.runs("pool#2")
        work.stand_by(n3, "pool", *seats)  # the third seat was never used
        for words in (["run", "pool", "--max", "3", "--", "true"], ["elect", "pool", "--max", "3"]):
            done = run_on(n1, *words)
            assert (done.returncode, "pool is paused" in done.stderr) == (3, True)
        assert told(n3, "pause", "pool")[0] == 0
        for word in ("forget", "resign", "recall"):
            code, answer = told(n1, word, "pool")
            assert (code, "`polity resume pool`" in answer["hint"]) == (3, True)
        for options in ((), ("--state-dir", str(tmp_path))):  # the second finds neither ledger nor agent
            code, answer = told(n1, "status", "--strict", *options)
            assert (code, answer["work"]["services"][0]["state"]) == (0, "paused")
            assert [(it["name"], it["reason"]) for it in answer["work"]["paused"]] == [("pool", "migration")]
        metrics = run_on(n1, "metrics").stdout
        assert 'polity_role_paused_timestamp_seconds{reason="migration",role="pool"}' in metrics
        assert "polity_role_holder_gone{" not in metrics
        for options in ((), ("--max", "2")):
            done = run_on(n1, "who", "-q", "pool", *options)
            assert (done.returncode, done.stdout) == (4, "")
        assert told(n1, "who", "pool")[1]["is_paused"]

        assert work.starts("pool") == ["n1", "n2"]
        assert told(n1, "resume", "pool")[1]["was_paused"]
        work.await_starts("pool", ["n1", "n2", "n3"])
        assert told(n1, "status")[1]["work"]["paused"] == []
        assert not told(n1, "resume", "pool")[1]["was_paused"]
        assert any(map(work.runs, ("pool", "pool#2", "pool#3")))
    assert [told(n1, word, "polo")[0] for word in ("pause", "resume")] == [4, 4]
    assert told(n1, "pause", "new", "--force")[0] == 0


def test_a_pause_waits_for_a_command_without_a_slot_but_not_for_an_elected_role(cluster, tmp_path):
    n1, n2, n3 = configured(cluster, tmp_path).nodes
    with Workload(tmp_path, n3) as work:
        migration = work.job(n1, "migration")
        with n2.popen("pause", "migration") as pause:
            await_message(pause, "migration is not paused: it is still running on n1")
            work.finish()
            assert (end(migration)[0], end(pause)[0]) == (0, 0)
    with Polity(rpc_addr=n1.rpc_addr, state_dir=str(n1.state_dir)) as polity:
        polity.run_election("release", slot="7").result()
    assert told(n2, "pause", "release", "--timeout", "60")[0] == 0


def test_a_running_job_finishes_and_later_slots_are_skipped(cluster, tmp_path):
    n1, n2, n3 = configured(cluster, tmp_path).nodes
    ran, line = tmp_path / "ran", line_of(0)
    with Workload(tmp_path, n3) as work:
        job = work.job(n1, "backup", "--slot", line_of(30))
        with n2.popen("pause", "backup") as pause:
            await_message(pause, "backup is not paused: it is still running on n1 (run for ")
            work.finish()
            assert (end(job)[0], end(pause)[0]) == (0, 0)
    for options in (
        ("--slot", line),
        ("--slot", line, "--wait"),
        ("--slot", line, "--retries", "2"),
    ):
        with running(n2, "backup", *options, "--conflict-exit-code", "0", "--", "touch", str(ran)) as skipped:
            assert end(skipped) == (0, "", ""), options
    for options in (("--slot-id", "9999"), ("--slot-id", "9999", "--retries", "2")):
        with running(n2, "backup", *options, "--conflict-exit-code", "0", "--", "touch", str(ran)) as skipped:
            code, out, err = end(skipped)
        assert (code, out) == (0, "")
        assert "nothing was started for backup (run for 9999): backup is paused" in err
    by_hand = run_on(
        n2, "run", "backup", "--slot", line, "--rerun", "--conflict-exit-code", "0", "--", "true"
    )
    assert "backup is paused" in by_hand.stderr
    assert told(n3, "status")[1]["work"]["jobs"][0]["state"] == "paused"
    assert told(n3, "resume", "backup")[0] == 0
    assert not ran.exists()


@pytest.mark.release
def test_configured_failover_does_not_recall_a_pause(cluster, tmp_path):
    n1, n2, _ = configured(cluster, tmp_path, "[roles.leader]\ntakeover_delay = 0\n").nodes
    wait_for(lambda: told(n1, "who", "leader")[0] == 0, WAIT_LIMIT_S, "a leader")
    assert told(n2, "pause", "leader")[0] == 0
    # A table needs 10 s to recall from a holder that Serf does not know.
    assert run_on(n1, "run", "leader", "--wait-for", "14", "--", "true").returncode == 3
    assert told(n1, "who", "leader")[1]["is_paused"]
    assert told(n2, "resume", "leader")[0] == 0
    wait_for(lambda: told(n1, "who", "leader")[0] == 0, WAIT_LIMIT_S, "a leader")


def test_holds_and_polity_run_of_the_latest_release_obey_a_pause(cluster, tmp_path):
    n1, _, old = configured(cluster, tmp_path).nodes
    with Polity(rpc_addr=n1.rpc_addr, state_dir=str(n1.state_dir)) as polity, ThreadPoolExecutor() as pool:
        with pytest.raises(RoleUnfilled):
            polity.pause("web")
        with pytest.raises(RoleLost), polity.hold("web", lease_s=20) as held:  # noqa: PT012
            pause = pool.submit(polity.pause, "web", force=True, timeout_s=WAIT_LIMIT_S)
            assert not held.wait(WAIT_LIMIT_S)
            assert not pause.done()
        pause.result()
        assert (polity.query_role("web"), polity.tenure("web").is_paused) == (None, True)
        with pytest.raises(Paused):
            polity.hold("web", wait=False).acquire()
        use(old, exported(LATEST, tmp_path))
        assert old.polity("run", "web", "--", "true").returncode == 3
        assert polity.resume("web")
        with polity.hold("web", wait=WAIT_LIMIT_S) as held:
            assert held.valid
