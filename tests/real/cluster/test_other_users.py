"""Holds of root and of a user without a home directory: which process takes over after `kill -9`."""

import os
import select
import subprocess
import sys
from contextlib import ExitStack

import pytest

from polity_cli.devcluster import wait_for
from tests.real.cluster.waiters import waiting
from tests.support.needs import demand

LEASE_S = 600
"""Far above the time limit: a successor that waits for the lease fails the test."""
TIMEOUT_S = 30
BLOCK = f"""
import os, sys
from polity_cli import Polity
import polity_cli.library.hold
if sys.argv[2] != "root":  # after the imports, since only root may be able to read the source
    os.setgroups([]); os.setgid(65534); os.setuid(65534)
with Polity.connect(vote=False) as polity, polity.hold(sys.argv[1], lease_s={LEASE_S}) as held:
    print(held.term, flush=True)
    sys.stdin.read()
"""


@pytest.fixture
def nodes(shared_cluster):
    demand("only root can become another user" if os.geteuid() else None)
    nodes = shared_cluster(3, voters="agent", rpc_auth="a key").nodes
    assert nodes[0].polity("elect", "founding").returncode == 0
    return nodes


@pytest.fixture
def block(tmp_path):
    with ExitStack() as stack:

        def start(node, user, program=BLOCK):
            env = os.environ | node.env
            if user != "root":
                env |= {"POLITY_STATE_DIR": "/nonexistent/polity"}
                env.pop("POLITY_CONFIG", None)
            line = [sys.executable, "-c", program, tmp_path.name, user]
            process = subprocess.Popen(line, env=env, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
            stack.enter_context(process)
            stack.callback(process.kill)
            return process

        yield start


def works(process, timeout_s=TIMEOUT_S):
    return bool(select.select([process.stdout], [], [], timeout_s)[0] and int(process.stdout.readline()))


def await_text(node, role, text):
    wait_for(lambda: text in node.polity("who", role).stdout, TIMEOUT_S, text)


@pytest.mark.slow
@pytest.mark.parametrize("user", ["root", "nobody"])
def test_a_killed_hold_is_replaced_immediately_even_after_an_agent_restart(nodes, block, user):
    first = block(nodes[0], user)
    assert works(first)
    second = block(nodes[1], user)
    nodes[0].kill_voter()
    nodes[0].start_voter()
    assert not works(second, 3), "the restart has cost the first block its lock"
    first.kill()
    assert works(second)
    third = block(nodes[1], "nobody")
    second.kill()
    assert works(third)


@pytest.mark.parametrize("end", ["leaves", pytest.param("is killed", marks=pytest.mark.slow)])
@pytest.mark.slow
def test_the_end_of_another_users_hold_is_recorded(nodes, block, tmp_path, end):
    first = block(nodes[0], "nobody")
    assert works(first)
    assert nodes[2].polity("recall", tmp_path.name).returncode == 0
    second = block(nodes[1], "nobody")
    await_text(nodes[1], tmp_path.name, "n2 holds")
    assert not works(second, 0)
    first.stdin.close() if end == "leaves" else first.kill()
    assert works(second)


@pytest.mark.slow
def test_a_hold_killed_while_waiting_for_its_predecessor_releases_nothing(nodes, block, tmp_path):
    first = block(nodes[0], "nobody")
    assert works(first)
    assert nodes[2].polity("recall", tmp_path.name).returncode == 0
    second = block(nodes[1], "nobody")
    await_text(nodes[1], tmp_path.name, "n2 holds")
    second.kill()
    third = block(nodes[2], "nobody")
    await_text(nodes[2], tmp_path.name, "n3 holds")
    assert not works(third, 1)
    first.kill()
    assert works(third)


@pytest.mark.slow
def test_a_pause_waits_for_another_users_hold(nodes, block, tmp_path):
    role = tmp_path.name
    assert works(block(nodes[0], "nobody"))
    block(nodes[1], "nobody")
    wait_for(lambda: "n2" in waiting(nodes[2], role), TIMEOUT_S, "n2 to wait")
    assert (
        "is not paused: it is still running on n1" in nodes[2].polity("pause", role, "--timeout", "1").stderr
    )
