"""A command with `--lease 2` outlives a failure of either of its node's agents, Serf's or polity's."""

import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress

import pytest

from polity_cli.devcluster import DevNode, wait_for
from tests.real.cluster.agent_tokens import logged
from tests.real.cluster.runs import end, pid_in, running

pytestmark = pytest.mark.slow
OUTAGE_S = 5.5
"""Longer than a run keeps a session, and than an agent waits between two polls of Serf."""


@pytest.fixture
def nodes(cluster) -> list[DevNode]:
    made = cluster(3, voters="agent")
    for node in made.nodes:

        def has_found_the_others(node=node) -> bool:
            with node.serf() as serf:
                return all("polity-direct" in member.tags for member in serf.members())

        wait_for(has_found_the_others, 20, "the agents to publish their tags")
    found = made.nodes[0].polity("found", "--expect", "3", "--min-votes", "2")
    assert "1 may fail" in found.stdout, found
    return made.nodes


@contextmanager
def service(node: DevNode, role: str, tmp_path) -> Iterator[subprocess.Popen[str]]:
    pid = tmp_path / role
    with running(node, role, "--lease", "2", "--", "sh", "-c", f"echo $$ >{pid}; exec sleep 600") as run:
        pid_in(pid)
        yield run


def survives(run: subprocess.Popen[str], seconds: float) -> None:
    with suppress(subprocess.TimeoutExpired):
        pytest.fail(f"the run has ended: {end(run, seconds)}")


def releases(run: subprocess.Popen[str], role: str, witness: DevNode) -> None:
    run.terminate()
    code, _, err = end(run)
    assert code == 128 + signal.SIGTERM, err
    assert "could not release" not in err
    assert '"holder":null' in witness.polity("who", role, "--json").stdout.replace(" ", "")


def test_renewals_use_the_polity_agent_while_serf_is_down(nodes, tmp_path):
    n1, n2, _ = nodes
    with service(n1, "without-serf", tmp_path) as run:
        survives(run, OUTAGE_S)  # a new agent finds the others with its next poll
        n1.pause_serf()
        survives(run, OUTAGE_S)
        n1.resume()
        with n1.serf() as serf:
            serf.leave()
        survives(run, OUTAGE_S)
        n1.spawn_serf()  # after leaving it knows no other node
        survives(run, OUTAGE_S)
        n1.kill_serf()
        releases(run, "without-serf", n2)


def test_renewals_use_serf_while_the_polity_agent_is_down(nodes, tmp_path):
    _, n2, n3 = nodes
    with service(n2, "without-agent", tmp_path) as run:
        n2.pause_voter()
        survives(run, 3)
        n2.kill_voter()
        survives(run, OUTAGE_S)
        n2.start_voter()
        logged(n2, "voting as", 2)
        survives(run, 3)
        n2.pause_serf()  # the renewals have returned to the agent
        survives(run, 2)
        n2.resume()
        releases(run, "without-agent", n3)


@pytest.mark.release
def test_a_command_survives_a_restart_of_both_agents_within_its_grace(nodes, tmp_path):
    n1, n2, _ = nodes
    grace_s = 30
    script = f"echo $$ >{tmp_path / 'pid'}; exec sleep 600"
    with running(n1, "both", "--check", "1", "--grace", str(grace_s), "--", "sh", "-c", script) as run:
        pid_in(tmp_path / "pid")
        n1.kill_voter()
        n1.kill_serf()
        survives(run, 2)
        n1.start()  # it joins, because a young Serf may not have written its peers to the snapshot
        survives(run, grace_s)
        releases(run, "both", n2)
