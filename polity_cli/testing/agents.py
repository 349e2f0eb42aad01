"""Runs a test cluster of real Serf agents and polity agents on the loopback interface."""

import os
from typing import override
from unittest.mock import patch

from polity_cli.api import Polity
from polity_cli.devcluster.cluster import DevCluster
from polity_cli.errors import FoundingRefused
from polity_cli.testing.cluster import Cluster


class AgentCluster(Cluster):
    """A test cluster of real agents. It needs Linux and `serf`.

    Environment variables point this process and its children to node n1. `agents` is the underlying
    `DevCluster`, whose nodes a test can kill or pause. Without a quorum, a hold loses its role only after its
    grace period, and an election may raise `OutcomeUnknown`.
    """

    agents: DevCluster

    @override
    def lose_quorum(self) -> None:
        for node in self.agents.nodes[1:]:
            node.kill_voter()

    @override
    def restore_quorum(self) -> None:
        down = {node: self._start_count(node.name) for node in self.agents.nodes if node.voter_pid is None}
        for node in down:
            node.start_voter()
        self.wait_for(lambda: all(self._start_count(node.name) > before for node, before in down.items()), 60)

    @override
    def _start(self) -> None:
        self.agents = self._cleanup.enter_context(DevCluster(len(self.nodes), voters="agent"))
        self.wait_for(lambda: all(map(self._start_count, self.nodes)), 60)
        if (bootstrap := self.agents["n1"].polity("found", "--min-votes", "2")).returncode:
            raise FoundingRefused(bootstrap.stderr.strip())
        self._cleanup.enter_context(patch.dict(os.environ, self.agents["n1"].env, clear=True))

    @override
    def _connect(self, node: str) -> Polity:
        return Polity(rpc_addr=self.agents[node].rpc_addr, state_dir=self.agents[node].state_dir)

    def _start_count(self, node: str) -> int:
        log = self.agents[node].voter_log
        return log.read_text(errors="replace").count("voting as") if log.exists() else 0
