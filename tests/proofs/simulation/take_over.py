"""Simultaneous runs of `polity elect --take-over` on the simulated network, with the shipped code.

n1 holds the role and dies. The other nodes run the election at nearly the same time, while messages are lost,
repeated and delayed. In some schedules an operator pauses the role, re-elects n1, or drains a candidate.
In others only n1's Serf stops or is partitioned, and its agent keeps answering. In the rest,
some candidates are not eligible, and the role may be vacant, or the role was once used for a job.

    E1  at most one candidate is told that it holds the role, and none replaces a tenure of the operator
    E2  once a drain has seen that its node holds nothing, no election succeeds on that node
    E3  without an operator, the next round of elections succeeds on exactly one node
    E4  a holder whose agent answers is replaced only if that agent reports 45 s without Serf, in one outage
    E9  a node whose `only_if` fails wins no new term
    E16 a dead holder is replaced if it won by an election, and only then, whatever the role was used for
"""

import random
import tempfile
from contextlib import suppress
from functools import partial

import pytest

from polity_cli.core.client.client import Client
from polity_cli.core.consensus.drain_marks import mark_of
from polity_cli.core.consensus.operation import Verdict
from polity_cli.core.consensus.tenure import PAUSED
from polity_cli.core.consensus.uses import Kind, RoleUse
from polity_cli.core.operations import uses
from polity_cli.core.wire.report import REPORT
from polity_cli.errors import NoQuorum, NotFit, OutcomeUnknown
from polity_cli.monitoring.reports import store
from polity_cli.system.clock import Deadline
from polity_cli.system.stop import Stop
from tests.proofs.checkers.operation import Violation
from tests.proofs.simulation.runs.process import Process, current
from tests.proofs.simulator.cluster import unreliable
from tests.proofs.simulator.elections import elect_role
from tests.proofs.simulator.only_if import SimulatedOnlyIf
from tests.proofs.simulator.ports import SimPort
from tests.proofs.simulator.sessions import SessionCluster
from tests.proofs.simulator.voter_lists import MAJORITY

SEEDS = range(138)
SERF_OUTAGES = SEEDS[80:100]
VACANCIES = SEEDS[100:124]
DEAD_HOLDERS = SEEDS[124:130]
FORMER_JOBS = SEEDS[130:]
ROLE = "report"
CANDIDATES = "n2", "n3", "n4", "n5"


class ProcessPort(SimPort):
    """Lets the other processes run while its own process waits for replies."""

    waiting = None

    def receive(self, parcel):
        super().receive(parcel)
        if self.waiting is not None:
            self.waiting.wake()

    def wait(self, until_s):
        self.waiting = current()
        self.waiting.sleep_until(until_s)
        self.waiting = None


class ProcessStop(Stop):
    def wait(self, timeout_s):
        current().sleep(timeout_s)
        return False


class TakeOverRace:
    def __init__(self, cluster, rng):
        self.cluster = cluster
        self.rng = rng
        self.winners = set()
        self.operator_has_role = False
        self.evacuated = set()

    def run_together(self, *programs):
        """Run each (node, delay, function of a session) in a process of its own, until all have ended."""
        processes = [
            Process(self.cluster, program[0], program[0], partial(self._run, *program))
            for program in programs
        ]
        self.cluster.run(self.cluster.now_s + 300, done=lambda: all(process.is_over for process in processes))
        assert all(process.is_over for process in processes)

    def _run(self, node, delay_s, program):
        current().sleep(delay_s)
        with suppress(NoQuorum, OutcomeUnknown, NotFit):
            program(self.cluster.session(node, ProcessStop()))

    def candidates(self, nodes):
        return [(node, self.rng.uniform(0, 2), self.elect) for node in nodes]

    def elect(self, session):
        transfer = session.transfer

        def stalled_transfer(*arguments, **options):
            current().sleep(self.rng.choice([0, 3]))  # so that the candidate's checks are out of date
            return transfer(*arguments, **options)

        session.transfer = stalled_transfer
        outcome = elect_role(session, ROLE, deadline=Deadline(30), takes_over=True)
        if outcome.verdict in (Verdict.WON, Verdict.HELD):
            self.winners.add(session.node)

    def start_new_term(self, holder, session):
        outcome = session.transfer(ROLE, holder, term=1, anew=True)
        self.operator_has_role = outcome.verdict is Verdict.TRANSFERRED

    def drain(self, session):
        is_marked = session.elect(mark_of(session.node)).verdict is Verdict.WON
        if is_marked and session.tenure_of(ROLE).holder != session.node:
            self.evacuated.add(session.node)


class _HoldersAgent:
    """n1's agent, with the shipped report. If it `keeps_serf`, only the gossip is interrupted."""

    def __init__(self, cluster, *, keeps_serf):
        self.cluster = cluster
        self.keeps_serf = keeps_serf
        self.store = store.ReportStore()

    def set_serf(self, status):
        self.cluster.status["n1"] = status
        if not self.keeps_serf:
            self.store.set_serf_reachable(status == "alive")

    def answer(self, settings, serf, agent, nodes, message, deadline):
        if "n1" in nodes:
            yield "n1", self.store.topics[REPORT].answer({"roles": []})


def _stop_only_serf(race, patch):
    """Restart n1's Serf twice during elections, and then stop it permanently."""
    cluster, rng = race.cluster, race.rng
    agent = _HoldersAgent(cluster, keeps_serf=rng.random() < 0.3)
    patch.setattr(Client.dialer, "ask_agents", agent.answer)
    gone = rng.choice(["failed", "left", None])
    cluster.faults = unreliable(rng.choice([0, 0.1]), 0.1, 0.1)
    for _ in range(2):
        outage_s = rng.uniform(10, 44)
        agent.set_serf(gone)
        cluster.at(cluster.now_s + outage_s, agent.set_serf, "alive")
        race.run_together(*((node, rng.uniform(0, outage_s), race.elect) for node in CANDIDATES))
        cluster.sleep(outage_s)
        if race.winners:
            raise Violation(f"E4: a Serf restart of {outage_s:.0f} s moved the role")

    for _ in range(9):  # the agent keeps trying to connect
        agent.set_serf(gone)
        cluster.sleep(5)
    race.run_together(*race.candidates(CANDIDATES))
    cluster.faults = ()
    race.run_together(*race.candidates(CANDIDATES))
    if agent.keeps_serf and race.winners:
        raise Violation("E4: the role was taken from an agent that answers and has its Serf")
    if len(race.winners) > 1:
        raise Violation(f"E1: the elections succeeded on {sorted(race.winners)}")
    if not agent.keeps_serf and not race.winners:
        raise Violation("E3: a holder without Serf has kept its role")


def _exclude_candidates(race, patch, *, is_vacant):
    """n2 has missed its drain, and perhaps the vacancy. n3 may fail its `only_if`. Both get a head start."""
    cluster, rng = race.cluster, race.rng
    if is_vacant:
        with cluster.without(*rng.choice([(), ("n2",)])):
            race.run_together(("n1", 0, lambda session: session.recall(ROLE)))
    else:
        cluster.kill("n1")
    with cluster.without("n2"):
        race.run_together(("n4", 0, lambda session: session.elect(mark_of("n2"), as_node="n2")))
    failing = {"n3"} if rng.random() < 0.5 or not is_vacant else set()
    if failing:
        only_if = SimulatedOnlyIf(patch, ROLE)
        only_if.failing = failing
        only_if.meanwhile = lambda: current().sleep(rng.choice([0, 2]))

    cluster.faults = unreliable(rng.choice([0, 0.1, 0.2]), 0.1, 0.1)
    for nodes in (["n2"], sorted(failing), CANDIDATES):
        race.run_together(*((node, rng.uniform(0, 0.2), race.elect) for node in nodes))
    cluster.faults = ()
    race.run_together(*race.candidates(CANDIDATES))
    if "n2" in race.winners:
        raise Violation("E2: an election succeeded on a drained node")
    if race.winners & failing:
        raise Violation("E9: an election succeeded although only_if had failed")
    if len(race.winners) != 1:
        raise Violation(f"E3: the elections succeeded on {sorted(race.winners)}")


def _reuse_role(race, *, is_elected):
    """n1 runs a job or a service under the role. It dies during that run, or after a later election."""
    cluster, rng = race.cluster, race.rng

    def use(session):
        won = session.transfer(ROLE, "n1", anew=True, leased=True).tenure
        uses.record(session, ROLE, RoleUse(rng.choice([Kind.JOB, Kind.SERVICE])), won, Deadline(15))
        if is_elected:
            session.recall(ROLE, released=True)
            session.elect(ROLE)

    race.run_together(("n1", 0, use))
    cluster.kill("n1")
    for faults in (unreliable(rng.choice([0, 0.1, 0.2]), 0.1, 0.1), ()):
        cluster.faults = faults
        race.run_together(*race.candidates(CANDIDATES))
    if len(race.winners) != is_elected:
        holder = "an elected holder" if is_elected else "a run"
        raise Violation(
            f"E16: after the death of {holder}, the elections succeeded on {sorted(race.winners)}"
        )


def simulate(seed):
    """Run one schedule. Raises Violation."""
    rng = random.Random(seed)
    with pytest.MonkeyPatch.context() as patch, tempfile.TemporaryDirectory() as folder:
        cluster = SessionCluster(5, patch, folder)
        cluster.bootstrap(5, MAJORITY)
        patch.setattr(Client.dialer, "network", lambda _, serf, agent: ProcessPort(cluster, serf.node))
        race = TakeOverRace(cluster, rng)
        race.run_together(("n1", 0, lambda session: session.elect(ROLE)))
        if seed in SERF_OUTAGES:
            _stop_only_serf(race, patch)
            return
        if seed in FORMER_JOBS:
            _reuse_role(race, is_elected=seed % 2 == 0)
            return
        if seed in VACANCIES or seed in DEAD_HOLDERS:
            _exclude_candidates(race, patch, is_vacant=seed in VACANCIES)
            return
        cluster.kill("n1")
        cluster.status["n1"] = rng.choice(["failed", "left", None])
        cluster.faults = unreliable(rng.choice([0, 0.1, 0.2]), 0.1, 0.1)

        operator = rng.choice(
            [None, race.drain, partial(race.start_new_term, PAUSED), partial(race.start_new_term, "n1")]
        )
        if operator is None:
            race.run_together(*race.candidates(CANDIDATES))
        else:
            race.run_together(*race.candidates(["n2"]), ("n2", rng.uniform(6, 12), operator))
        if len(race.winners) + race.operator_has_role > 1:
            raise Violation(
                f"E1: the role was given away twice; the elections succeeded on {sorted(race.winners)}"
            )
        if race.winners & race.evacuated:
            raise Violation("E2: an election succeeded on a drained node")

        if operator is None:
            cluster.faults = ()
            race.run_together(*race.candidates(CANDIDATES))
            if len(race.winners) != 1:
                raise Violation(f"E3: two rounds of elections succeeded on {sorted(race.winners)}")
