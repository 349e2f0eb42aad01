"""`scripts/bench links`: slow links, busy agents, and voters that are killed or cut off.

Three agents in network namespaces, beside three etcd servers. Needs root and Debian's package etcd-server.
"""

import http.client
import signal
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from itertools import count, pairwise
from statistics import median

from polity_cli.core.consensus.operation import Verdict
from polity_cli.devcluster import wait_for
from polity_cli.errors import PolityError
from polity_cli.system.clock import Deadline
from tests.bench.delay import round_trips_of
from tests.bench.etcd import etcd_servers
from tests.bench.load import etcd_pair, per_second
from tests.bench.ticks import moments, wait_for_moment
from tests.real.netns.cluster import NetCluster
from tests.real.netns.namespace import obstacle
from tests.support.sessions import session_on

_ROLES = (f"role-{number}" for number in count())
_BUSY_CLIENTS = 16
_CUTS_S = (4, 12)
"""TCP keeps its connection through the first cut. The second makes Serf declare the node failed, too."""


def measure_links(report, rounds):
    if reason := obstacle():
        sys.exit(f"not here: {reason}")
    for round_trip_s in (0.04, 0.15):
        with _cluster() as cluster:
            _measure_slow_links(report, cluster, round_trip_s, rounds)
    with _cluster() as cluster:
        _measure_node_without_agent(report, cluster, rounds)
        for cut_s in _CUTS_S:
            _measure_cut(report, cluster, cut_s)
        _measure_gaps(report, cluster)


@contextmanager
def _cluster():
    with NetCluster(3) as cluster, cluster.outside():  # sessions connect from the caller's namespace
        assert cluster["n1"].polity("found", "--expect", "3", "--min-votes", "2", "--wait").returncode == 0
        reached = "n1, n2, n3 can be reached"
        wait_for(lambda: all(reached in it.polity("doctor").stdout for it in cluster.nodes), 30, reached)
        yield cluster


def _election_s(session):
    started_s = time.monotonic()
    assert session.elect(next(_ROLES), retry=True).verdict is Verdict.WON
    return time.monotonic() - started_s


def _queries(node):
    with node.serf() as serf:
        return int(serf.stats()["serf"]["query_time"])


def _measure_slow_links(report, cluster, round_trip_s, rounds):
    """Each election has a new session, as a command has."""
    with round_trips_of(cluster, round_trip_s):
        before, times_s = _queries(cluster["n1"]), []
        for _ in range(rounds):
            with session_on(cluster["n1"]) as session:
                times_s.append(_election_s(session))
        queries = _queries(cluster["n1"]) - before
    name = f"round trips of {1000 * round_trip_s:.0f} ms"
    report.ratio(f"{name}: an election to a round trip", times_s, [round_trip_s], 1.5)
    report.at_most(f"{name}: Serf queries for each election", queries / rounds, 0.1, "")


def _measure_node_without_agent(report, cluster, rounds):
    """A session with another state directory finds no agent."""
    node = cluster["n3"]

    def times_s():
        taken = []
        for after_s in moments(rounds):
            wait_for_moment(node, after_s)
            started_s = time.monotonic()
            assert alone.who("any").tenure is not None
            taken.append(time.monotonic() - started_s)
        return taken

    with session_on(node, node.folder / "nowhere") as alone, ExitStack() as stack:
        idle_s = times_s()
        sessions = [stack.enter_context(session_on(cluster.nodes[i % 2])) for i in range(_BUSY_CLIENTS)]
        with ThreadPoolExecutor(1) as pool:
            load = pool.submit(per_second, [partial(_election_s, it) for it in sessions], 2 * sum(idle_s) + 5)
            time.sleep(1)
            busy_s = times_s()
            load.result()
    report.ratio("a question without an agent, busy to idle", busy_s, idle_s, 1.5)


def _measure_cut(report, cluster, cut_s):
    """The node keeps asking during the cut, so that its links fail."""
    with session_on(cluster["n1"]) as peer, session_on(cluster["n3"]) as session:
        quick_s = 3 * median(_election_s(peer) for _ in range(20))
        cluster.isolate("n3")
        healing = Deadline(cut_s)
        while healing.left_s():
            _election_s(peer)
            with suppress(PolityError):
                session.who("any", deadline=Deadline(0.3))
        cluster.remove_faults()
        healed_s = quick_since_s = time.monotonic()
        while time.monotonic() < quick_since_s + 0.2:
            if _election_s(session) > quick_s + 0.05:
                quick_since_s = time.monotonic()
    report.at_most(f"as quick as its peers after a cut of {cut_s} s", quick_since_s - healed_s, 3, "s")
    cluster.heal()


def _measure_gaps(report, cluster):
    """etcd loses its leader, which is stopped in place of a cut."""
    faults = {
        "cut off": (lambda: cluster.isolate("n3"), signal.SIGSTOP),
        "killed": (cluster["n3"].kill_voter, signal.SIGKILL),
    }
    for name, (fault, number) in faults.items():
        with session_on(cluster["n1"]) as session:
            ours_s = _gap_s(partial(_election_s, session), fault)
        cluster.heal()
        with etcd_servers() as etcd:
            statuses = [etcd.client(i).call("/v3/maintenance/status", {}) for i in range(3)]
            leader = next(i for i, it in enumerate(statuses) if it["leader"] == it["header"]["member_id"])
            hit = partial(etcd.servers[leader].send_signal, number)
            theirs_s = _gap_s(partial(_write_to_etcd, etcd, leader + 1), hit)
        report.ratio(f"longest gap when a voter is {name}, to etcd's", [ours_s], [theirs_s], 0.1)


def _write_to_etcd(etcd, server):
    """Retries soon, because a write to a dead leader waits for 7 s."""
    while True:
        client = etcd.client(server)
        client._connection.timeout = 0.1
        with suppress(OSError, KeyError, AssertionError, http.client.HTTPException):
            return etcd_pair(client, next(_ROLES))


def _gap_s(operation, fault):
    """The longest time between two successful operations, while the fault strikes."""
    ends_s = [time.monotonic()]
    with ThreadPoolExecutor(1) as pool:
        struck = pool.submit(lambda: time.sleep(0.5) or fault())
        while ends_s[-1] < ends_s[0] + 4:
            operation()
            ends_s.append(time.monotonic())
        struck.result()
    return max(later - earlier for earlier, later in pairwise(ends_s))
