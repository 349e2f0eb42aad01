"""Nodes return with new addresses on the simulated network, with the shipped elections and greetings.

Each node has its own view of Serf. Until that view accepts a returned node, the returned node can reach it,
but not the other way round. n1 to n3 are voters, n4 is a spare, and each runs the same cron line.

    E5  each cron run has at most one winner
    E6  the first cron run after the holder has died has a winner. So has a handler that starts at once,
        unless Serf still ignored the holder when it died
    E7  the voters are ready only while all can reach one another
    E8  errors recommend a rescue if, and only if, most voters are dead
"""

import random
import tempfile
from collections import defaultdict

import pytest

from polity_cli.core.client.client import Client
from polity_cli.core.client.session import Session
from polity_cli.core.client.silent_voter import explain_missing_votes
from polity_cli.core.membership.advice import advice_on_voters
from polity_cli.core.membership.readiness import check_readiness
from polity_cli.core.membership.voters import answering_voters
from polity_cli.core.transport.exchange import greetings
from polity_cli.core.transport.port import Node
from polity_cli.core.transport.questions import QUESTION, decode, encode
from polity_cli.errors import NoQuorum
from polity_cli.system.clock import Deadline
from tests.proofs.checkers.operation import Violation
from tests.proofs.simulation.take_over import ROLE, ProcessPort, TakeOverRace
from tests.proofs.simulator.cluster import unreliable
from tests.proofs.simulator.faults import Way
from tests.proofs.simulator.sessions import SessionCluster
from tests.proofs.simulator.voter_lists import MAJORITY

SEEDS = range(30)
VOTERS = "n1", "n2", "n3"
NODES = (*VOTERS, "n4")


class _Link:
    is_connected = was_connected = True

    def __init__(self, pods, source, target):
        self.pods, self.source, self.target = pods, source, target

    def ask(self, message, on_answer):
        cluster = self.pods.cluster
        cluster.at(
            cluster.now_s + 0.01, lambda: on_answer(self.pods.answer(self.source, self.target, message))
        )


class _Port(ProcessPort):
    def __init__(self, pods, home):
        super().__init__(pods.cluster, home)
        self.pods = pods

    def members(self):
        self.last_members = tuple(self.pods.views[self.home].values())
        return self.last_members

    def report_win(self):
        self.pods.greeters[self.home].report_win()


class _Pods(TakeOverRace):
    def __init__(self, cluster, rng):
        super().__init__(cluster, rng)
        self.addresses = {node: f"{node}:1" for node in NODES}
        self.views = defaultdict(dict)
        self.greeters = {}
        self.frozen = set()
        for node in NODES:
            self.boot(node)
            self.keep_polling(node)

    def boot(self, node):
        links = {voter: _Link(self, node, voter) for voter in VOTERS if voter != node}
        self.greeters[node] = greetings.Greeter(node, lambda: links)
        for other in (node, *NODES):
            self.accept(node, other)

    def poll(self, node):
        if node not in self.cluster.down | self.frozen:
            alive = {seen.name: seen.address for seen in self.views[node].values() if seen.status == "alive"}
            self.greeters[node].update(alive, is_voter=node in VOTERS)

    def keep_polling(self, node):
        self.poll(node)
        self.cluster.at(self.cluster.now_s + 5, self.keep_polling, node)

    def accept(self, observer, node):
        if node not in self.cluster.down:
            self.views[observer][node] = Node(node, "alive", True, self.addresses[node], auto="spare")
            self.poll(observer)

    def show_gone(self, node, status="failed"):
        for observer in NODES:
            if observer != node:
                self.views[observer][node] = self.views[observer][node]._replace(status=status)
                self.poll(observer)

    def status_of(self, observer, nodes):
        return {node: seen.status for node, seen in self.views[observer].items() if node in nodes}

    def move(self, node):
        self.addresses[node] += "1"
        self.boot(node)

    def reaches(self, source, target):
        return (
            target not in self.cluster.down and self.views[source][target].address == self.addresses[target]
        )

    def lose_misaddressed(self, parcel, chance):
        return [parcel] if parcel.way is Way.ANSWER or self.reaches(parcel.source, parcel.target) else []

    def answer(self, source, target, message):
        if not self.reaches(source, target):
            return None
        body = decode(message.removeprefix(QUESTION))
        topic = self.greeters[target].topics.get(body["topic"])
        return encode(topic.answer(body) if topic else {})

    def ask_agents(self, settings, serf, agent, nodes, message, deadline):
        for node in sorted(nodes):
            if data := self.answer(serf.node, node, message):
                yield node, decode(data)

    def cron_run(self, *programs):
        self.winners.clear()
        self.run_together(*(programs or self.candidates(sorted(set(NODES) - self.cluster.down))))
        if len(self.winners) > 1:
            raise Violation(f"E5: one cron run succeeded on {sorted(self.winners)}")

    def ask(self, node, program):
        results = []
        self.run_together((node, 0, lambda session: results.append(program(session))))
        return results[0]


def _why_not_ready(session):
    return check_readiness(session, answering_voters(session, deadline=Deadline(10)), Deadline(10))


def _recommends_rescue(session):
    with pytest.raises(NoQuorum) as raised:
        session.tenure_of(ROLE)
    explain_missing_votes(session, raised.value)
    advice = advice_on_voters(answering_voters(session, deadline=Deadline(10)))
    return ["too many voters are gone" in raised.value.hint, "rescue" in advice]


def _move_holder(pods):
    cluster, rng = pods.cluster, pods.rng
    holder = rng.choice(["n1", "n4"])
    others = [node for node in NODES if node != holder]
    if rng.random() < 0.5:
        pods.cron_run((holder, 0, pods.elect))
    pods.move(holder)
    # The holder wins once before Serf has noticed that its former address is dead.
    cluster.at(cluster.now_s + 1, pods.show_gone, holder)
    pods.cron_run((holder, 0, pods.elect), *((node, rng.uniform(2, 8), pods.elect) for node in others))
    accepting = rng.sample(others, rng.choice([0, 2, 3]))
    for node in accepting:
        cluster.sleep(20)
        pods.accept(node, holder)
        pods.cron_run()

    pods.cron_run((holder, 0, pods.elect))
    cluster.sleep(0.1)
    cluster.down.add(holder)
    pods.frozen = {"n3"} if rng.random() < 0.5 else set()
    pods.show_gone(holder, rng.choice(["failed", "left"]))
    cluster.sleep(1 if len(accepting) == len(others) else 55)
    cluster.faults = (pods.lose_misaddressed,)
    pods.cron_run(("n2", 0, pods.elect))
    if not pods.winners:
        raise Violation("E6: a dead holder has kept its role")


def _move_two_voters(pods):
    first, second, staying = pods.rng.sample(VOTERS, 3)
    if reason := pods.ask(first, _why_not_ready):
        raise Violation(f"E7: healthy voters are not ready: {reason}")
    pods.cluster.sleep(1)
    for node in (first, second):
        pods.move(node)
        pods.show_gone(node)
        if not pods.ask(node, _why_not_ready):
            raise Violation(f"E7: the voters are ready, although none can reach {node}")
    pods.cluster.sleep(pods.rng.uniform(0, 40))
    asker = pods.rng.choice([staying, "n4"])
    if any(pods.ask(asker, _recommends_rescue)):
        raise Violation("E8: a rescue is recommended, although all voters are alive")
    pods.cluster.down.update([first, second])
    pods.cluster.sleep(15)
    if not all(pods.ask(asker, _recommends_rescue)):
        raise Violation("E8: no rescue is recommended, although most voters are dead")


def simulate(seed):
    """Run one schedule. Raises Violation."""
    rng = random.Random(seed)
    with pytest.MonkeyPatch.context() as patch, tempfile.TemporaryDirectory() as folder:
        cluster = SessionCluster(len(NODES), patch, folder)
        cluster.enter(cluster.bootstrap(len(VOTERS), MAJORITY), "n4")
        pods = _Pods(cluster, rng)
        patch.setattr(Client.dialer, "network", lambda _, serf, agent: _Port(pods, serf.node))
        patch.setattr(Client.dialer, "ask_agents", pods.ask_agents)
        patch.setattr(Session, "status_of", lambda session, nodes: pods.status_of(session.node, nodes))
        cluster.faults = (pods.lose_misaddressed,)
        if seed % 5:
            cluster.faults = (pods.lose_misaddressed, *unreliable(rng.choice([0, 0.05]), 0.1, 0.1))
            _move_holder(pods)
        else:
            _move_two_voters(pods)
