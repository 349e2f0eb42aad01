"""Starts all agents of a new cluster together, and then as many Consul agents.

Serf is already running, as in the README. Both times end when a command on the last node has won.
"""

import subprocess
import sys
import time

from polity_cli.devcluster import DevCluster
from tests.bench.consul_servers import consul_agents, consul_version
from tests.bench.nodes import VOTERS, processor_s
from tests.real.cluster.autoscaling import CRON_LINE
from tests.real.cluster.commands import NO, OK, ask_all
from tests.real.cluster.group_start import (
    CONNECTIONS_PER_NODE,
    SERF_ONLY,
    TIMEOUT_S,
    ConnectionCounter,
    start_agents,
    wait_until_trimmed,
)

SIZES = 12, 36, 48
_RETRY_S = 0.5


def measure_group_start(report, sizes):
    print(f"    beside {consul_version()}", file=sys.stderr)
    cpu_s = [_measure_size(report, size) for size in sizes]
    for size, used_s in zip(sizes[1:], cpu_s[1:], strict=True):
        detail = f"{used_s:.2f} s to {cpu_s[0]:.2f} s"
        report.at_most(f"CPU time per node, {size} nodes to {sizes[0]}", used_s / cpu_s[0], 1.5, "x", detail)


def _measure_size(report, size):
    """Return the CPU time that an average agent has used until every node has the trimmed voter list."""
    what = f"{size} agents start together"
    with DevCluster(size, **SERF_ONLY) as cluster:
        nodes = cluster.nodes
        time.sleep(5)  # Serf finishes its gossip about the joins
        with ConnectionCounter(nodes) as connections:
            started_s = time.monotonic()
            start_agents(nodes, size // 2 + 1)
            won_s = _first_success_s(lambda: nodes[-1].polity("elect", "first"), started_s)
            wait_until_trimmed(nodes)
            settled_s = time.monotonic() - started_s
            cpu_s = sum(processor_s(node.voter_pid) for node in nodes) / size
        detail = f"settled after {settled_s:.1f} s, with {cpu_s:.2f} s of CPU time per node"
        report.at_most(
            f"{what}: connections per node", connections.peak / size, CONNECTIONS_PER_NODE, "", detail
        )

        started_s = time.monotonic()
        codes = [answer.code for answer in ask_all(nodes, *CRON_LINE)]
        wrong = abs(codes.count(OK) - 1) + sum(code not in (OK, NO) for code in codes)
        detail = f"{codes.count(OK)} won and {codes.count(NO)} lost in {time.monotonic() - started_s:.1f} s"
        report.at_most(f"{what}: wrong results of one cron run", wrong, 0, "", detail)
    consul_s = _first_consul_lock_s(size)
    detail = f"{won_s:.1f} s to {consul_s:.1f} s"
    report.at_most(f"{what}: first winner, to Consul's", won_s / consul_s, 2, "x", detail)
    return cpu_s


def _first_consul_lock_s(size):
    started_s = time.monotonic()
    # A client that starts before the servers would otherwise wait for 30 seconds.
    with consul_agents(VOTERS, size - VOTERS, retry_interval="1s") as agents:
        argv = ["consul", "lock", "-shell=false", "first", "true"]
        return _first_success_s(
            lambda: subprocess.run(argv, env=agents[-1].env, capture_output=True, timeout=TIMEOUT_S),
            started_s,
        )


def _first_success_s(command, started_s):
    while (result := command()).returncode != 0:
        assert time.monotonic() < started_s + TIMEOUT_S, result.stderr
        time.sleep(_RETRY_S)
    return time.monotonic() - started_s
