"""`polity elect --lease` from cron on the simulated network, with the shipped code.

In the random schedules, messages are lost, repeated and delayed, processes stall between their requests, Serf
is wrong, and an operator recalls and transfers the role. The nodes use different leases, or `--take-over`.

    E17 after a success with a lease, no other node's election with a lease succeeds within that lease, and
        no `--take-over` succeeds in a later term
    E18 once the holder stops asking, or its `only_if` fails, the role moves to exactly one node, although
        Serf shows the holder alive
    E19 a holder that keeps asking keeps the role, also while it waits for the previous holder's lease, or if
        its own lease expires between two runs
    E20 a live holder stays if the role is not recorded as an election, or if it is a kept lock
    E21 neither `--take-over` nor an agent replaces a holder whose lease is running
    E22 a drain of the holder succeeds only after all of its leases, also if an earlier drain was interrupted,
        and no election succeeds there afterwards
"""

import random
import tempfile
from contextlib import nullcontext, suppress
from functools import partial
from types import SimpleNamespace
from typing import NamedTuple

import pytest

from polity_cli.core.client.client import Client
from polity_cli.core.consensus.operation import Verdict
from polity_cli.core.election.attempt import TakeOverAttempt
from polity_cli.errors import BadInput, ElectionAborted, NoQuorum, OutcomeUnknown, RoleTaken, StillWorking
from polity_cli.services.maintenance.drain import Drain
from polity_cli.services.maintenance.retry_loop import RetryLoop
from polity_cli.system.clock import Deadline
from tests.proofs.checkers.operation import Violation
from tests.proofs.simulation.runs.process import current
from tests.proofs.simulation.take_over import CANDIDATES, ProcessPort, ProcessStop, TakeOverRace
from tests.proofs.simulator.cluster import unreliable
from tests.proofs.simulator.elections import keep_time_of_day, lease_role
from tests.proofs.simulator.only_if import SimulatedOnlyIf
from tests.proofs.simulator.sessions import SessionCluster
from tests.proofs.simulator.voter_lists import MAJORITY
from tests.roles.failover.managing import manage

ROLE = "job"
NODES = "n1", *CANDIDATES
LEASE_S = 90


class Success(NamedTuple):
    node: str
    term: int
    at_s: float
    lease_s: int


class Cron(TakeOverRace):
    def __init__(self, cluster, rng, patch):
        super().__init__(cluster, rng)
        self.successes, self.broken = [], ""
        self.patch, self.plain_network = patch, Client.dialer.network
        patch.setattr(Client.dialer, "network", lambda _, serf, agent: ProcessPort(cluster, serf.node))

    def ask(self, lease_s, session):
        """Run one election, with `--take-over` if `lease_s` is 0."""
        # BadInput refuses a transfer to a node that the shared view of Serf shows as failed.
        with suppress(BadInput, NoQuorum, OutcomeUnknown, RoleTaken):
            outcome = lease_role(session, ROLE, lease_s)
            if outcome.verdict in (Verdict.WON, Verdict.HELD):
                self._check(Success(session.node, outcome.tenure.term, self.cluster.now_s, lease_s))

    def _check(self, new):
        for old in self.successes:
            is_bound = old.node != new.node and (new.lease_s or new.term > old.term)
            if is_bound and new.at_s < old.at_s + old.lease_s:
                self.broken = f"E17: {new} came within the lease of {old}"
        self.successes.append(new)

    def minute(self, nodes, lease_s=LEASE_S):
        """Run the cron entry on these nodes, wait for the next minute, and return where it succeeded."""
        before, next_s = len(self.successes), self.cluster.now_s + 60
        self.run_together(*((node, self.rng.uniform(0, 1), partial(self.ask, lease_s)) for node in nodes))
        self.cluster.sleep(next_s - self.cluster.now_s)
        return [success.node for success in self.successes[before:]]

    def operate(self, action):
        self.run_together(("n5", 0, action))

    def tenure(self):
        found = []
        self.operate(lambda session: found.append(session.tenure_of(ROLE)))
        return found[0]


def _stalling(method, rng):
    def call(*arguments, **options):
        current().sleep(rng.choice([0, 0, 0, 0.5, 4]))
        result = method(*arguments, **options)
        current().sleep(rng.choice([0, 0, 0, 0, 6]))
        return result

    return call


def anything_happens(cron):
    cluster, rng = cron.cluster, cron.rng

    def compete(session):
        session.leases.renew = _stalling(session.leases.renew, rng)
        session.transfer = _stalling(session.transfer, rng)
        session.tenure_of = _stalling(session.tenure_of, rng)
        while cluster.now_s < end_s:
            cron.ask(rng.choice([0, 3, 3, 8, 20]), session)
            current().sleep(rng.choice([0.5, 2, 2, 10]))

    def disturb(session):
        while cluster.now_s < end_s:
            current().sleep(rng.uniform(1, 12))
            cluster.status = {rng.choice(NODES): rng.choice(["alive", "failed"])}
            if rng.random() < 0.5:
                session.recall(ROLE, released=rng.random() < 0.5)
            else:
                session.transfer(ROLE, rng.choice(NODES[:3]), anew=True)

    end_s = cluster.now_s + 90
    cluster.faults = unreliable(rng.choice([0, 0.1, 0.2]), 0.1, 0.1)
    cron.run_together(*((node, rng.uniform(0, 2), compete) for node in NODES[:3]), ("n5", 0, disturb))


def the_holder_stops_asking(cron):
    cron.minute(["n1"])
    kept = [cron.minute(NODES) for _ in range(3)]
    if kept != [["n1"]] * 3 or cron.tenure().term != 1:
        raise Violation(f"E19: the elections succeeded on {kept}")
    moved = [cron.minute(CANDIDATES) for _ in range(3)]
    if len(moved[1]) != 1 or moved[2] != moved[1]:
        raise Violation(f"E18: the elections succeeded on {moved}")


def the_lease_expires_between_two_runs(cron):
    """The holder's cron is up to three seconds late."""
    cron.minute(["n1"], lease_s=20)
    for _ in range(4):
        starts = (("n1", cron.rng.uniform(0, 3)), *((node, cron.rng.uniform(0, 1)) for node in CANDIDATES))
        cron.run_together(*((node, at_s, partial(cron.ask, 20)) for node, at_s in starts))
        cron.cluster.sleep(60)
    _check_stayed(cron, runs=5)


def the_holder_renews_after_a_candidates_turn(cron):
    """The turn comes within nine seconds, and the voters' last answer about objections takes another six."""
    shipped = TakeOverAttempt.objection

    def objection(attempt):
        found = shipped(attempt)
        current().sleep(6)
        return found

    cron.minute(["n1"], lease_s=20)
    cron.patch.setattr(TakeOverAttempt, "objection", objection)
    cron.run_together(("n2", 0, partial(cron.ask, 20)), ("n1", 9.5, partial(cron.ask, 20)))
    _check_stayed(cron, runs=2)


def _check_stayed(cron, runs):
    if (nodes := [success.node for success in cron.successes]) != ["n1"] * runs or cron.tenure().term != 1:
        raise Violation(f"E19: the elections succeeded on {nodes}, and left {cron.tenure()}")


def the_holder_is_no_longer_eligible(cron):
    only_if = SimulatedOnlyIf(cron.patch, ROLE)
    cron.minute(["n1"])
    only_if.failing = {"n1"}
    ran = [cron.minute(NODES) for _ in range(3)]
    if ran[0] or ran[1] in ([], ["n1"]) or ran[2] != ran[1][:1]:
        raise Violation(f"E18: after only_if failed on n1, the elections succeeded on {ran}")


def the_role_is_transferred(cron):
    """n2 is late in each minute, so the others always see it without a lease first."""
    cron.minute(["n1"])
    cron.operate(lambda session: session.transfer(ROLE, "n2"))
    cron.run_together(("n2", 0, partial(cron.ask, LEASE_S)))
    cron.cluster.sleep(20)
    for _ in range(4):
        others = ((node, 0, partial(cron.ask, LEASE_S)) for node in NODES if node != "n2")
        cron.run_together(*others, ("n2", 8, partial(cron.ask, LEASE_S)))
        cron.cluster.sleep(72 if cron.successes[-1].node == "n1" else 50)
    if cron.tenure()[:2] != (3, "n2") or cron.successes[-1].node != "n2":
        raise Violation(f"E19: after a transfer to n2, the role has {cron.tenure()}")


def the_holder_wins_again_with_a_shorter_lease(cron):
    cron.minute(["n1"], lease_s=300)
    cron.operate(lambda session: session.recall(ROLE))
    cron.minute(["n1"], lease_s=10)
    cron.minute(CANDIDATES)


def the_new_holder_never_asks(cron):
    cron.minute(["n1"])
    cron.cluster.sleep(LEASE_S)
    cron.operate(lambda session: session.transfer(ROLE, "n2"))
    others = "n1", "n3", "n4"
    if early := cron.minute(others) + cron.minute(others):
        raise Violation(f"E19: {early} replaced n2 before it had held the role for a lease")
    if len(late := cron.minute(others)) != 1:
        raise Violation(f"E18: the elections succeeded on {late}")


def the_holder_needs_no_lease(cron):
    """n1 wins a plain election. Later it keeps a lock on a role that is recorded as an election."""

    def keep_lock(session):
        term = session.transfer(ROLE, "n1", anew=True).tenure.term
        session.leases.renew(ROLE, term, 10, deadline=Deadline(15))

    cron.run_together(("n1", 0, lambda session: session.elect(ROLE)))
    taken = [node for _ in range(3) for node in cron.minute(CANDIDATES)]
    cron.minute(["n1"])
    cron.run_together(("n1", 0, keep_lock))
    taken += [node for _ in range(3) for node in cron.minute(CANDIDATES)]
    if taken:
        raise Violation(f"E20: the elections succeeded on {taken}")


def serf_loses_the_holder(cron):
    cron.minute(["n1"], lease_s=300)
    cron.cluster.kill("n1")
    cron.minute(CANDIDATES, lease_s=0)
    if cron.tenure().term != 1:
        raise Violation("E21: --take-over replaced the holder during its lease")


def an_agent_fails_over(cron):
    cluster = cron.cluster
    cron.run_together(("n1", 0, partial(cron.ask, 40)))
    cluster.kill("n1")
    cron.patch.setattr(Client.dialer, "network", cron.plain_network)
    cluster.done.clear()
    cluster.caplog = SimpleNamespace(clear=list, messages=[])
    acted_s = manage(cluster, takeover_delay=0).acted_s
    if not 40 <= acted_s < 45:
        raise Violation(f"E21: an agent replaced a holder with a lease of 40 s after {acted_s:.0f} s")


def _drain_holder(session, *, interrupted_at=None):
    """Drain n1. An interrupted drain stops at the first message that contains `interrupted_at`."""
    stop = ProcessStop()

    def report(text):
        if interrupted_at and interrupted_at in text:
            stop.set()

    retry_loop = RetryLoop(partial(nullcontext, session), Deadline(200), stop, report, retry=True)
    with suppress(ElectionAborted):
        Drain("n1", "", force=False).run(retry_loop)


def the_holder_is_drained(cron, *, is_repeated=False):
    """n1 renews all the time, and so also while its role is being recalled."""
    cluster, rng = cron.cluster, cron.rng
    drained_s = []

    def renew(session):
        session.leases.renew = _stalling(session.leases.renew, rng)
        session.tenure_of = _stalling(session.tenure_of, rng)
        while cluster.now_s < end_s:
            cron.ask(rng.choice([20, 20, 40]), session)
            current().sleep(rng.choice([0.5, 2]))

    def succeed(session):
        while cluster.now_s < end_s:
            current().sleep(rng.uniform(1, 30))
            if session.tenure_of(ROLE).holder != "n1":
                cron.ask(20, session)

    def drain(session):
        session.recall = _stalling(session.recall, rng)
        if is_repeated:
            _drain_holder(session, interrupted_at=rng.choice(["is moving", "its lease"]))
        _drain_holder(session)
        drained_s.append(cluster.now_s)

    cron.run_together(("n1", 0, partial(cron.ask, 20)))
    end_s = cluster.now_s + 90
    cluster.faults = unreliable(rng.choice([0, 0.1]), 0.1, 0.1)
    cron.run_together(("n1", 0, renew), ("n2", 0, succeed), ("n5", rng.uniform(0, 20), drain))
    cluster.faults = ()
    ran = [cron.minute(NODES) for _ in range(2)]
    (at_s,) = drained_s
    for success in cron.successes:
        if success.node == "n1" and at_s < success.at_s + success.lease_s:
            raise Violation(
                f"E22: the drain succeeded at {at_s:.1f} s, before the lease of {success} was over"
            )
    if len(ran[-1]) != 1:
        raise Violation(f"E18: after the drain, the elections succeeded on {ran}")


def the_drain_is_repeated(cron):
    the_holder_is_drained(cron, is_repeated=True)


def a_holder_without_a_lease_is_drained(cron):
    cron.run_together(("n1", 0, lambda session: session.elect(ROLE)))

    def drain(session):
        with suppress(StillWorking):
            _drain_holder(session)

    cron.operate(drain)
    if cron.tenure().holder != "n1":
        raise Violation("E20: a drain recalled a role that is not recorded as an election")


SCENARIOS = {
    anything_happens: range(30),
    the_holder_stops_asking: range(3),
    the_lease_expires_between_two_runs: range(3),
    the_holder_renews_after_a_candidates_turn: range(1),
    the_holder_is_no_longer_eligible: range(1),
    the_role_is_transferred: range(2),
    the_holder_wins_again_with_a_shorter_lease: range(1),
    the_new_holder_never_asks: range(2),
    the_holder_needs_no_lease: range(1),
    serf_loses_the_holder: range(1),
    an_agent_fails_over: range(1),
    the_holder_is_drained: range(10),
    the_drain_is_repeated: range(6),
    a_holder_without_a_lease_is_drained: range(1),
}
"""Each scenario with its seeds."""


def simulate(scenario, seed):
    """Run one schedule. Raises Violation."""
    with pytest.MonkeyPatch.context() as patch, tempfile.TemporaryDirectory() as folder:
        cluster = SessionCluster(5, patch, folder)
        cluster.bootstrap(5, MAJORITY)
        keep_time_of_day(cluster, patch)
        cron = Cron(cluster, random.Random(seed), patch)
        scenario(cron)
        if cron.broken:
            raise Violation(cron.broken)
