"""Starts `polity agent --vote --expect` on many nodes of a running Serf cluster, and counts connections."""

import subprocess
import threading
from dataclasses import replace

from polity_cli.devcluster import wait_for
from tests.real.cluster.autoscaling import AGENT, OPTIONS, record_of, voters_of

SERF_ONLY = OPTIONS | {"voters": "none", "log_level": "warn"}
"""The arguments for `DevCluster`."""
CONNECTIONS_PER_NODE = 12
TIMEOUT_S = 180


def start_agents(nodes, expect):
    for node in nodes:
        command = (*AGENT, "--expect", str(expect))
        node.settings = replace(node.settings, voters="non-voter", agent_command=command)
        node.start_voter()


def wait_until_trimmed(nodes):
    """Wait until each of these nodes has a list of five voters."""
    for node in nodes:
        wait_for(
            lambda node=node: len(voters_of(node)) == 5,
            TIMEOUT_S,
            f"five voters on {node.name}",
            seen=lambda node=node: f"{record_of(node)}\n{node.voter_log.read_text()}",
        )


class ConnectionCounter:
    """Within its `with` block, `peak` follows the highest number of connections to these nodes' agents."""

    def __init__(self, nodes):
        self.peak = 0
        self._ports = {f"{node.bind_addr.partition(':')[0]}:7374" for node in nodes}
        self._done = threading.Event()
        self._thread = threading.Thread(target=self._follow)

    def __enter__(self):
        self._thread.start()
        return self

    def __exit__(self, *error):
        self._done.set()
        self._thread.join()
        self._count()

    def _follow(self):
        while not self._done.wait(0.5):
            self._count()

    def _count(self):
        argv = ["ss", "-Htn", "state", "established", "( dport = :7374 )"]
        words = subprocess.check_output(argv, text=True).split()
        self.peak = max(self.peak, sum(word in self._ports for word in words))
