"""`polity run --service --lease 2` on three hosts, whose holder loses power or its network."""

import random
import time
from contextlib import contextmanager

from polity_cli.devcluster import wait_for
from polity_cli.system.clock import boottime_s
from tests.real.cluster.commands import OK, date_leases_before_boot
from tests.real.cluster.heartbeats import wait_for_heartbeats
from tests.real.cluster.waiters import waiting
from tests.real.netns.cluster import NetCluster
from tests.real.netns.supervised_runs import SupervisedRuns

ROLE = "web"
HOSTS = ("n1", "n2", "n3")
LEASE_S = 2
POWER_CUT, PARTITION = FAULTS = "power cut", "partition"
_LIMIT_S = 60


@contextmanager
def service(folder, lease_s=LEASE_S):
    """Starts the hosts and their runs, without any configuration. Yields the runs."""
    with (
        NetCluster(len(HOSTS)) as cluster,
        SupervisedRuns(
            cluster, folder, {ROLE: HOSTS}, ("--service", "--lease", str(lease_s)), guarded=False
        ) as runs,
    ):
        assert cluster["n1"].polity("found", "--expect", "3", "--min-votes", "2", "--wait").returncode == OK
        try:
            yield runs
        except Exception as error:
            error.add_note(runs.evidence())
            raise


def wait_until_steady(runs):
    """Repairs all hosts, and waits until one runs the service and the others stand by. Returns the holder."""
    runs.cluster.heal()

    def holder():
        runs.restart()
        since_s = boottime_s()
        waiters = waiting(runs.cluster["n1"], ROLE)
        time.sleep(0.1)
        name = runs.at_work(ROLE, since_s=since_s)
        return name if {name, *waiters} == set(HOSTS) else None

    return wait_for(holder, _LIMIT_S, "one host to run the service and the others to stand by")


def outage_s(runs, fault, lease_s=LEASE_S):
    """Seconds from a fault of the holder's host until the service starts on another host."""
    victim = wait_until_steady(runs)
    wait_for_heartbeats(runs.cluster.nodes, ROLE)
    time.sleep(random.random())  # at any moment between two renewals
    began_s = boottime_s()
    runs.cluster.isolate(victim)  # before the kill, so that no process can say goodbye
    if fault == POWER_CUT:
        runs.kill_machine(victim)
        date_leases_before_boot(runs.cluster[victim])
    time.sleep(lease_s + 0.5)  # reading the history meanwhile would take the processor from the runs

    def successor():
        starts = (event for event in runs.events() if event.kind == "start" and event.at > began_s)
        return next((event for event in starts if event.node != victim), None)

    return wait_for(successor, _LIMIT_S, f"another host to take over from {victim}").at - began_s
