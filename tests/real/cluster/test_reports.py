"""The nodes' reports on real agents: full and hung disks, dead agents, failed starts and wrong clocks."""

import signal
from contextlib import closing

import pytest

from polity_cli.core.voter.ledger import Ledger
from polity_cli.devcluster import wait_for
from tests.real.cluster.commands import bootstrapped, ledger_of
from tests.real.cluster.maintenance import WAIT_LIMIT_S, Workload, await_message, configured, line_of, told
from tests.real.cluster.runs import end, running
from tests.real.cluster.waiters import waiting
from tests.support import clocks, hooks
from tests.support.disks import fill, make_room, small_disk, stall, stallable, unstall
from tests.support.forked_commands import run_on

pytestmark = pytest.mark.slow


def problems(node):
    return {(it["kind"], it["node"]) for it in told(node, "status")[1]["work"]["problems"]}


def await_problems(node, *expected):
    wait_for(
        lambda: problems(node) == {*expected}, WAIT_LIMIT_S, str(expected), seen=lambda: str(problems(node))
    )


def await_reports(node, *names):
    def reporting():
        return tuple(it["node"] for it in told(node, "status")[1]["nodes"] if it["has_report"])

    wait_for(lambda: reporting() == names, WAIT_LIMIT_S, "the reports")


def test_a_full_disk_counts_neither_as_a_voter_nor_as_a_standby(cluster, tmp_path):
    n1, n2, n3 = cluster(3, voters="agent").nodes
    with small_disk(n2), Workload(tmp_path, n3) as work:
        assert told(n1, "found", "--expect", "3", "--min-votes", "2", "--wait")[0] == 0
        work.serve(n1, "web")
        work.stand_by(n2, "web")
        await_problems(n3)
        fill(n2.state_dir)
        for node in (n1, n2):
            await_problems(
                node, ("cannot_write", "n2"), ("unfit", "n2"), ("no_standby", None), ("no_spare", None)
            )
        assert told(n1, "voters")[1]["may_fail"] == 0
        assert "n2 cannot write" in run_on(n1, "doctor").stdout
        assert 'polity_voter_can_write{voter="n2"} 0' in run_on(n1, "metrics").stdout
        for words, refusal in ((("drain", "--timeout", "1"), 3), (("transfer", "web", "--to", "n2"), 2)):
            code, answer = told(n1, *words)
            assert (code, "n2 cannot write" in answer["error"]) == (refusal, True)
        assert run_on(n1, "voters", "remove", "n3").returncode == 8
        assert work.runs("web")
        make_room(n2.state_dir)
        await_problems(n3)


def test_commands_answer_while_a_disk_hangs(cluster, tmp_path):
    n1, n2, _ = configured(cluster, tmp_path, **stallable(tmp_path)).nodes
    await_reports(n1, "n1", "n2", "n3")
    assert told(n2, "elect", "leader")[0] == 0
    stall(n1)
    try:
        with (
            n1.popen("status", "--strict") as status,
            n1.popen("doctor") as doctor,
            n1.popen("who", "leader") as who,
            n1.popen("run", "job", "--timeout", "2", "--", "true") as run,
        ):
            codes, texts, _ = zip(*map(end, (status, doctor, who, run)), strict=True)
    finally:
        unstall(n1)
    assert codes == (3, 8, 0, 8)
    assert all("n1 cannot write: its disk hangs" in text for text in texts[:2])
    assert "n2" in texts[2]


@pytest.mark.release
def test_a_node_whose_agent_is_dead_reports_the_same_status_as_the_others(cluster, tmp_path):
    n1, n2, n3 = configured(cluster, tmp_path).nodes
    await_reports(n1, "n1", "n2", "n3")
    with Workload(tmp_path, n3) as work:
        run = work.serve(n2, "web", "--lease", "5")
        with closing(Ledger.open_existing(str(ledger_of(n1)), "n1")) as ledger:
            wait_for(lambda: ledger.has_heartbeats("web"), WAIT_LIMIT_S, "the agent to keep the lease")
        n1.kill_voter()
        run.send_signal(signal.SIGSTOP)
        await_problems(n3, ("idle", None), ("no_spare", None))
        assert ("idle", None) in problems(n1)
        await_reports(n1, "n2", "n3")
        run.send_signal(signal.SIGCONT)


def test_a_drain_brings_back_a_service_that_its_standby_cannot_start(cluster, tmp_path):
    n1, n2, n3 = configured(cluster, tmp_path).nodes
    broken = "web", "--service", "--lease", "20", "--", "sh", "-c", "exit 9"
    with Workload(tmp_path, n3) as work:
        first = work.serve(n1, "web")
        work.enter_context(running(n2, *broken))
        with n1.popen("drain") as drain:
            end(first)
            work.start(n1, "web")
            code, _, said = end(drain)
        assert (code, "on n2, the command ended with 9. web is up again on n1" in said) == (3, True), said
        work.await_starts("web", ["n1", "n1"])

        work.enter_context(running(n2, *broken))
        wait_for(lambda: waiting(n3, "web") == ["n2"], WAIT_LIMIT_S, "n2 to stand by")
        n2.kill_voter()
        n2.start_voter()
        await_problems(n3, ("unfit", "n2"), ("no_standby", None))
        with n1.popen("drain") as drain:
            await_message(drain, "n2 is not eligible, because its last start failed")
            work.start(n3, "web")
            assert end(drain)[0] == 0
        assert work.starts("web") == ["n1", "n1", "n3"]
        assert "n2" not in [it["holder"] for it in told(n3, "log", "web")[1]["tenures"][-3:]]
        assert told(n1, "clear", "web")[1]["cleared"] == ["n2"]
        await_problems(n3)


@pytest.mark.release
def test_a_transfer_can_wait_until_the_health_check_has_passed(cluster, tmp_path):
    n1, n2, n3 = configured(cluster, tmp_path).nodes
    check = (
        "--lease=20",
        f"--health-cmd=test -e {tmp_path}/up",
        "--health-interval=0.2",
        "--health-start-period=600",
    )
    with Workload(tmp_path, n3) as work:
        work.serve(n1, "web", *check)
        work.stand_by(n2, "web", *check)
        with n3.popen("transfer", "web", "--to", "n2", "--until-up") as transfer:
            work.await_starts("web", ["n1", "n2"])
            assert told(n3, "status")[1]["work"]["services"][0]["state"] == "starting"
            assert transfer.poll() is None
            (tmp_path / "up").touch()
            assert end(transfer)[0] == 0
        assert [(it["node"], it["phase"]) for it in told(n3, "service", "list")[1]["services"]] == [
            ("n2", "up")
        ]
    assert told(n3, "transfer", "leader", "--to", "n2", "--until-up")[0] == 2


@pytest.mark.release
def test_job_status_uses_the_voters_clocks_and_the_schedules_of_all_nodes(cluster, tmp_path):
    n1, n2, n3 = configured(cluster, tmp_path, **clocks.steppable()).nodes
    await_reports(n2, "n1", "n2", "n3")
    old, new = line_of(90), line_of(30)
    assert n1.polity("run", "bill", "--slot", old, "--", "true").returncode == 0
    clocks.step(n2, clocks.YEAR_S)
    done = n2.polity("run", "bill", "--slot", old, "--", "true")
    assert (done.returncode, "correct the clock of n2" in done.stderr) == (8, True)
    assert problems(n2) == problems(n3) == {("clock", "n2"), ("unfit", "n2")}
    assert n2.polity("slots", "bill", "--slot", old).returncode == 0
    clocks.step(n2, 0)
    assert n2.polity("run", "bill", "--slot", new, "--", "true").returncode == 0
    assert problems(n3) == {("differs", None)}
    assert n1.polity("run", "bill", "--slot", new, "--", "true").returncode == 3
    assert problems(n3) == set()
    (tmp_path / "polity.toml").write_text('[watch]\nwebhook = "http://127.0.0.1/"')
    assert n1.polity("agent", "--check").returncode == 8
    assert "the configuration of n1 has an error" in n3.polity("status", "--config", "/dev/null").stdout


@pytest.mark.alone
def test_nodes_without_reports_are_shown_as_unknown_without_a_warning(cluster, tmp_path):
    nodes = cluster(3, voters="agent", serf_config=hooks.SERF_CONFIG)
    n1, n2, n3 = bootstrapped(nodes, "--min-votes", "2").nodes
    n2.kill_voter()
    hooks.add_hook(n2)
    with Workload(tmp_path, n3) as work:
        work.serve(n1, "web")
        work.stand_by(n2, "web")
        await_reports(n3, "n1", "n3")
        await_problems(n3)
        assert "not fully checked: n2" in run_on(n3, "status").stdout
        assert told(n1, "drain")[0] == 0
        assert told(n3, "status")[1]["work"]["services"][0]["is_up"] is None
