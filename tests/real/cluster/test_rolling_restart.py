"""Runs the lock guide's rolling restart that halts at the first failure."""

import os
import signal
import subprocess
import sys
from contextlib import ExitStack

import pytest

from polity_cli.devcluster import wait_for
from polity_cli.system.processes import is_running, of_environment, signal_all
from tests.cli.on_nodes import run
from tests.real.cluster.commands import bootstrapped
from tests.support.pages import blocks

pytestmark = pytest.mark.slow

SCRIPTS = {
    "service": "setsid sleep 600 & echo $POLITY_NODE $! >>restarts",
    "check-web": "[ $(wc -l <restarts) != 2 ]",  # the second restart fails
}


@pytest.fixture
def start(tmp_path):
    """Starts the guide's command on a node."""
    (line,) = [block for block in blocks("guides/locks", "sh") if "--keep-on-failure" in block]
    for name, script in SCRIPTS.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / name).chmod(0o755)
    env = {"PATH": f"{tmp_path}:{os.path.dirname(sys.executable)}:{os.defpath}", "TEST_FOLDER": str(tmp_path)}
    with ExitStack() as stack:
        log = stack.enter_context((tmp_path / "log").open("a"))
        yield lambda node: stack.enter_context(
            subprocess.Popen(
                line, shell=True, cwd=tmp_path, env=node.env | env, stderr=log, start_new_session=True
            )
        )
        signal_all(of_environment(f"TEST_FOLDER={tmp_path}"), signal.SIGKILL)


@pytest.mark.parametrize("remedy", ["resign", "repeat"])
def test_the_restarts_halt_at_a_failure_until_the_operator_acts(shared_cluster, start, tmp_path, remedy):
    def restarts():
        return [line.split() for line in (tmp_path / "restarts").read_text().splitlines()]

    nodes = bootstrapped(shared_cluster(3, voters="agent"))
    shells = {node.name: start(node) for node in nodes.nodes}
    wait_for(lambda: any(shell.poll() for shell in shells.values()), 90, "a restart to fail")
    (first, _), (failed, _) = restarts()
    assert (shells.pop(first).wait(60), shells.pop(failed).wait(60)) == (0, 1)
    ((last, waiting),) = shells.items()
    with pytest.raises(subprocess.TimeoutExpired):
        waiting.wait(2)
    assert run(nodes[last], "who", "--quiet", "restart", code=0)[0] == f"{failed}\n"
    assert len(restarts()) == 2
    assert f"{failed} keeps restart, because the command failed" in (tmp_path / "log").read_text()

    if remedy == "resign":
        run(nodes[failed], "resign", "restart", code=0)
    else:
        assert start(nodes[failed]).wait(60) == 0
    assert waiting.wait(60) == 0
    assert [node for node, _ in restarts()[2:]] == ([last] if remedy == "resign" else [failed, last])
    assert all(is_running(int(pid)) for _, pid in restarts())
    run(nodes[last], "who", "restart", code=4)
    assert "already running" not in (tmp_path / "log").read_text()


def test_overlapping_deployments_take_turns(shared_cluster, start, tmp_path):
    (tmp_path / "check-web").write_text("#!/bin/sh\nsleep 1\n")
    nodes = bootstrapped(shared_cluster(3, voters="agent"))
    shells = [start(node) for node in nodes.nodes[:2] * 2]
    assert [shell.wait(90) for shell in shells] == [0] * 4
    servers = (tmp_path / "restarts").read_text().split()[1::2]
    assert [is_running(int(pid)) for pid in servers] == [True] * 4
    run(nodes["n1"], "who", "restart", code=4)
