"""The turns of `polity elect --take-over` in a large simulated cluster, with the shipped code.

Five nodes vote, and every node has an agent. The holder is dead when the candidates start.

    E10  at most three candidates of a crowd query a dead holder, and none that could not replace it
    E11  a holder is replaced only after the candidate has observed its absence for 5 seconds without a break
    E12  a holder keeps its role if it is drained while a candidate waits for its answer
    E13  no turn starts more than 10 seconds after the first, and seats share the 5 seconds of observation
    E14  exactly one candidate wins, and the others exit soon after that
    E15  a candidate polls Serf only for the voters and the holders
"""

import random
import re
import tempfile
from functools import partial

import pytest

from polity_cli.core.client.client import Client
from polity_cli.core.consensus.drain_marks import mark_of
from polity_cli.core.consensus.messages import AskEnd
from polity_cli.core.consensus.operation import Verdict
from polity_cli.core.election import take_over as election
from polity_cli.core.election.request import ElectionRequest
from polity_cli.core.election.seat_choice import SeatChoice
from polity_cli.core.election.steps import run_election
from polity_cli.system.clock import Deadline
from tests.proofs.checkers.operation import Violation
from tests.proofs.simulation.runs.process import current
from tests.proofs.simulation.take_over import ROLE, ProcessPort, TakeOverRace
from tests.proofs.simulator.dialer import GivenLedger
from tests.proofs.simulator.only_if import SimulatedOnlyIf
from tests.proofs.simulator.sessions import SessionCluster
from tests.proofs.simulator.voter_lists import MAJORITY

VOTERS = [f"a{number}" for number in range(1, 6)]
HOLDER, SECOND_HOLDER = "b1", "b2"
DATABASES = [f"db{number}" for number in range(200)]
WEB_SERVERS = [f"web{number}" for number in range(24)]
NODES = [*VOTERS, HOLDER, SECOND_HOLDER, *DATABASES, *WEB_SERVERS]
SMALL = [*VOTERS, HOLDER, SECOND_HOLDER, *WEB_SERVERS]


class _Port(ProcessPort):
    has_agent = True

    def __init__(self, crowd, home):
        super().__init__(crowd.cluster, home)
        self.crowd = crowd

    def ask(self, message, *, again):
        if isinstance(message, AskEnd):
            self.crowd.queried_s.setdefault(self.home, self.crowd.now_s)
        super().ask(message, again=again, only=[message.node] if isinstance(message, AskEnd) else VOTERS)


class _Crowd(TakeOverRace):
    """Records when each candidate has first queried a holder, has won and has exited, from the start."""

    def __init__(self, nodes, patch, folder, rng):
        super().__init__(SessionCluster(nodes, patch, folder), rng)
        self.patch = patch
        self.nodes = nodes
        self.queried_s, self.won_s, self.exited_s = {}, {}, {}
        self.on_poll = lambda: None
        self.started_s = 0.0
        self.cluster.enter(self.cluster.record_of(VOTERS, rule=MAJORITY))
        patch.setattr(Client.dialer, "network", lambda _, serf, agent: _Port(self, serf.node))
        self.run_together((HOLDER, 0, lambda session: session.elect(ROLE)))
        self.run_together((SECOND_HOLDER, 0, lambda session: session.elect(f"{ROLE}#2")))
        self.cluster.kill(HOLDER)

    @property
    def now_s(self):
        return self.cluster.now_s - self.started_s

    def after(self, seconds, act, *arguments):
        self.cluster.at(self.cluster.now_s + seconds, act, *arguments)

    def in_order_of_turns(self):
        present = set(self.nodes) - self.cluster.down
        return sorted(present, key=lambda node: election.turn_s(node, present, ROLE))

    def compete(self, nodes, *others, seats=1):
        self.started_s = self.cluster.now_s
        elect = partial(self._elect, seats)
        self.run_together(*((node, self.rng.uniform(0, 0.3), elect) for node in nodes), *others)

    def _elect(self, seats, session):
        self.patch.setattr(
            session.serf, "members_filtered", partial(self._poll, session.serf.members_filtered)
        )
        request, take_over = ElectionRequest(ROLE, checks_eligibility=False), election.TakeOver(session)
        if seats > 1:
            result = SeatChoice(session, ROLE, seats).elect(request, Deadline(30), take_over)
        else:
            result = run_election(session, request, Deadline(30), take_over)
        if result.outcome.verdict is Verdict.WON:
            self.won_s[session.node] = self.now_s
        self.exited_s[session.node] = self.now_s

    def _poll(self, members_filtered, *, name):
        if any(re.fullmatch(name, node) for node in WEB_SERVERS):
            raise Violation("E15: a candidate polls a node that neither votes nor holds a seat")
        self.on_poll()
        return members_filtered(name=name)

    def without_crowd_delay(self):
        """Let the late turns follow the first ones closely, as in a small cluster or with a short timeout."""
        self.patch.setattr(election, "CROWD_DELAY_S", 0.0)
        return self

    def drain_holder(self, session):
        assert session.elect(mark_of(HOLDER), as_node=HOLDER).verdict is Verdict.WON

    def check_queries(self, most):
        if len(self.queried_s) > most:
            raise Violation(f"E10: {len(self.queried_s)} candidates have queried the holder")

    def check_one_winner(self):
        if len(self.won_s) != 1:
            raise Violation(f"E14: the elections succeeded on {sorted(self.won_s)}")

    def check_no_win_before(self, earliest_s):
        if any(won_s < earliest_s for won_s in self.won_s.values()):
            raise Violation(f"E11: a holder was replaced too early: {self.won_s}")


def all_compete(make):
    crowd = make(SMALL)
    nodes = crowd.in_order_of_turns()
    crowd.compete(nodes)
    crowd.check_queries(3)
    crowd.check_one_winner()
    if len(crowd.exited_s) < len(nodes) or max(crowd.exited_s.values()) > min(crowd.won_s.values()) + 1.5:
        raise Violation("E14: a candidate kept waiting after the term had ended")


def all_compete_in_close_turns(make):
    all_compete(lambda nodes: make(nodes).without_crowd_delay())


def all_compete_as_another_user(make):
    """The candidates cannot read the local ledger."""

    def make_without_ledgers(nodes):
        crowd = make(nodes)
        crowd.patch.setattr(Client.dialer, "ledger", lambda *_, **__: GivenLedger(lambda: None))
        return crowd

    all_compete(make_without_ledgers)


def one_group_competes(make):
    """The web servers are only a tenth of the cluster, so the first of them may have a late turn."""
    crowd = make(NODES)
    crowd.compete(WEB_SERVERS)
    crowd.check_queries(3)
    crowd.check_one_winner()


def the_holders_host_is_silent(make):
    """Nothing refuses the connections to the holder's agent, so each attempt lasts until its timeout."""

    def ask_agents(settings, serf, agent, nodes, message, deadline):
        if HOLDER in nodes:
            current().sleep(deadline.left_s())
        return iter(())

    crowd = make(SMALL).without_crowd_delay()
    crowd.patch.setattr(Client.dialer, "ask_agents", ask_agents)
    crowd.compete(crowd.in_order_of_turns())
    crowd.check_queries(3)
    crowd.check_one_winner()


def the_holder_is_drained(make):
    crowd = make(SMALL)
    crowd.run_together(("a1", 0, crowd.drain_holder))
    crowd.compete(VOTERS)
    crowd.check_queries(0)


def no_candidate_is_eligible(make):
    crowd = make(SMALL)
    SimulatedOnlyIf(crowd.patch, ROLE).failing = set(VOTERS)
    crowd.compete(VOTERS)
    crowd.check_queries(0)


def the_holder_is_drained_during_the_query(make):
    crowd = make(SMALL)

    def drain(session):
        while not crowd.queried_s:
            current().sleep(0.1)
        crowd.drain_holder(session)

    crowd.compete(["web1"], ("a1", 0, drain))
    if crowd.won_s:
        raise Violation("E12: a drained holder was replaced")


def the_holder_returns_before_a_late_turn(make):
    crowd = make(SMALL).without_crowd_delay()
    back_s = crowd.rng.uniform(5.5, 7.5)
    crowd.after(back_s, crowd.cluster.revive, HOLDER)
    crowd.after(back_s + 1, crowd.cluster.kill, HOLDER)
    crowd.compete(crowd.in_order_of_turns()[-1:])
    crowd.check_no_win_before(back_s + 6)


def serf_hangs_while_the_holder_is_back(make):
    crowd = make(SMALL)

    def hang():
        if 2 < crowd.now_s < 8:
            current().sleep(6)

    crowd.on_poll = hang
    crowd.after(3, crowd.cluster.revive, HOLDER)
    crowd.after(8, crowd.cluster.kill, HOLDER)
    crowd.compete(crowd.in_order_of_turns()[:1])
    crowd.check_no_win_before(13)


def the_second_holder_dies_later(make):
    """The first seat cannot be taken. The second seat's holder is back while the candidate finds that out."""
    crowd = make(SMALL)
    crowd.run_together(("a1", 0, crowd.drain_holder))
    crowd.cluster.kill(SECOND_HOLDER)
    first = crowd.in_order_of_turns()[0]
    crowd.after(1, crowd.cluster.revive, SECOND_HOLDER)
    crowd.after(4.9, crowd.cluster.kill, SECOND_HOLDER)
    crowd.patch.setattr(election, "turn_s", lambda *_: 0.0)
    crowd.compete([first], seats=2)
    crowd.check_no_win_before(9.9)
    crowd.check_one_winner()


def two_holders_die_together(make):
    crowd = make(SMALL)
    crowd.run_together(("a1", 0, crowd.drain_holder))
    crowd.cluster.kill(SECOND_HOLDER)
    crowd.patch.setattr(election, "turn_s", lambda *_: 0.0)
    crowd.compete(["web1"], seats=2)
    crowd.check_one_winner()
    if crowd.queried_s["web1"] > 6:
        raise Violation("E13: the candidate has waited for each seat's holder separately")


def the_last_node_competes_alone(make, latest_s=15):
    crowd = make(NODES)
    last = crowd.in_order_of_turns()[-1]
    crowd.compete([last])
    crowd.check_one_winner()
    if crowd.queried_s[last] > latest_s:
        raise Violation(f"E13: the last turn started after {crowd.queried_s[last]:.1f} s")


def the_last_node_competes_alone_in_close_turns(make):
    the_last_node_competes_alone(lambda nodes: make(nodes).without_crowd_delay(), latest_s=10.5)


SCENARIOS = (
    all_compete,
    all_compete_in_close_turns,
    all_compete_as_another_user,
    one_group_competes,
    the_holders_host_is_silent,
    the_holder_is_drained,
    no_candidate_is_eligible,
    the_holder_is_drained_during_the_query,
    the_holder_returns_before_a_late_turn,
    serf_hangs_while_the_holder_is_back,
    the_second_holder_dies_later,
    two_holders_die_together,
    the_last_node_competes_alone,
    the_last_node_competes_alone_in_close_turns,
)


def simulate(scenario, seed):
    """Run one schedule of a scenario. Raises Violation."""
    with pytest.MonkeyPatch.context() as patch, tempfile.TemporaryDirectory() as folder:
        scenario(partial(_Crowd, patch=patch, folder=folder, rng=random.Random(seed)))
