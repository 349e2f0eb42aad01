"""A simulated `--vote` group, in which a test dictates Serf's tags and the answers of the agents."""

import pytest

from polity_cli.core.client.client import Client
from polity_cli.core.client.connections import Connections
from polity_cli.core.client.session import Session
from polity_cli.core.transport.spares import cluster_label
from polity_cli.core.voter import handler
from tests.proofs.simulator.sessions import SessionCluster
from tests.proofs.simulator.voter_lists import MAJORITY, entered_record


@pytest.fixture
def scripted_group(monkeypatch, tmp_path):
    """Makes a group whose first nodes are the voters of a cluster; with 0 voters it has no cluster."""

    def make(voters, nodes=0):
        group = ScriptedGroup(nodes or voters, monkeypatch, str(tmp_path))
        if voters:
            group.bootstrap(voters, MAJORITY)
        return group

    return make


class ScriptedGroup(SessionCluster):
    """Each node is replaceable, and its tag shows the cluster in its ledger. A test may change:

    tags            for a node, the fields of its `Node` that differ from that
    answers         for a node and a topic, the agent's answer; without one, the agent is silent
    closed_ports    nodes that only Serf can reach

    `contacted` are the nodes to which a direct connection was attempted.
    """

    def __init__(self, nodes, patch, folder):
        self.tags, self.answers, self.closed_ports, self.contacted = {}, {}, set(), set()
        super().__init__(nodes, patch, folder)
        patch.setattr(Connections, "ask_question", lambda _, *arguments: self.ask_agents(*arguments))
        patch.setattr(
            Client.dialer, "send_to_agents", lambda *arguments: self.send_to_agents(*arguments[-3:])
        )
        patch.setattr(Session, "agent_nodes", lambda _: set(self.voters()))

    def members(self):
        return tuple(map(self._with_tags, super().members()))

    def _with_tags(self, node):
        record = entered_record(self.ledger(node.name))
        node = node._replace(auto=cluster_label(record), expects=0 if record else 3)
        return node._replace(**self.tags.get(node.name, {}))

    def ask_agents(self, nodes, topic, body, deadline):
        for node in self._connect(nodes):
            if (node, topic) in self.answers:
                yield node, self.answers[node, topic]

    def send_to_agents(self, nodes, message, deadline):
        for node in self._connect(nodes):
            yield node, handler.answer(self.ledger(node), message)

    def _connect(self, nodes):
        self.contacted.update(nodes)
        return sorted(set(nodes) - self.down - self.closed_ports)
