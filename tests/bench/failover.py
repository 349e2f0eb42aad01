"""Measures how long a role has no living holder when a machine dies.

Each machine is a network namespace. The holder's machine loses its network and all its processes at the same
moment (kill -9), so that it cannot say goodbye. Then two intervals are measured from the outside:

    detection    until the first of the survivors' agents shows the node as failed, as `serf members` does
    take-over    from there until the first of the survivors' voters knows of the new holder

The first is Serf's own; polity adds the second. With hooks it includes the second for which Serf collects
member events before it tells its handlers.
"""

import contextlib
import shlex
import statistics
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from polity_cli.core.consensus.tenure import Tenure
from polity_cli.core.election.timing import SETTLE_S
from polity_cli.core.voter.ledger import Ledger, ledger_path
from polity_cli.devcluster import Voters, wait_for
from polity_cli.serf.client import SerfClient
from tests.real.netns.cluster import NetCluster, NetNode
from tests.real.netns.namespace import obstacle

ROLE = "primary"
SIZE = 5
BAR_S = {"agent": 1.5, "hook": 2.5}
HOOK = shlex.quote(str(Path(sys.executable).parent / "polity-hook"))
EVENTS = ("query:polity", "user:polity", "member-join,member-failed,member-leave,member-reap")
_LOOK_S = 0.01
_LIMIT_S = 60.0


class Machine:
    """A surviving machine, seen from outside: its Serf agent's member list and its voter's ledger."""

    def __init__(self, node: NetNode, serf: SerfClient, ledger: Ledger) -> None:
        self.node = node
        self._serf = serf
        self._ledger = ledger

    def status_of(self, name: str) -> str:
        return "".join(member.status for member in self._serf.members_filtered(name=name))

    def tenure(self) -> Tenure:
        return self._ledger.register(ROLE).confirmed


@contextlib.contextmanager
def watched(nodes: list[NetNode]) -> Iterator[list[Machine]]:
    with contextlib.ExitStack() as stack:
        machines = []
        for node in nodes:
            path = ledger_path(str(node.state_dir), "polity", node.name)
            ledger = Ledger.open_existing(path, node.name)
            assert ledger is not None
            stack.callback(ledger.close)
            machines.append(Machine(node, stack.enter_context(node.serf()), ledger))
        yield machines


def measure_successions(report, rounds: int) -> None:
    reason = obstacle()
    if reason is not None:
        sys.exit(f"not here: {reason}")
    measure(report, "agent", rounds)
    measure(report, "hook", rounds)


def measure(report, voters: Voters, rounds: int) -> None:
    with tempfile.TemporaryDirectory() as folder:
        config = Path(folder) / "polity.toml"
        config.write_text(f"[roles.{ROLE}]\ntakeover_delay = 0\n")
        env = {"POLITY_CONFIG": str(config)}
        hooks = {"event_handlers": [f"{events}={HOOK}" for events in EVENTS]}
        found = ("found", "--expect", str(SIZE), "--wait")
        serf_config = hooks if voters == "hook" else None
        with NetCluster(SIZE, voters=voters, env=env, serf_config=serf_config) as cluster:
            assert cluster.nodes[0].polity(*found).returncode == 0
            if voters == "hook":  # no event follows a bootstrap, so no hook would fill the vacant role
                # Unless the process of an earlier event still runs, and was faster.
                elected = cluster.nodes[0].polity("elect", ROLE)
                assert elected.returncode in (0, 3), elected.stderr
            times = [one_death(cluster, number) for number in range(1, rounds + 1)]
    detections, takeovers = [death.detection_s for death in times], [death.takeover_s for death in times]
    totals = [death.detection_s + death.takeover_s for death in times]
    for what, seconds in (("kill -9 to the new holder", totals), ("of that Serf's detection", detections)):
        print(
            f"    {what}: median {statistics.median(seconds):.2f} s, max {max(seconds):.2f} s",
            file=sys.stderr,
        )
    detail = f"Serf needed {min(detections):.1f} to {max(detections):.1f} s before"
    for kind, value in (("median", statistics.median(takeovers)), ("max", max(takeovers))):
        what = f"n={SIZE}, {voters}s: take-over after detection, {kind} of {rounds}"
        report.at_most(what, value, BAR_S[voters], "s", detail)


class Death(NamedTuple):
    """Seconds from a machine's death to its detection, and from there to the new holder."""

    detection_s: float
    takeover_s: float


def one_death(cluster: NetCluster, number: int) -> Death:
    before = wait_for_holder(cluster)
    assert before.holder is not None
    victim = cluster[before.holder]
    with watched([node for node in cluster.nodes if node is not victim]) as machines:
        cluster.isolate(victim.name)
        died_s = time.monotonic()
        victim.kill()
        detected_s = None
        while True:
            now_s = time.monotonic()
            if detected_s is None and any(m.status_of(victim.name) == "failed" for m in machines):
                detected_s = time.monotonic()
            newest = max((machine.tenure() for machine in machines), key=lambda tenure: tenure.term)
            if newest.term > before.term and newest.holder is not None:
                taken_s = time.monotonic()
                break
            assert now_s - died_s < _LIMIT_S, f"nobody took over from {victim.name}: {newest}"
            time.sleep(_LOOK_S)
    assert detected_s is not None, "the role was taken over before Serf noticed the death"
    death = Death(detected_s - died_s, taken_s - detected_s)
    print(
        f"    {number}: {victim.name} died; detected after {death.detection_s:.2f} s, "
        f"{newest.holder} holds it {death.takeover_s:.2f} s later",
        file=sys.stderr,
        flush=True,
    )
    cluster.heal()
    return death


def wait_for_holder(cluster: NetCluster) -> Tenure:
    """The tenure on which all voters agree, once the restarted node trusts its Serf agent's member list."""
    for node in cluster.nodes if cluster.voters == "agent" else []:
        wait_for(lambda node=node: "voting as" in node.voter_log.read_text(), 20, f"{node.name} to vote")
    time.sleep(SETTLE_S + 3.0)
    with watched(cluster.nodes) as machines:

        def agreed() -> bool:
            if cluster.voters == "hook":
                # A restarted voter learns the tenure from a query, which an agent sends by itself.
                cluster.nodes[0].polity("who", ROLE)
            return len({machine.tenure() for machine in machines}) == 1 and not machines[0].tenure().is_vacant

        wait_for(agreed, 60, "all voters to know of one holder")
        return machines[0].tenure()
