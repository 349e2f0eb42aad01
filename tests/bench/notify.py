"""`scripts/bench notify`: the time from a fault to its message, and what waiting for faults costs."""

import tempfile
import time
from pathlib import Path

from polity_cli.devcluster import DevCluster, wait_for
from tests.real.cluster.notifying import SERVICE, Inbox, configured, leader_of
from tests.support.watching import receiver

_AIM_S = 15
_IDLE_S = 30


def measure_notifications(report, cpu_s):
    inbox = Inbox()

    def measure(what, entry):
        started_s = time.monotonic()
        inbox.wait_for(entry)
        report.at_most(f"message after {what}", time.monotonic() - started_s, _AIM_S, "s", "")
        time.sleep(3)  # the other voters learn of the delivery
        inbox.messages.clear()

    with (
        tempfile.TemporaryDirectory() as folder,
        receiver(inbox.answer) as server,
        DevCluster(3, voters="agent", env=configured(Path(folder), server.url)) as nodes,
    ):
        nodes["n1"].polity("found", "--expect", "3", "--min-votes", "2", "--wait").check_returncode()
        worker = nodes.add_node(voters="non-voter")
        wait_for(lambda: inbox.heartbeats, 60, "a heartbeat")
        worker.polity("run", "backup", "--slot-id", "1", "--", "false")
        measure("a failed job", "FAIL failed")
        worker.polity("run", "backup", "--slot-id", "2", "--", "true")
        measure("its next success", "OK failed")
        worker.polity(*SERVICE, "false")
        measure("a service went down", "FAIL down")

        leader = leader_of(nodes)
        other = next(it for it in nodes.nodes if it is not leader)
        agents = {"the sender": leader, "another voter": other, "a non-voter": worker}
        before_s = {name: cpu_s(node.voter_pid) for name, node in agents.items()}
        time.sleep(_IDLE_S)
        for name, node in agents.items():
            share = (cpu_s(node.voter_pid) - before_s[name]) / _IDLE_S
            report.at_most(f"processor of the agent of {name}", 100 * share, 2, "%", "")

        worker.polity("run", "report", "--slot-id", "1", "--", "false")
        leader.kill()
        measure("a failed job, as the sender dies", "FAIL failed")
        next(it for it in nodes.running if it is not leader_of(nodes)).kill()
        measure("a lost quorum", "FAIL no_quorum")
