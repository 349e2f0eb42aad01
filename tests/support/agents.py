"""Starts and ends a `polity agent` whose stderr a test reads."""

import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager

from polity_cli.devcluster import DevNode


@contextmanager
def polity_agent(node: DevNode, *args: str) -> Iterator[subprocess.Popen[str]]:
    """Runs an additional `polity agent` for the node. The block starts when it votes."""
    with node.popen("agent", *args) as agent:
        assert agent.stderr is not None
        line = next((line for line in agent.stderr if "listening for" not in line), "")
        if "listening for other agents" in line:
            line = agent.stderr.readline()
        assert "voting as" in line or "serving as" in line, line
        yield agent


def end(agent: subprocess.Popen[str], number: signal.Signals = signal.SIGTERM) -> tuple[int, str]:
    """Sends a signal to the agent; returns its exit code and the rest of its stderr."""
    agent.send_signal(number)
    _, stderr = agent.communicate(timeout=30)
    return agent.returncode, stderr
