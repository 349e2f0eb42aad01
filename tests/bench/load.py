"""`scripts/bench load`: roles won and given back by more and more clients, beside three etcd servers.

Each client is a thread with a role of its own, and the clients are spread over the three nodes. An operation
is one election or one recall; for etcd, one transaction. Needs Debian's package etcd-server.
"""

import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial

from polity_cli import Polity
from tests.bench.etcd import as_base64, etcd_servers
from tests.bench.voters import linked_voters

CLIENTS = (1, 8, 64)


def measure_load(report, seconds):
    with etcd_servers() as etcd, linked_voters() as cluster, ExitStack() as stack:
        polities = [
            stack.enter_context(Polity.connect(node.rpc_addr, state_dir=str(node.state_dir), vote=False))
            for node in cluster.nodes
        ]
        ours = {}
        for clients in CLIENTS:
            theirs = per_second(
                [partial(etcd_pair, etcd.client(i), f"{clients}-{i}") for i in range(clients)], seconds
            )
            before = serf_queries(polities[0])
            works = [partial(polity_pair, polities[i % 3], f"{clients}-{i}") for i in range(clients)]
            ours[clients] = per_second(works, seconds)
            queries = (serf_queries(polities[0]) - before) / (ours[clients] * seconds)
            detail = f"{theirs:.0f} / {ours[clients]:.0f} a second"
            report.at_most(
                f"{clients} clients: etcd's operations to polity's", theirs / ours[clients], 3, "x", detail
            )
            report.at_most(f"{clients} clients: Serf queries for each operation", queries, 0.02, "")
        report.at_most("operations of 1 client to those of 8", ours[1] / ours[8], 1, "x")
        report.at_most("operations of 8 clients to those of 64", ours[8] / ours[64], 1, "x")


def serf_queries(polity):
    return int(polity.serf.stats()["serf"]["query_time"])


def polity_pair(polity, role):
    term = polity.run_election(role).result().term
    assert polity.run_recall_election(role, term=term).result().is_vacant


def etcd_pair(etcd, role):
    key = as_base64(role)
    is_free = {"key": key, "target": "CREATE", "result": "EQUAL", "create_revision": 0}
    put = {"request_put": {"key": key, "value": as_base64("n1")}}
    assert etcd.call("/v3/kv/txn", {"compare": [is_free], "success": [put]})["succeeded"]
    is_ours = {"key": key, "target": "VALUE", "result": "EQUAL", "value": as_base64("n1")}
    delete = {"request_delete_range": {"key": key}}
    assert etcd.call("/v3/kv/txn", {"compare": [is_ours], "success": [delete]})["succeeded"]


def per_second(pairs, seconds):
    """Repeats each pair of operations in a thread of its own. Any error ends the benchmark."""

    def repeat(pair):
        count = 0
        while time.monotonic() < until_s:
            pair()
            count += 2
        return count

    with ThreadPoolExecutor(len(pairs)) as pool:
        list(pool.map(lambda pair: pair(), pairs))  # opens the connections
        started_s = time.monotonic()
        until_s = started_s + seconds
        return sum(pool.map(repeat, pairs)) / (time.monotonic() - started_s)
