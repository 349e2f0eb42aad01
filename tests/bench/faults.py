"""`scripts/bench faults`: elections under faults, with direct connections and by Serf queries alone.

Two clusters of five agents in network namespaces take turns. Needs root.
"""

import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory

from polity_cli.core.config.direct import DEFAULT_PORT
from polity_cli.core.consensus.operation import Verdict
from polity_cli.devcluster import wait_for
from tests.bench.ticks import moments, wait_for_moment
from tests.real.netns.cluster import NetCluster
from tests.real.netns.namespace import obstacle
from tests.support.sessions import session_on

ALL = ("n1", "n2", "n3", "n4", "n5")
CLOSED = "all ports are closed"
FAULTS = {
    "five candidates at once": (ALL, lambda cluster: None),
    "a voter is dead, and Serf shows it alive": (ALL[:1], lambda cluster: cluster["n5"].kill_voter()),
    "a fifth of the packets is lost": (ALL[:1], lambda cluster: cluster.loss(20)),
    "a port is blocked one way": (ALL[:1], lambda cluster: cluster.block_port(DEFAULT_PORT, ALL, ALL[4:])),
    CLOSED: (ALL[:1], lambda cluster: cluster.block_port(DEFAULT_PORT, ALL, ALL)),
}
"""The candidates, and what happens to the cluster."""


def measure_faults(report, rounds):
    if reason := obstacle():
        sys.exit(f"not here: {reason}")
    for name, (candidates, fault) in FAULTS.items():
        with ExitStack() as stack:
            clusters = _clusters(stack)
            times = [], []
            for cluster in clusters:
                fault(cluster)
            for number, after_s in enumerate(moments(rounds)):
                for cluster, taken in zip(clusters, times, strict=True):
                    taken.append(_election_s(cluster, candidates, f"role-{number}", after_s))
        if name == CLOSED:
            report.at_most(
                f"{name}: more than by queries", 1000 * (median(times[0]) - median(times[1])), 25, "ms"
            )
        else:
            report.ratio(f"{name}, to queries", *times, 1)


def _clusters(stack):
    config = Path(stack.enter_context(TemporaryDirectory())) / "polity.toml"
    config.write_text("[direct]\nenabled = false\n")
    clusters = [stack.enter_context(NetCluster(5, env=env)) for env in ({}, {"POLITY_CONFIG": str(config)})]
    for cluster in clusters:
        assert cluster["n1"].polity("found", "--expect", "5", "--wait").returncode == 0
    reached = f"{', '.join(ALL)} can be reached"
    wait_for(lambda: all(reached in it.polity("doctor").stdout for it in clusters[0].nodes), 90, reached)
    return clusters


def _election_s(cluster, candidates, role, after_s):
    """Seconds until all candidates know the outcome."""
    # Sessions connect at any time, and new threads inherit the namespace.
    with cluster.outside(), ExitStack() as stack, ThreadPoolExecutor(len(candidates)) as pool:
        sessions = [stack.enter_context(session_on(cluster[name])) for name in candidates]
        wait_for_moment(cluster["n1"], after_s)
        started_s = time.perf_counter()
        verdicts = list(pool.map(lambda session: session.elect(role, retry=True).verdict, sessions))
        took_s = time.perf_counter() - started_s
    assert (verdicts.count(Verdict.WON), verdicts.count(Verdict.LOST)) == (1, len(candidates) - 1), verdicts
    return took_s
