"""polity shares real Serf agents with the user's event handlers, without disturbing them."""

import json
import os
import signal
import subprocess
import sys
import time
from collections import Counter
from contextlib import ExitStack, suppress

import pytest

from polity_cli.core.client.local import voter_nodes
from polity_cli.core.config.settings import load
from polity_cli.core.transport import questions
from polity_cli.core.transport.direct import PING
from polity_cli.core.transport.spares import NO_CLUSTER, auto_tag
from polity_cli.core.voter.ledger import ledger_path
from polity_cli.devcluster import wait_for
from polity_cli.roles.failover.service import request_events
from polity_cli.system.clock import Deadline
from tests.support.sessions import session_on

pytestmark = pytest.mark.slow

RECORDER = """
case $SERF_EVENT in
    member-*) while read -r name _; do echo "$SERF_EVENT $name"; done ;;
    *) echo "$SERF_EVENT $SERF_USER_EVENT$SERF_QUERY_NAME" ;;
esac >>"$POLITY_STATE_DIR/../received"
sleep 0.3
"""
BLOCKER = """
cd "$POLITY_STATE_DIR/.."
while [ -e ../block ]; do : >blocked; sleep 0.1; done
rm -f blocked
"""
PROGRAM = """
import sys
from polity_cli import Polity
with Polity.connect() as polity, polity.watch("leader") as changes:
    print(next(changes).holder, flush=True)
    sys.stdin.read()
"""


def unfiltered(tmp_path, script):
    (tmp_path / "handler").write_text(script)
    return {"event_handlers": [f"sh {tmp_path}/handler"]}


def received(node):
    with suppress(FileNotFoundError):
        return Counter((node.folder / "received").read_text().splitlines())
    return Counter()


def succeed(node, *arguments):
    result = node.polity(*arguments)
    assert result.returncode == 0, result.stdout + result.stderr
    return result.stdout


def endpoints(node):
    with node.serf() as serf:
        return {member.name: member.tags.get("polity-direct") for member in serf.members()}


def wait_for_endpoints(nodes, old=()):
    def have_spread():
        tags = {(other.name, endpoints(node).get(other.name)) for node in nodes for other in nodes}
        return len(tags) == len(nodes) and all(tag and tag not in old for _, tag in tags)

    wait_for(have_spread, 90, "all nodes to see the agents' endpoints")


def wait_for_cluster_labels(nodes):
    """Wait until the agents' last tag change has spread. A node that joins earlier can miss a join."""

    def sees_all_labels(node):
        with node.serf() as serf:
            return all(member.tags[auto_tag("polity")] != NO_CLUSTER for member in serf.members())

    wait_for(lambda: all(map(sees_all_labels, nodes)), 90, "all nodes to see the cluster's label")


def wait_for_connections(nodes):
    """Wait until the agents reach each other. They learn of the endpoints later than Serf does."""
    names = [node.name for node in nodes]

    def reaches_all(node):
        with session_on(node) as session:
            # With peers, the question would bypass an agent that has no connection yet.
            answers = questions.send(session.connections.agent, dict, names, PING, Deadline(10))
            return len(dict(answers)) == len(names)

    wait_for(lambda: all(map(reaches_all, nodes)), 90, "the agents to connect")


class History:
    """Joins, reboots, failures, events and queries on a cluster. `work` does nothing without polity."""

    def __init__(self, nodes, stack, *, has_polity):
        self.nodes = nodes
        self._stack = stack
        self._has_polity = has_polity
        self._agents = {}

    def run(self):
        n1, n2, n3 = self.nodes.nodes
        self.start_agents(n1, n2, n3)
        for node in (n1, n2, n3):
            self.expect(f"member-join {node.name}")
        self.command(n1, "found", "--expect", "3")
        self.work("first")

        n4 = self.nodes.add_node()
        self.start_agents(n4)
        self.expect("member-join n4")
        self.wait_for_voter("n4")
        self.work("joined")

        # The agent keeps running while its Serf restarts, so it could set its tags right after the join.
        n3.leave(timeout_s=60)
        self.expect("member-leave n3")
        n3.start()
        self.expect("member-join n3", times=2)
        self.start_agents()
        self.work("restarted")

        self.stop_agent(n4, signal.SIGKILL)
        n4.kill()
        self.work("failing")
        self.expect("member-failed n4")
        n4.start()
        self.start_agents(n4)
        self.expect("member-join n4", times=2)
        self.work("rebooted")

        self.stop_agent(n4, signal.SIGTERM)
        self.send("stopped")
        records = {node.name: received(node) for node in self.nodes.nodes}

        # Even without polity, it is a race whether a node handles its own leave, and which user events
        # Serf replays after a crash.
        del records["n3"]["member-leave n3"]
        for name in ("first", "joined", "restarted", "failing"):
            del records["n4"][f"user {name}"]
        return records

    def start_agents(self, *nodes):
        if self._has_polity:
            for node in nodes:
                self._agents[node] = self._stack.enter_context(node.popen("agent", "--vote"))
            wait_for_endpoints(self.nodes.running)
            wait_for_connections(self.nodes.running)

    def stop_agent(self, node, number):
        if self._has_polity:
            self._agents[node].send_signal(number)
            assert "unfiltered Serf event handler" in self._agents[node].communicate(timeout=60)[1]

    def command(self, node, *arguments):
        if self._has_polity:
            succeed(node, *arguments)

    def wait_for_voter(self, name):
        def is_listed():
            return any(
                voter["node"] == name for voter in json.loads(succeed(n1, "voters", "--json"))["voters"]
            )

        n1 = self.nodes["n1"]
        if self._has_polity:
            wait_for(is_listed, 90, f"{name} to become a voter")

    def work(self, name):
        n1, n2, *_ = self.nodes.nodes
        if self._has_polity:
            succeed(n1, "elect", name)
            succeed(n2, "recall", name)
            lock = ("run", "lock", "--wait-for", "60", "--", "true")
            with n1.popen(*lock) as first:
                succeed(n2, *lock)
                assert first.wait(60) == 0
            assert n1.polity("status").stdout
            assert "user:NAME" in n2.polity("doctor").stdout
            wait_for_cluster_labels(self.nodes.running)
        self.send(name)

    def send(self, name):
        with self.nodes["n1"].serf() as serf:
            serf.event(name, b"", coalesce=False)
        self.expect(f"user {name}")
        for node in self.nodes.running:  # gossip may lose a query to another node
            with node.serf() as serf:
                serf.query(name, filter_nodes=[node.name])
        self.expect(f"query {name}")
        # Failing here keeps the query within the end of the logs, which the report shows.
        queried = [node.name for node in self.nodes.running if received(node)["query polity"]]
        assert not queried, f"polity sent a Serf query before the step {name!r} ended"

    def expect(self, line, times=1):
        def has_arrived():
            return all(received(node)[line] >= times for node in self.nodes.running)

        wait_for(has_arrived, 90, f"all handlers to receive `{line}`")


@pytest.mark.release
@pytest.mark.alone
@pytest.mark.timeout(600)
def test_user_handlers_receive_the_same_events_with_and_without_polity(cluster, tmp_path):
    def records(has_polity):
        nodes = cluster(
            3, voters="none", serf_config=unfiltered(tmp_path, RECORDER), env={"POLITY_TEND": "2"}
        )
        with ExitStack() as stack:
            return History(nodes, stack, has_polity=has_polity).run()

    with_polity = records(has_polity=True)
    for record in with_polity.values():
        for name in with_polity:
            del record[f"member-update {name}"]
    for name, expected in records(has_polity=False).items():
        assert (with_polity[name] - expected, expected - with_polity[name]) == ({}, {}), name


def disconnect_during_handlers(nodes, disconnect):
    """Call `disconnect` while each Serf runs a handler for a member event, and check that all survive."""
    (nodes.folder / "block").touch()
    with nodes["n1"].serf() as serf:
        serf.tags({"round": str(time.time())})
    markers = [node.folder / "blocked" for node in nodes.nodes]
    wait_for(lambda: all(marker.exists() for marker in markers), 60, "the handlers to start")
    disconnect()
    (nodes.folder / "block").unlink()
    marker = f"done-{time.time()}"
    for node in nodes.nodes:
        with node.serf() as serf:
            serf.query(marker, filter_nodes=[node.name])

    def has_finished(node):  # Serf handles its events in order
        return not node.running or marker in node.serf_log.read_text()

    wait_for(lambda: all(map(has_finished, nodes.nodes)), 60, "Serf to finish the event")
    assert nodes.running == nodes.nodes


@pytest.mark.release
@pytest.mark.timeout(600)
@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGKILL], ids=["stop", "kill"])
def test_serf_survives_sixty_agent_exits_during_slow_handlers(cluster, tmp_path, number):
    nodes = cluster(5, voters="agent", serf_config=unfiltered(tmp_path, BLOCKER))
    wait_for_endpoints(nodes.nodes)
    succeed(nodes["n1"], "found", "--expect", "5")

    def stop_agents():
        succeed(nodes["n2"], "run", "lock", "--", "true")
        for node in nodes.nodes:
            os.kill(node.voter_pid, number)
        wait_for(lambda: not any(node.voter_pid for node in nodes.nodes), 60, "the agents to exit")

    for _ in range(12):
        disconnect_during_handlers(nodes, stop_agents)
        old = endpoints(nodes["n1"]).values()
        for node in nodes.nodes:
            node.start_voter()
        wait_for_endpoints(nodes.nodes, old)


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGKILL], ids=["stop", "kill"])
def test_watchers_and_programs_exit_without_a_message_through_serf(cluster, tmp_path, number):
    nodes = cluster(3, voters="agent", serf_config=unfiltered(tmp_path, BLOCKER))
    wait_for_endpoints(nodes.nodes)
    n1, n2, n3 = nodes.nodes
    succeed(n1, "elect", "leader")
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with (
        n2.popen("watch", "--every", "600") as watcher,
        subprocess.Popen([sys.executable, "-c", PROGRAM], env=n3.env, **pipes) as program,
    ):
        assert "n1" in watcher.stdout.readline()
        assert "n1" in program.stdout.readline()

        def stop_both():
            succeed(n1, "elect", "another")
            assert "another" in watcher.stdout.readline()
            for process in (watcher, program):
                process.send_signal(number)
                process.wait(60)

        disconnect_during_handlers(nodes, stop_both)
    for node in nodes.nodes:
        assert ": polity" not in node.serf_log.read_text()


def test_non_voters_learn_of_decisions_and_voter_lists_without_serf(cluster):
    nodes = cluster(3, voters="agent")
    sender, listener = (nodes.add_node(voters="non-voter") for _ in range(2))
    wait_for_endpoints(nodes.nodes)
    succeed(nodes["n1"], "elect", "first")
    with listener.popen("watch", "--every", "600") as watcher:
        assert "first" in watcher.stdout.readline()
        succeed(sender, "elect", "second")
        assert "second" in watcher.stdout.readline()
    succeed(nodes["n1"], "voters", "add", sender.name)
    path = ledger_path(str(listener.state_dir), "polity", listener.name)
    wait_for(lambda: sender.name in voter_nodes(path, listener.name), 60, "the new voter list")
    for node in nodes.nodes:
        assert ": polity" not in node.serf_log.read_text()


def test_a_watcher_finds_the_changes_during_and_after_a_restart_of_its_agent(cluster):
    nodes = cluster(3, voters="agent")
    n1, n2, _ = nodes.nodes
    wait_for_endpoints(nodes.nodes)
    succeed(n1, "elect", "first")
    with n2.popen("watch", "--every", "600") as watcher:
        assert "first" in watcher.stdout.readline()
        old = [endpoints(n1)["n2"]]
        n2.kill_voter()
        succeed(n1, "elect", "second")
        n2.start_voter()
        assert "second" in watcher.stdout.readline()
        wait_for_endpoints(nodes.nodes, old)
        succeed(n1, "elect", "third")
        assert "third" in watcher.stdout.readline()


def test_a_watcher_without_an_agent_still_gets_events(cluster):
    nodes = cluster(3, voters="agent")
    wait_for_endpoints(nodes.nodes)
    plain = nodes.add_node(voters="none")
    nodes.wait_converged()
    succeed(nodes["n1"], "elect", "first")
    with plain.popen("watch", "--every", "600") as watcher:
        assert "first" in watcher.stdout.readline()
        for node in nodes.nodes[:2]:  # a quorum has seen the watcher's query
            succeed(node, "elect", f"second-{node.name}")
        assert "second" in watcher.stdout.readline()


def test_a_hook_that_does_not_vote_asks_for_events(cluster):
    nodes = cluster(3, voters="agent")
    plain = nodes.add_node(voters="none")
    request_events(load(environ=plain.env))
    wait_for_endpoints(nodes.nodes[:3])
    succeed(nodes["n1"], "elect", "first")
    wait_for(lambda: "user-event: polity" in plain.serf_log.read_text(), 60, "an event")
