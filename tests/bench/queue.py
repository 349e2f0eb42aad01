"""`scripts/bench queue`: how soon and in which order waiting runs are served, beside `etcdctl lock`.

A hand-over lasts from the last instruction of one command to the first of the next, on another node. Needs
Debian's packages etcd-server and etcd-client.
"""

import os
import random
import time
from contextlib import ExitStack
from itertools import pairwise
from statistics import median
from tempfile import TemporaryDirectory

from polity_cli.devcluster import DevCluster
from tests.bench.etcd import etcd_servers
from tests.real.cluster.commands import bootstrapped
from tests.real.cluster.waiters import Waiters

_TICK_S = 0.2
_CROWD = 20
_ELECTION = "--> stand("


def measure_queue(report, rounds):
    with etcd_servers() as etcd, DevCluster(3, voters="agent") as cluster:
        ours, theirs = hand_overs_s(rounds, run_on(cluster), _lock_on(etcd))
    report.ratio("agents: hand-over, to etcdctl lock", ours, theirs, 3)
    with DevCluster(3, voters="hook") as cluster:
        (ours,) = hand_overs_s(rounds, run_on(cluster))
    detail = f"{median(ours):.2f} s, longest {max(ours):.2f} s"
    report.at_most("hooks: hand-over, in gossip ticks", median(ours) / _TICK_S, 6, "", detail)
    _measure_crowd(report)


def run_on(cluster):
    bootstrapped(cluster, "--min-votes", "2")  # as etcd

    def add(waiters, number):
        waiters.add_run(str(number), cluster.nodes[number % 3], "deploy")

    return add


def _lock_on(etcd):
    def add(waiters, number):
        prefix = ["etcdctl", "--endpoints", etcd.endpoints[number % 3], "lock", "deploy", "--"]
        waiters.add(str(number), prefix, {**os.environ, "ETCDCTL_API": "3"})
        if not number:
            waiters.wait_for_start("0")

    return add


def hand_overs_s(rounds, *adders):
    """For each way to add a waiter, the times of its hand-overs. The ways take turns."""
    with ExitStack() as stack:
        lines = [stack.enter_context(Waiters(stack.enter_context(TemporaryDirectory()))) for _ in adders]
        for number in range(rounds + 1):
            for waiters, add in zip(lines, adders, strict=True):
                add(waiters, number)
                if number:
                    time.sleep(random.uniform(0.5, 0.5 + _TICK_S))  # until the waiter is idle
                    waiters.release(str(number - 1))
                    time.sleep(0.1)  # polling meanwhile would take the processor
                    waiters.wait_for_start(str(number))
        return [_gaps_s(waiters.finish()) for waiters in lines]


def _gaps_s(turns):
    gaps = [later.began_s - earlier.ended_s for earlier, later in pairwise(turns)]
    assert min(gaps) > 0, f"two commands ran at once: {turns}"
    return gaps


def _measure_crowd(report):
    names = [str(number) for number in range(_CROWD + 1)]
    with DevCluster(5, voters="agent") as cluster, TemporaryDirectory() as folder, Waiters(folder) as waiters:
        bootstrapped(cluster)
        for number, name in enumerate(names):
            waiters.add_run(name, cluster.nodes[number % 5], "deploy", "--verbose")

        def elections():
            return sum(waiters.log(name).count(_ELECTION) for name in names)

        before = elections()
        turns = waiters.finish()
        held = elections() - before
    assert held >= _CROWD, "--verbose no longer shows elections in these words"
    overtakers = sum(int(later.name) < int(earlier.name) for earlier, later in pairwise(turns))
    detail = f"median hand-over {median(_gaps_s(turns)) * 1000:.0f} ms"
    report.at_most(f"{_CROWD} waiters on 5 nodes: served out of order", overtakers, 0, "", detail)
    report.at_most(f"{_CROWD} waiters on 5 nodes: elections for each tenure", held / _CROWD, 1.2, "")
