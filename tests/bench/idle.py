"""`scripts/bench idle`: what healthy services with `--lease 3` cost, beside as many locks of etcd.

Each service and each lock has a holder and two waiters, spread over three nodes. Both sides are measured in
the same seconds. Needs Debian's packages etcd-server and etcd-client.
"""

import os
import subprocess
import time
from contextlib import closing
from pathlib import Path

from polity_cli.devcluster import wait_for
from polity_cli.devcluster.children import Children, alive
from polity_cli.system.clock import DAY_S
from polity_cli.system.processes import family
from tests.bench.etcd import POLITY, etcd_servers
from tests.bench.voters import linked_voters
from tests.real.cluster.heartbeats import wait_for_heartbeats
from tests.real.cluster.waiters import waiting

SERVICES = 30
_LEASE_S = 3
_COMMAND = ("sleep", "86400")
_MOST_GB_A_DAY = 0.2


def measure_idle_services(report, seconds):
    with linked_voters() as cluster, etcd_servers() as etcd, closing(Children()) as children:

        def spawn(env, *argv):
            return children.spawn(
                [*argv, "--", *_COMMAND], env=env, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
            )

        roles, runs, locks = [f"service-{number}" for number in range(SERVICES)], [], []
        for number, role in enumerate(roles):  # in turn: 90 starts at once would starve the holders
            for at, node in enumerate(cluster.nodes):
                runs.append(spawn(node.env, POLITY, "run", role, "--service", "--lease", str(_LEASE_S)))
                endpoint = etcd.endpoints[(number + at) % 3]
                lock = ("etcdctl", "--endpoints", endpoint, "lock", "--ttl", str(_LEASE_S), role)
                locks.append(spawn({**os.environ, "ETCDCTL_API": "3"}, *lock))
            wait_for(lambda role=role: len(waiting(cluster["n1"], role)) == 2, 60, f"two waiters for {role}")
        wait_for_heartbeats(cluster.nodes, *roles)
        holders = [list(family(run.pid)) for run in runs if "sleep" in map(_name, family(run.pid))]
        groups = {
            "agents": [node.voter_pid for node in cluster.nodes],
            "holders": [pid for pids in holders for pid in pids],
            "waiters": [
                pid for run in runs if (pids := list(family(run.pid))) not in holders for pid in pids
            ],
            "Serf": [node.serf_pid for node in cluster.nodes],
            "servers": [server.pid for server in etcd.servers],
            "etcdctl": [lock.pid for lock in locks],
        }
        cpu, gb_a_day = _use_of(groups, seconds)
        report.at_most("services that have ended", sum(not alive(run) for run in runs), 0, "")
        assert all(map(alive, locks)), "etcdctl has ended"
    ours, theirs = ("agents", "holders", "waiters", "Serf"), ("servers", "etcdctl")
    ratio = sum(map(cpu.get, ours)) / sum(map(cpu.get, theirs))
    detail = " / ".join(", ".join(f"{name} {cpu[name]:.1f}" for name in side) for side in (ours, theirs))
    report.at_most(f"{SERVICES} idle services: processor, to etcd", ratio, 1, "x", f"% of a core: {detail}")
    our_gb, their_gb = (sum(map(gb_a_day.get, side)) / 3 for side in (ours, theirs))
    detail = f"{our_gb:.2f} GB for all; etcd {their_gb:.2f} GB"
    report.at_most(
        "written for a service on a node in a day", our_gb / SERVICES, _MOST_GB_A_DAY, "GB", detail
    )


def _use_of(groups, seconds):
    """Per cent of a core, and gigabytes written a day, for each group of processes."""

    def read():
        return {name: (sum(map(_cpu_s, pids)), sum(map(_written, pids))) for name, pids in groups.items()}

    before = read()
    time.sleep(seconds)
    after = read()
    cpu = {name: 100 * (after[name][0] - before[name][0]) / seconds for name in groups}
    return cpu, {name: (after[name][1] - before[name][1]) / seconds * DAY_S / 1e9 for name in groups}


def _name(pid):
    return Path(f"/proc/{pid}/comm").read_text().strip()


def _cpu_s(pid):
    """By the process's CPU clock (clock_getcpuclockid(3)), since /proc rounds to hundredths of a second."""
    return time.clock_gettime((~pid << 3) | 2)


def _written(pid):
    return int(Path(f"/proc/{pid}/io").read_text().split("\nwrite_bytes:")[1].split()[0])
