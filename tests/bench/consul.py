"""`scripts/bench consul`: `polity run` on three voters, beside `consul lock` on three servers.

Consul frees a dead node's lock when its gossip has detected the failure and the lock-delay of 15 s has
passed. The session's TTL takes longer, so it matters only if the node outlives the process.
The node that dies is a Raft follower, which is Consul's best case because it needs no new leader.

Needs `consul` in PATH. The bars are there to catch regressions; polity does not aim to start as fast as Go.
"""

import os
import signal
import subprocess
import time
from collections import defaultdict
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from statistics import mean, median
from tempfile import TemporaryDirectory

from polity_cli.devcluster import wait_for
from tests.bench.consul_servers import consul_servers, consul_version
from tests.bench.etcd import POLITY, compare
from tests.bench.queue import hand_overs_s
from tests.bench.voters import linked_voters
from tests.real.cluster.waiters import Waiters

_LOCK = ("consul", "lock", "-shell=false")
"""`polity run` starts no shell either."""
_CONSUL, _DEFAULT_LEASE, _MATCHING_LEASE = "consul", "--take-over", "--lease=20"
_RENEWAL_S = 5
"""polity renews either lease at multiples of this time since boot."""


def measure_beside_consul(report, rounds, deaths):
    version = consul_version()
    failovers_s = defaultdict(list)
    for death in range(deaths):
        with consul_servers() as servers, linked_voters() as cluster, ExitStack() as stack:
            nodes = cluster.nodes
            if death == 0:
                _measure_commands(report, version, rounds, nodes, servers)
            servers.sort(key=lambda server: server.is_leader())
            locks = _hold_locks(stack, nodes, servers)
            if death == 0:
                _measure_memory(report, nodes, servers, locks)
            assert not servers[0].is_leader(), "Consul's leader has changed; the machine is too busy"
            died_s = _kill_holders(nodes[0], servers[0], locks)
            for kind, waiters in locks:
                waiters.wait_for_start("standby")
                assert waiters.began_s("standby") > died_s, f"{kind}: a healthy holder lost its lock"
                failovers_s[kind].append(waiters.began_s("standby") - died_s)
            # Consul's command has its own process group, and would write to a folder that is being removed.
            for _, waiters in locks:
                _signal(waiters.pids("standby"), signal.SIGKILL)
    for kind, bar in ((_DEFAULT_LEASE, 2.6), (_MATCHING_LEASE, 1)):
        ours, theirs = failovers_s[kind], failovers_s[_CONSUL]
        detail = " / ".join(f"{median(s):.1f} s ({min(s):.1f} to {max(s):.1f})" for s in (ours, theirs))
        report.at_most(f"failover with {kind}, to Consul", median(ours) / median(theirs), bar, "x", detail)


def _measure_commands(report, version, rounds, nodes, servers):
    """The nodes take turns, because Consul's followers forward each request to the leader."""

    def run(number):
        subprocess.run(
            [POLITY, "run", f"shell-{number}", "--", "true"], env=nodes[number % 3].env, check=True
        )

    def elect(number):
        command = [POLITY, "elect", f"leader-{number}", "--quiet", "--take-over"]
        subprocess.run(command, env=nodes[number % 3].env, check=True)

    def lock(number):
        subprocess.run([*_LOCK, f"shell-{number}", "true"], env=servers[number % 3].env, check=True)

    def add_run(waiters, number):
        waiters.add_run(str(number), nodes[number % 3], "deploy")

    def add_lock(waiters, number):
        _add_lock(waiters, str(number), servers[number % 3], "deploy")
        waiters.wait_for_start("0")

    compare(report, "`polity elect --take-over`, to `consul lock`", elect, lock, rounds, 3)
    compare(report, f"`true` under a lock, to {version}", run, lock, rounds, 5)
    report.ratio("hand-over, to Consul", *hand_overs_s(rounds, add_run, add_lock), 7)


def _add_lock(waiters, name, server, key):
    session = f"{key}-{name}"
    waiters.add(name, [*_LOCK, f"-name={session}", key], server.env)
    wait_for(partial(server.has_session, session), 30, f"session {session}", seen=partial(waiters.log, name))


def _hold_locks(stack, nodes, servers):
    """Starts holders on the first node and standbys on the others. Returns each lock's kind and commands."""
    locks = []
    for kind in (_CONSUL, _DEFAULT_LEASE, _MATCHING_LEASE):
        for standby in (1, 2):
            waiters = stack.enter_context(Waiters(stack.enter_context(TemporaryDirectory())))
            role = f"lock-{len(locks)}"
            for name, at in (("holder", 0), ("standby", standby)):
                if kind == _CONSUL:
                    _add_lock(waiters, name, servers[at], role)
                else:
                    waiters.add_run(name, nodes[at], role, kind)
                waiters.wait_for_start("holder")
            locks.append((kind, waiters))
    time.sleep(2 * _RENEWAL_S)  # the first renewal is not aligned
    return locks


def _kill_holders(node, server, locks):
    """Kills one node of each cluster together with its holders, and returns the time of their death."""
    pids = [pid for _, waiters in locks for pid in waiters.pids("holder")]
    # A failover is shorter by the time since the last renewal, so halfway between two is the average case.
    time.sleep((_RENEWAL_S / 2 - time.clock_gettime(time.CLOCK_BOOTTIME)) % _RENEWAL_S)
    died_s = time.time()
    # A process that saw another one die could still release its lock, which a power failure does not allow.
    _signal(pids, signal.SIGSTOP)
    server.kill()
    node.kill()
    _signal(pids, signal.SIGKILL)
    return died_s


def _signal(pids, number):
    for pid in pids:
        with suppress(ProcessLookupError):
            os.kill(pid, number)


def _measure_memory(report, nodes, servers, locks):
    """Another lock costs only anonymous memory, because it shares the pages of its program's files."""

    def holders(wanted):
        return [
            [pid for pid in waiters.pids("holder") if Path(f"/proc/{pid}/comm").read_text() != "bash\n"]
            for kind, waiters in locks
            if kind == wanted
        ]

    daemons = [[node.voter_pid, node.serf_pid] for node in nodes], [[s.process.pid] for s in servers]
    for what, field, sides, bar in (
        ("agent and Serf: resident memory", "Rss", daemons, 1.5),
        ("agent and Serf: anonymous memory", "Pss_Anon", daemons, 3),
        ("a held lock: anonymous memory", "Pss_Anon", (holders(_DEFAULT_LEASE), holders(_CONSUL)), 4),
    ):
        ours, theirs = (mean(_memory_mb(pids, field) for pids in side) for side in sides)
        report.at_most(f"{what}, to Consul", ours / theirs, bar, "x", f"{ours:.0f} MB / {theirs:.0f} MB")


def _memory_mb(pids, field):
    rollups = [Path(f"/proc/{pid}/smaps_rollup").read_text().split() for pid in pids]
    return sum(int(words[words.index(f"{field}:") + 1]) for words in rollups) / 1024
