"""The exit codes of `polity agent`."""

import signal
from pathlib import Path

import pytest

from tests.real.cluster.commands import UNFIT
from tests.support.agents import end, polity_agent
from tests.support.clusters import ClusterFactory


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT], ids=lambda number: number.name)
@pytest.mark.slow
def test_a_signal_stops_the_agent_with_exit_code_0(cluster: ClusterFactory, number: signal.Signals) -> None:
    node = cluster(1, voters="none")["n1"]
    with polity_agent(node) as agent:
        code, stderr = end(agent, number)
        assert code == 0, stderr
        assert "stopped" in stderr
    with polity_agent(node) as agent:
        node.pause_serf()
        assert end(agent, number)[0] == 0
    node.kill_serf()
    with node.popen("agent") as agent:  # a signal also stops the agent while it waits for Serf
        assert agent.stderr is not None
        agent.stderr.readline()
        assert end(agent, number)[0] == 0


def test_the_agent_requires_a_usable_state_directory(cluster: ClusterFactory, tmp_path: Path) -> None:
    node = cluster(1, voters="none")["n1"]
    (tmp_path / "file").write_text("")
    for folder in (str(tmp_path / "file" / "state"), "/proc/polity"):
        done = node.polity("agent", "--state-dir", folder, timeout_s=20)
        assert done.returncode == UNFIT, done
        assert folder in done.stderr
        assert "--state-dir" in done.stderr, "the error must say what to do"
        assert "Traceback" not in done.stderr
