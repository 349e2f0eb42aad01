"""`polity drain` and `undrain` on real agents."""

import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from itertools import takewhile

import pytest

from polity_cli import Drained, Polity, RoleLost, StillWorking
from polity_cli.core.consensus.drain_marks import mark_of
from polity_cli.devcluster import wait_for
from tests.real.cluster.maintenance import WAIT_LIMIT_S, Workload, await_message, configured, line_of, told
from tests.real.cluster.runs import end, running
from tests.support.forked_commands import run_on
from tests.support.sessions import session_on

pytestmark = pytest.mark.slow


def service(node, role):
    return next(it for it in told(node, "status")[1]["work"]["services"] if it["role"] == role)


def test_a_drain_moves_a_service_to_an_eligible_standby_and_waits_for_the_rest(cluster, tmp_path):
    table = f'[roles.web]\nonly_if = "test ! -e {tmp_path}/unfit-$POLITY_NODE"'
    n1, n2, n3 = configured(cluster, tmp_path, table).nodes
    with Workload(tmp_path, n3) as work:
        work.serve(n1, "web")
        work.serve(n1, "solo")
        work.stand_by(n2, "web")
        work.stand_by(n3, "web")
        job = work.job(n1, "backup", "--slot", line_of(1))
        (tmp_path / "unfit-n2").touch()
        with n2.popen("drain", "n1", "--reason", "new <kernel>") as first:
            work.await_starts("web", ["n1", "n3"])
            await_message(first, "backup is still running (run for ")
            work.finish()
            assert end(job)[0] == 0
            await_message(first, "n1 is drained, but solo has no other standby")
            code, answer = told(n1, "drain", "--timeout", "2")
            assert (code, "solo has no other standby" in answer["error"], work.runs("solo")) == (
                3,
                True,
                True,
            )
            code, answer = told(n1, "drain", "--force")
            assert (code, answer["moved"], work.runs("solo")) == (0, ["solo"], False)
            assert end(first)[:2] == (0, "n1 is drained; it has released web\n")

        work.start(n1, "solo")
        wait_for(lambda: service(n3, "solo")["drained_standbys"] == ["n1"], WAIT_LIMIT_S, "n1 to be ready")
        for options in ((), ("--state-dir", str(tmp_path))):  # the second finds neither ledger nor agent
            code, answer = told(n3, "status", *options)
            assert [(it["name"], it["reason"]) for it in answer["work"]["drained"]] == [
                ("n1", "new <kernel>")
            ]
            assert (code, answer["work"]["problems"][0]["kind"]) == (3, "down")
        assert "n1 is drained: new <kernel>" in run_on(n3, "voters").stdout
        assert "n1 is drained: new <kernel>" in run_on(n3, "doctor").stdout
        metrics = run_on(n3, "metrics").stdout
        assert 'polity_node_drained_timestamp_seconds{node="n1",reason="new <kernel>"}' in metrics
        assert told(n3, "roles")[1]["drained"] == ["n1"]
        for words in (["roles"], ["roles", "--cached"], ["status", "--all"], ["metrics"]):
            assert "polity:drained" not in run_on(n3, *words).stdout
        for words in (["elect", "new"], ["run", "new", "--", "true"], ["transfer", "web", "--to", "n1"]):
            done = run_on(n1, *words)
            assert (done.returncode, "n1 is drained" in done.stderr) == (3, True)

        assert work.starts("solo") == ["n1"]
        assert told(n1, "undrain")[1]["was_drained"]
        work.await_starts("solo", ["n1", "n1"])
        assert not told(n1, "undrain")[1]["was_drained"]
        assert "polity:drained" not in run_on(n3, "roles").stdout


@pytest.mark.release
def test_a_node_that_was_drained_while_it_was_off_runs_nothing(cluster, tmp_path):
    made = configured(cluster, tmp_path)
    n1, n2, _ = made.nodes
    n1.kill()
    assert told(n2, "drain", "n1")[0] == 0
    made.heal()
    ran, line = tmp_path / "ran", line_of(1)
    assert run_on(n1, "run", "a", "--", "touch", str(ran)).returncode == 3
    cron = "--slot", line, "--conflict-exit-code", "0"
    with running(n1, "b", *cron, "--", "touch", str(ran)) as silent:
        assert run_on(n2, "run", "b", *cron, "--wait", "--", "true").returncode == 0
        assert end(silent, WAIT_LIMIT_S) == (0, "", "")
    alone = run_on(n1, "run", "c", *cron, "--wait-for", "1", "--", "touch", str(ran))
    assert "nothing was started" in alone.stderr
    assert "n1 is drained" in alone.stderr
    assert not ran.exists()


def test_only_one_of_three_voters_may_be_drained(cluster, tmp_path):
    n1, n2, n3 = configured(cluster, tmp_path).nodes
    with n2.popen("drain") as second, n3.popen("drain") as third:
        drains = {n2: second, n3: third}
        gone = wait_for(
            lambda: next((it for it in drains if drains[it].poll() == 0), None), WAIT_LIMIT_S, "a drain"
        )
        (other,) = drains.keys() - {gone}
        await_message(
            drains[other], f"too few other voters are available for a quorum, {gone.name} is drained"
        )
        wait_for(
            lambda: told(n1, "roles")[1]["drained"] == [gone.name], WAIT_LIMIT_S, "the other to step back"
        )
        assert drains[other].poll() is None
        assert told(gone, "undrain")[0] == 0
        assert end(drains[other])[0] == 0
    assert told(other, "undrain")[0] == 0
    other.kill()
    with gone.popen("drain") as waiting:
        await_message(
            waiting,
            f"{gone.name} is not drained: too few other voters are available for a quorum, {other.name} "
            "does not",
        )
        waiting.send_signal(signal.SIGTERM)
        assert end(waiting)[0] == 143
    code, answer = told(gone, "drain", "--force", "--timeout", "2")
    assert (code, "is drained, but must stay up" in answer["error"]) == (3, True)


@pytest.mark.release
def test_a_drained_voter_that_left_stays_a_voter_and_failover_gives_it_no_role(cluster, tmp_path):
    toml = """[voters]\nleave_grace_s = 1\n
[roles.leader]\ncandidate = true\nonly_if = 'test "$POLITY_NODE" = n4 && test -e FIT && echo >>FIT'"""
    fit = tmp_path / "fit"
    n1, _, _, n4 = configured(cluster, tmp_path, toml.replace("FIT", str(fit)), size=4, POLITY_TEND="1").nodes
    assert told(n4, "drain")[0] == 0
    fit.touch()
    wait_for(lambda: len(fit.read_text()) >= 2, WAIT_LIMIT_S, "two tries of the table")
    assert told(n1, "who", "leader")[0] == 4
    n4.leave()
    wait_for(lambda: n1.members()["n4"] == "left", WAIT_LIMIT_S, "n4 to leave")
    assert told(n1, "voters", "sync")[1]["strikes"] == []
    assert told(n1, "voters")[1]["population"] == 4
    assert told(n1, "undrain", "n4")[0] == 0
    wait_for(lambda: told(n1, "voters")[1]["population"] == 3, WAIT_LIMIT_S, "n4 to be removed")


def test_drain_reports_bad_input_and_roles_that_it_cannot_move(cluster, tmp_path):
    n1, n2, _ = configured(cluster, tmp_path).nodes
    for words in (["drain", "n9"], ["undrain", "n9"], ["drain", ""], ["elect", "polity:drained:n1"]):
        assert told(n1, *words)[0] == 2
    assert told(n1, "elect", "primary")[0] == 0
    with Polity(rpc_addr=n1.rpc_addr, state_dir=str(n1.state_dir)) as polity:
        polity.run_election("release", slot="7").result()
    code, answer = told(n1, "drain", "--timeout", "60")
    assert (code, answer["error"]) == (
        3,
        "n1 is not drained: it holds elected roles, which do not move automatically: primary, release",
    )
    assert not told(n1, "undrain")[1]["was_drained"]
    with session_on(n1) as session:
        session.elect(mark_of("n1"))  # as if the roles had come during a drain
    code, answer = told(n1, "drain", "--timeout", "60")
    assert (code, answer["error"]) == (
        3,
        "n1 is drained, but still holds elected roles, which do not move automatically: primary, release",
    )
    assert told(n1, "recall", "release")[0] == 0
    assert told(n1, "elect", "primary")[1]["outcome"] == "held"
    assert told(n1, "transfer", "primary", "--to", "n2")[0] == 0
    assert told(n1, "undrain")[0] == 0
    drain = sys.executable, "-m", "polity_cli", "drain", "--timeout", "30"
    assert run_on(n1, "run", "reboot", "--wait", "--keep", "--", *drain).returncode == 0
    assert told(n2, "who", "reboot")[1]["holder"] == "n1"


def test_draining_a_voter_that_every_quorum_needs_is_refused_immediately(cluster, tmp_path):
    n1, _ = configured(cluster, tmp_path, size=2).nodes
    code, answer = told(n1, "drain")
    assert (code, answer["error"]) == (3, "n1 is not drained: the cluster would lose its quorum without it")
    code, answer = told(n1, "drain", "--force")
    assert (code, answer["error"]) == (
        3,
        "n1 is drained, but must stay up: the cluster would lose its quorum without it",
    )


@pytest.mark.release
def test_a_drain_waits_for_a_hold_that_was_recalled_by_someone_else(cluster, tmp_path):
    n1, n2, _ = configured(cluster, tmp_path).nodes
    with Polity(rpc_addr=n1.rpc_addr, state_dir=str(n1.state_dir)) as polity, polity.watch() as changes:
        held = polity.hold("web", lease_s=200).acquire()
        with n2.popen("drain", "n1") as drain:
            await_message(drain, "web")
            assert told(n2, "recall", "web")[0] == 0
            await_message(drain, "web is moving off n1")
            assert "web is moving off n1" in told(n2, "drain", "n1", "--timeout", "2")[1]["error"]
            assert drain.poll() is None
            held.release()
            assert end(drain)[0] == 0
        assert polity.undrain()
        with polity.hold("reboot") as own:
            assert polity.drain(keep=own, timeout_s=WAIT_LIMIT_S) == []
        assert {it.role for it in takewhile(lambda it: it.role != "reboot", changes)} <= {"web"}


@pytest.mark.release
def test_a_node_is_not_drained_while_an_earlier_drain_depends_on_its_standby(cluster, tmp_path):
    n1, n2, n3, *_ = configured(cluster, tmp_path, size=5).nodes
    with Workload(tmp_path, n3) as work:
        work.serve(n1, "web")
        assert told(n1, "drain", "--timeout", "2")[0] == 3
        work.stand_by(n2, "web")
        code, answer = told(n2, "drain", "--timeout", "2")
        assert (code, answer["error"]) == (
            3,
            "n2 is not drained: it is needed as a standby for web, which is moving off n1",
        )
        assert told(n1, "drain")[1]["moved"] == ["web"]


def test_a_job_in_progress_still_gets_its_locks(cluster, tmp_path):
    n1, *_ = configured(cluster, tmp_path).nodes
    polity = f"{sys.executable} -m polity_cli"
    steps = f"{polity} drain; {polity} run lock -- echo locked"
    done = run_on(n1, "run", "job", "--slot-id", "1", "--", "sh", "-c", steps)
    assert (done.returncode, done.stdout) == (0, "n1 is drained\nlocked\n")
    copied = {**n1.env, "POLITY_ROLE": "job", "POLITY_TERM": "1"}
    assert subprocess.run([*polity.split(), "run", "lock", "--", "true"], env=copied).returncode == 3


def test_environment_variables_of_an_earlier_term_do_not_exempt_a_command_from_a_drain(cluster, tmp_path):
    n1, *_ = configured(cluster, tmp_path).nodes
    polity = f"{sys.executable} -m polity_cli"
    assert run_on(n1, "run", "job", "--", "true").returncode == 0
    steps = f"{polity} drain && POLITY_TERM=1 {polity} run lock -- echo locked"
    done = run_on(n1, "run", "job", "--", "sh", "-c", steps)
    assert (done.returncode, done.stdout) == (3, "n1 is drained\n")


def test_a_lost_hold_gets_locks_only_while_a_drain_waits_for_it(cluster, tmp_path):
    n1, n2, _ = configured(cluster, tmp_path).nodes
    with Polity(rpc_addr=n1.rpc_addr, state_dir=str(n1.state_dir)) as polity:
        outer = polity.hold("web", lease_s=200).acquire()
        with n2.popen("drain", "n1", "--force") as drain:
            await_message(drain, "web is moving off n1")
            assert outer.lost.wait(WAIT_LIMIT_S)
            polity.hold("step", wait=False).acquire().release()
            outer.release()
            assert end(drain)[0] == 0
        assert polity.undrain()
        outer = polity.hold("web", lease_s=5).acquire()
        assert told(n2, "drain", "n1", "--force")[0] == 0  # the block ignores its loss
        with pytest.raises(Drained):
            polity.hold("step", wait=False).acquire()
        outer.release()


def test_a_job_interrupted_by_a_drain_is_retried(cluster, tmp_path):
    n1, n2, _ = configured(cluster, tmp_path).nodes
    options = "--slot-id", "7", "--retries", "1", "--retry-delay", "1", "--lease", "20"
    with Workload(tmp_path, n2) as work:
        work.job(n1, "backup", *options)
        with running(n2, "backup", *options, "--", "true") as other:
            assert told(n1, "drain", "--force")[1]["moved"] == ["backup"]
            end(other, WAIT_LIMIT_S)
        slots = told(n2, "slots", "backup")[1]["slots"]
    assert [(it["node"], it["reason"], it["exit_code"]) for it in slots] == [
        ("n1", "the node was drained", None),
        ("n2", "", 0),
    ]


def test_a_drain_through_the_library_applies_to_the_programs_holds(cluster, tmp_path):
    n1, n2, _ = configured(cluster, tmp_path).nodes
    with (
        Polity(rpc_addr=n1.rpc_addr, state_dir=str(n1.state_dir)) as first,
        Polity(rpc_addr=n2.rpc_addr, state_dir=str(n2.state_dir)) as second,
        ThreadPoolExecutor() as pool,
    ):
        with pytest.raises(RoleLost), first.hold("web", lease_s=20, service=True) as held:  # noqa: PT012
            with pytest.raises(StillWorking, match="web has no other standby") as late:
                first.drain(timeout_s=0.5)
            assert "--" not in late.value.hint
            successor = pool.submit(second.hold("web", lease_s=20, service=True).acquire)
            drain = pool.submit(second.drain, "n1", timeout_s=WAIT_LIMIT_S)
            assert not held.wait(WAIT_LIMIT_S)
            assert not drain.done()
        assert drain.result() == ["web"]
        with pytest.raises(Drained):
            first.hold("other", wait=False).acquire()
        with pytest.raises(Drained):
            second.run_transfer("web", "n1").result()
        assert [*first.roles()] == ["web"]
        assert [it.name for it in first.status().drained] == ["n1"]
        successor.result().release()
        assert (first.undrain(), first.undrain()) == (True, False)


@pytest.mark.alone
@pytest.mark.release
def test_hooks_move_a_service_to_a_standby(cluster, tmp_path):
    n1, n2, n3 = cluster(3, voters="hook").nodes
    assert run_on(n1, "found", "--expect", "3", "--min-votes", "2", "--wait").returncode == 0
    with Workload(tmp_path, n3) as work:
        work.serve(n1, "web", "--lease", "40")
        work.stand_by(n2, "web", "--lease", "40")
        assert told(n1, "drain", "--timeout", "80")[1]["moved"] == ["web"]
        work.await_starts("web", ["n1", "n2"])
