"""A node of a local cluster is killed, paused and started again, and runs commands."""

import subprocess
import sys
import uuid
from pathlib import Path

import pytest

from polity_cli.devcluster import DevCluster, DevNode, Settings, wait_for
from polity_cli.devcluster.children import Children
from polity_cli.devcluster.loopback import claim_network
from polity_cli.errors import SerfError, Unfit
from polity_cli.system.processes import is_running
from tests.devcluster.processes import SLEEPER, marked

pytestmark = pytest.mark.serf


def pids(node: DevNode) -> list[int | None]:
    return [node.serf_pid, node.voter_pid]


def test_a_node_is_killed_when_its_guard_is_closed(tmp_path):
    network, guard = claim_network(1), Children()
    try:
        node = DevNode(
            "n1",
            bind_addr=f"{network.address(1)}:{network.ports.gossip}",
            rpc_addr=f"{network.address(1)}:{network.ports.rpc}",
            folder=tmp_path,
            settings=Settings(voters="none"),
            peers=lambda node: [],
            children=guard,
        )
        node.start()
        assert node.members() == {"n1": "alive"}
        started = [node.serf_pid, guard.pid]
        assert all(map(is_running, started))
    finally:
        guard.close()
        network.release()
    assert not any(map(is_running, started))


def test_without_serf_the_error_says_how_to_install_it(tmp_path: Path) -> None:
    with pytest.raises(Unfit, match="serf") as caught:
        DevCluster(1, voters="none", env={"PATH": str(tmp_path)}).start()
    assert "RUNLEVEL=1 apt-get install serf" in caught.value.hint


def test_the_log_of_an_agent_that_dies_is_in_the_error() -> None:
    with pytest.raises(Unfit, match="Invalid log level: LOUD"):
        DevCluster(2, voters="none", log_level="loud").start()


@pytest.mark.slow
def test_a_killed_node_is_seen_as_failed_and_back_at_once_after_a_restart() -> None:
    with DevCluster(3, voters="none") as cluster:
        n1, n3 = cluster["n1"], cluster["n3"]
        n3.kill()
        assert not n3.running
        assert cluster.running == [n1, cluster["n2"]]
        cluster.wait_converged(timeout_s=20)
        assert n1.members()["n3"] == "failed"
        n3.start()
        cluster.wait_converged(timeout_s=20)  # Serf's own reconnect takes half a minute


def test_an_agent_that_crashes_while_it_starts_is_started_again(monkeypatch: pytest.MonkeyPatch) -> None:
    with DevCluster(1) as cluster:
        (node,) = cluster.nodes
        node.kill()
        spawn_serf = node.spawn_serf

        def crash() -> None:
            monkeypatch.setattr(node, "spawn_serf", spawn_serf)
            node._serf = node._spawn(["sh", "-c", "echo '[signal SIGSEGV: ...]'; exit 2"], node.serf_log)

        monkeypatch.setattr(node, "spawn_serf", crash)
        node.start()
        assert node.members() == {"n1": "alive"}


@pytest.mark.slow
def test_a_paused_node_does_not_run_until_it_is_resumed() -> None:
    with DevCluster(3, voters="none") as cluster:
        n2 = cluster["n2"]
        n2.pause()
        assert not n2.running
        assert n2.serf_pid is not None
        cluster.wait_converged(timeout_s=20)
        assert cluster["n1"].members()["n2"] == "failed"
        n2.resume()
        cluster.wait_converged(timeout_s=20)
        assert cluster["n1"].members()["n2"] == "alive"


@pytest.mark.slow
def test_other_nodes_see_a_node_leave_but_fail_after_sigterm() -> None:
    with DevCluster(3, voters="none") as cluster:
        cluster["n2"].leave()
        cluster["n3"].terminate()
        wait_for(lambda: cluster["n1"].members()["n2"] == "left", 5, "n1 to see n2 leave")
        wait_for(lambda: cluster["n1"].members()["n3"] == "failed", 20, "n1 to see n3 fail")
        cluster.heal()
        assert len(cluster.running) == 3


def test_agent_and_voter_are_killed_and_started_separately() -> None:
    with DevCluster(1, voters="agent", agent_command=SLEEPER) as cluster:
        node = cluster["n1"]
        wait_for(lambda: node.voter_log.read_text() == "voting\n", 10, "the voter to start")
        first = pids(node)
        node.kill_serf()
        assert pids(node) == [None, first[1]]
        node.start()
        second = pids(node)
        assert second[1] == first[1]
        node.kill_voter()
        assert pids(node) == [second[0], None]
        node.start_voter()
        third = pids(node)
        assert third[0] == second[0]
        assert third[1] not in (None, second[1])
        node.pause_voter()
        assert node.running
        node.kill()
        assert pids(node) == [None, None]


def test_the_voter_stops_before_its_serf_agent() -> None:
    program = (
        "import signal, subprocess, sys\n"
        "print('voting', flush=True)\n"
        "signal.sigwait({signal.SIGTERM})\n"
        "subprocess.run(['serf', 'members', '-name=n1'])\n"
    )
    command = (sys.executable, "-c", "import signal\nsignal.pthread_sigmask(0, {15})\n" + program)
    with DevCluster(1, voters="agent", agent_command=command) as cluster:
        node = cluster["n1"]
        wait_for(lambda: "voting" in node.voter_log.read_text(), 10, "the voter to start")
        node.terminate()
        assert "alive" in node.voter_log.read_text()
        assert pids(node) == [None, None]


INTERPRETER = """#!/bin/sh
[ "$4" != hang ] || sleep 600
echo "$* $SERF_RPC_ADDR"
echo talk >&2
exit 3
"""


def test_a_command_runs_on_its_node_and_is_stopped_at_its_timeout(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, trio: DevCluster
) -> None:
    interpreter = tmp_path / "python"
    interpreter.write_text(INTERPRETER)
    interpreter.chmod(0o755)
    monkeypatch.setattr(sys, "executable", str(interpreter))
    monkeypatch.setenv("MARK", mark := str(uuid.uuid4()))
    node = trio["n2"]
    done = node.polity("who", "a role")
    assert (done.returncode, done.stderr) == (3, "talk\n")
    assert done.stdout == f"-P -m polity_cli who a role {node.rpc_addr}\n"
    with pytest.raises(subprocess.TimeoutExpired):
        node.polity("hang", timeout_s=0.2)
    with node.popen("hang") as command:
        wait_for(lambda: marked(mark), 5, "the command to run")
        assert command.poll() is None
    wait_for(lambda: not marked(mark), 5, "what the commands started to end")


def test_an_agent_that_does_not_answer_is_a_serf_error() -> None:
    with DevCluster(1, voters="none") as cluster:
        cluster["n1"].kill()
        with pytest.raises(SerfError):
            cluster["n1"].members()
