"""Clusters whose commands and agents run as different users, each with its own state directory."""

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from copy import copy

from polity_cli.devcluster import DevCluster, DevNode
from tests.support.clusters import ClusterFactory
from tests.support.needs import demand
from tests.support.privileges import AS_NOBODY

COMMAND_USERS = "root", "nobody"
_POLITY = sys.executable, "-m", "polity_cli"


class _RootsNode(DevNode):
    prefix: tuple[str, ...] = ()

    @contextmanager
    def popen(self, *args: str) -> Iterator[subprocess.Popen[str]]:
        env = self.env | {"POLITY_STATE_DIR": str(self.folder / "state of commands")}
        argv = [*self.prefix, *_POLITY, *args]
        command = self._children.spawn(argv, env=env, stdout=subprocess.PIPE, stderr=subprocess.PIPE)
        try:
            yield command
        finally:
            self._children.end(command)


class _NobodysNode(_RootsNode):
    prefix = AS_NOBODY


def with_commands_of(user: str, factory: ClusterFactory, size: int) -> DevCluster:
    """Returns a cluster in which `user` runs the commands, and the other of COMMAND_USERS the agents."""
    demand("only root can become another user" if os.geteuid() else None)
    agent_prefix = AS_NOBODY if user == "root" else ()
    nodes = factory(size, voters="agent", agent_command=(*agent_prefix, *_POLITY, "agent"))
    for node in nodes.nodes:
        node.__class__ = _RootsNode if user == "root" else _NobodysNode
    return nodes


def with_ledger(node: DevNode) -> DevNode:
    """Returns the same node, with commands that use the state directory of its voter."""
    plain = copy(node)
    plain.__class__ = DevNode
    return plain
