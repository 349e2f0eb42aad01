"""A node has one agent for each namespace, and only a running agent prevents the start of another."""

import os
import re
import subprocess
from contextlib import ExitStack

import pytest

from polity_cli.core.config import settings
from polity_cli.core.transport import agent_lock, agent_socket
from polity_cli.core.transport.agent_lock import AgentLock
from polity_cli.core.transport.endpoint import peers_of
from polity_cli.devcluster import wait_for
from polity_cli.errors import Unfit
from polity_cli.system.stop import Stop
from tests.real.cluster.commands import UNFIT, ask, ok
from tests.support.agents import polity_agent


@pytest.fixture
def node(cluster):
    return cluster(1, voters="none", rpc_auth="secret").nodes[0]


@pytest.fixture
def acquire(node, monkeypatch):
    """Take the node's lock as a new agent would, with other settings if given."""
    monkeypatch.setattr(agent_lock, "_WAIT_S", 0.1)
    with node.serf() as serf, ExitStack() as stack:

        def acquire(stop=None, **changes):
            lock = AgentLock(stop or Stop())
            stack.callback(lock.release)
            lock.acquire(serf, settings.load(environ=node.env)._replace(**changes), node.name)
            return lock

        yield acquire


def endpoint_of(node):
    with node.serf() as serf:
        return wait_for(lambda: peers_of(serf, "polity"), 30, "the agent's tag")


def test_an_agent_that_has_set_no_tag_yet_excludes_others_in_its_namespace(acquire, tmp_path):
    acquire()
    acquire(namespace="lab")
    with pytest.raises(Unfit, match=f"process {os.getpid()}") as same:
        acquire()
    assert "same state directory" in same.value.hint
    (tmp_path / "polity@n1.ledger").touch()
    with pytest.raises(Unfit) as occupied:
        acquire(state_dir=str(tmp_path))
    assert "already has such files" in occupied.value.hint
    assert "mv " not in occupied.value.hint


def test_a_new_agent_waits_for_one_that_is_stopping(acquire):
    stopping = Stop()
    first = acquire(stopping)
    stopping.set()
    waits = []

    class SlowExit(Stop):
        def wait(self, timeout_s):
            waits.append(timeout_s)
            if len(waits) == 4:  # after the time limit for an agent that does not reply
                first.release()
            return super().wait(timeout_s)

    acquire(SlowExit())
    assert len(waits) >= 4
    with pytest.raises(Unfit):
        acquire()


def test_another_users_lock_needs_proof_only_if_serf_has_a_token(acquire, monkeypatch):
    acquire()
    monkeypatch.setattr(agent_socket, "credentials_of", lambda _: (1, os.geteuid() + 1))
    acquire()
    with pytest.raises(Unfit):
        acquire(rpc_auth=None)


@pytest.mark.slow
def test_another_users_agent_proves_itself_with_its_token(node, acquire, monkeypatch, tmp_path):
    monkeypatch.setattr(agent_socket, "credentials_of", lambda _: (1, os.geteuid() + 1))
    with polity_agent(node):
        endpoint_of(node)
        with pytest.raises(Unfit) as refusal:
            acquire(state_dir=str(tmp_path))
    assert "chown" in refusal.value.hint


@pytest.mark.slow
def test_the_command_in_the_refusal_moves_the_vote_to_the_second_agent(node, tmp_path):
    second = "--vote", "--state-dir", str(tmp_path / "new state")
    with polity_agent(node, "--vote") as first:
        ok(ask(node, "found", "--expect", "1", "--wait"))
        ok(ask(node, "elect", "primary"))
        endpoint = endpoint_of(node)
        refused = node.polity("agent", *second)
        assert refused.returncode == UNFIT
        assert endpoint_of(node) == endpoint
        assert not (tmp_path / "new state").exists()
        first.kill()
        first.wait()
    subprocess.run(re.search(r"Then run `(.+?)`", refused.stderr)[1], shell=True, check=True)
    with polity_agent(node, *second):
        assert ok(ask(node, "who", "primary", "--wait")).data["holder"] == "n1"
