"""The thread that confirms roles by heartbeat, with three agents, real ledgers and a fake clock."""

import os
from contextlib import ExitStack
from heapq import heappop, heappush
from itertools import count, pairwise

import pytest

from polity_cli.core.client.connect import Dialer
from polity_cli.core.consensus.quorum import QuorumRule
from polity_cli.core.consensus.tenure import VOTER_LIST, Tenure
from polity_cli.core.consensus.voter_list import Enrolled, first_record
from polity_cli.core.transport.agent_link import HEARTBEAT_S, NOTICE
from polity_cli.core.wire import codec
from polity_cli.roles.run.holding import confirmer
from polity_cli.roles.run.holding.confirmer import Confirmer
from polity_cli.roles.run.spec import Bounds
from tests.core.voter.voters import POLITY, accept
from tests.proofs.simulator.dialer import GivenLedger, NoNews
from tests.proofs.simulator.source import replace_source
from tests.roles.run.specs import held_role
from tests.support.heartbeats import Agent, Machine
from tests.support.ledgers import Child

NODES = "n1", "n2", "n3"
TEN = Bounds.of_lease(10)
RECALLED = Tenure(8, None, b"claim--8")


class World(Dialer, NoNews):
    """Stands for the dialer, the link and the news. Times count from the start; a round trip takes 10 ms."""

    is_open = has_notices = True
    round_trip_s = 0.01

    def __init__(self, folder, monkeypatch, opened):
        self._machine = Machine(monkeypatch)
        self._start_s = self.clock()
        replace_source(monkeypatch, monotonic=self.clock)
        monkeypatch.setattr(confirmer, "Renewer", lambda held, *_, **__: Renewer(self, held))
        self.agents = {node: Agent(folder / node, opened) for node in NODES}
        voters = [Enrolled(agent.ledger.me().voter, node) for node, agent in self.agents.items()]
        self.held = held_role(folder)._replace(
            voter_list=first_record(POLITY, voters, QuorumRule(500_000, 1))
        )
        self.held.client.dialer = self
        opened.callback(self.held.lock.close)
        self.enter(1)
        self.old, self.silent, self.has_agent, self.free_threads = set(), set(), True, 100
        self.threads, self.renewers, self.heartbeats, self.confirmers = [], [], [], []
        self._events, self._order, self._answers, self._news = [], count(), [], {}

    @property
    def now_s(self):
        return round(self.clock() - self._start_s, 3)

    def enter(self, epoch):
        for agent in self.agents.values():
            with agent.ledger.transaction(VOTER_LIST) as transaction:
                transaction.enter(transaction.me._replace(polity=POLITY, epoch=epoch))

    def hold(self, role="job", bounds=TEN):
        """Returns the list of the times at which the successful confirmations started."""
        confirmed_s = []
        spec = self.held.spec._replace(role=role, bounds=bounds)
        held = self.held._replace(spec=spec, confirmed_s=self.clock())
        made = Confirmer(
            held, lambda asked_s, _: confirmed_s.append(round(asked_s - self._start_s, 2)), lambda _: True
        )
        self.confirmers.append(made)
        made.start()
        return confirmed_s

    def tell(self, role, term):
        self._news[role] = term

    def at(self, at_s, action, *arguments):
        heappush(self._events, (self._start_s + at_s, next(self._order), action, arguments))

    def run(self, for_s):
        self.at(for_s, lambda: [it.stop() for it in self.confirmers])
        self.threads[-1]()

    def _sleep(self, timeout_s):
        until_s = self.clock() + max(timeout_s, 1e-4)
        self._machine.now_s = max(self.clock(), min(until_s, self._events[0][0]) if self._events else until_s)
        assert self.now_s < 1000, "the thread does not end"
        for agent in self.agents.values():
            agent.save_due()
        while self._events and self._events[0][0] <= self.clock():
            *_, action, arguments = heappop(self._events)
            action(*arguments)

    # The dialer

    def clock(self):
        return self._machine.now_s

    def start_thread(self, name, work):
        if not self.free_threads:
            raise RuntimeError("can't start new thread")
        if name == "polity confirmer":
            self.threads.append(work)
        else:
            work()

    def ledger(self, settings, node):
        return GivenLedger(lambda: None)

    def link(self, agent, node):
        return self

    def news(self, agent, node):
        return self

    # The link and the news

    def ask(self, data, nodes):
        self.heartbeats.append(
            (self.now_s, [lease.role for lease in codec.decode_with_serials(data)[0].leases])
        )
        for node in set(nodes) - self.silent:
            reply = None if node in self.old else self.agents[node].voter.answer(data)
            self.at(self.now_s + self.round_trip_s, self._answers.append, (len(self.heartbeats), node, reply))
        if self.has_notices:
            self._answers += [(NOTICE, node, None) for node in self.silent]
            for number in range(1, 1 + int(self.round_trip_s / HEARTBEAT_S)):
                self.at(self.now_s + number * HEARTBEAT_S, self._answers.append, (NOTICE, "", None))
        return len(self.heartbeats)

    def next(self):
        return self._answers.pop(0) if self._answers else None

    def close(self):
        pass

    def subscribe(self, subscription, role):
        if self.has_agent:
            subscription.served.add(role)

    def wait(self, *arguments):
        if len(arguments) == 1:
            return self._sleep(*arguments)
        if not self._news and arguments[1] > 0:
            self._sleep(arguments[1])
        news, self._news = self._news, {}
        return news


class Renewer:
    """Records when the holder asks in the way that needs the disks."""

    def __init__(self, world, held):
        self._world, self.role = world, held.spec.role
        self.started_s, self.stopped_s, self.hurried_s = world.now_s, None, []

    def run(self):
        self._world.renewers.append(self)

    def stop(self):
        self.stopped_s = self._world.now_s

    def hurry(self):
        self.hurried_s.append(self._world.now_s)


@pytest.fixture
def world(tmp_path, monkeypatch):
    with ExitStack() as opened:
        made = World(tmp_path, monkeypatch, opened)
        yield made
        for it in made.confirmers:
            it.stop()


def test_a_role_is_confirmed_by_two_heartbeats_in_each_quarter_of_its_lease(world):
    confirmed_s = world.hold()
    world.run(11)
    assert (confirmed_s[1:], world.renewers) == ([2.5, 5, 7.5, 10], [])
    assert [at_s for at_s, _ in world.heartbeats[-4:]] == [7.5, 7.51, 10, 10.01]


def test_many_roles_share_one_thread_and_their_heartbeats(world):
    roles = [f"job{number}" for number in range(5)]
    confirmed = [world.hold(roles[0])]
    for number, role in enumerate(roles[1:]):
        world.at(0.3 * number, lambda role=role: confirmed.append(world.hold(role)))
    world.run(8)
    assert (len(world.threads), world.renewers) == (1, [])
    assert [it for it in world.heartbeats if it[0] > 7] == [(7.5, roles), (7.51, roles)]
    assert [it[-1] for it in confirmed] == [7.5] * 5


def test_a_recall_between_the_two_heartbeats_prevents_the_role_from_being_confirmed(world):
    confirmed_s = world.hold()
    for node in NODES[1:]:
        world.at(5.005, accept, world.agents[node].ledger, 1, RECALLED, "", "job")
    world.run(8)
    assert (confirmed_s[-1], [it.started_s for it in world.renewers]) == (2.5, [5.5])


def test_a_role_that_is_lost_does_not_hold_up_the_others(world):
    world.hold()
    confirmed_s = world.hold("other")
    world.at(3, accept, world.agents["n2"].ledger, 1, RECALLED, "", "job")
    world.at(3, world.silent.add, "n3")
    world.run(11)
    assert confirmed_s[1:] == pytest.approx([2.5, 5, 7.5, 10], abs=TEN.wait_limit_s)
    assert [it.role for it in world.renewers] == ["job"]


@pytest.mark.parametrize("fault", ["old", "silent"])
def test_a_fallback_renewer_runs_only_while_heartbeats_fail(world, fault):
    confirmed_s = world.hold()
    world.at(3, getattr(world, fault).update, NODES[1:])
    world.at(7, getattr(world, fault).clear)
    world.run(14)
    (renewer,) = world.renewers
    assert renewer.started_s == 5 + TEN.wait_limit_s
    assert 7 < confirmed_s[2] < renewer.stopped_s < 10


@pytest.mark.parametrize("dead", [(), ("n3",)])
@pytest.mark.parametrize("lease_s", [2, 10])
def test_slow_voters_do_not_start_the_fallback_renewer(world, lease_s, dead):
    confirmed_s = world.hold(bounds=Bounds.of_lease(lease_s))
    world.silent.update(dead)
    world.at(0.4 * lease_s, setattr, world, "round_trip_s", 0.14 * lease_s)
    world.run(4 * lease_s)
    assert world.renewers == []
    assert confirmed_s[-1] > 3 * lease_s


@pytest.mark.parametrize(("lease_s", "started_s"), [(2, 1.1), (10, 6.17)])
def test_an_unresponsive_agent_is_awaited_while_there_is_still_time_to_use_serf(world, lease_s, started_s):
    world.hold(bounds=Bounds.of_lease(lease_s))
    world.has_notices = False
    world.at(0.4 * lease_s, world.silent.update, NODES)
    world.run(lease_s)
    assert [renewer.started_s for renewer in world.renewers] == [pytest.approx(started_s, abs=0.01)]


def test_heartbeats_slow_down_without_a_quorum_and_confirm_the_role_soon_after_it_returns(world):
    confirmed_s = world.hold(bounds=Bounds.of_lease(2))
    world.at(3, world.old.update, NODES[1:])
    world.at(40, world.old.clear)
    world.run(41.2)
    assert sum(10 <= at_s < 40 for at_s, _ in world.heartbeats) <= 60
    assert confirmed_s[-1] > 40


@pytest.mark.parametrize("lease_s", [1, 2, 4])
def test_heartbeats_resume_after_failures_that_outlasted_their_ledger_entries(world, lease_s):
    confirmed_s = world.hold(bounds=Bounds.of_lease(lease_s))
    world.old.update(NODES[1:])
    world.at(30, world.old.clear)
    world.run(38)
    assert confirmed_s
    assert world.renewers[-1].stopped_s


def test_voters_that_ignore_heartbeats_get_few_heartbeats(world):
    world.hold(bounds=Bounds.of_lease(2))
    world.old.update(NODES[1:])
    world.run(60)
    assert all(later - earlier >= 5 for (earlier, _), (later, _) in pairwise(world.heartbeats[-5:]))


@pytest.mark.parametrize("why", ["no agent", "a long lease", "a joint epoch"])
def test_a_role_that_cannot_use_heartbeats_gets_a_renewer_at_its_first_check(world, why):
    world.has_agent = why != "no agent"
    if why == "a joint epoch":
        world.held = world.held._replace(voter_list=world.held.voter_list._replace(epoch=2))
    bounds = Bounds.of_lease(61) if why == "a long lease" else TEN
    world.hold(bounds=bounds)
    world.run(20)
    assert (world.heartbeats, [it.started_s for it in world.renewers]) == ([], [bounds.check_s])


def test_a_notification_of_a_later_term_triggers_an_immediate_quorum_read(world):
    world.hold()
    world.hold("other")
    world.at(3, world.tell, "job", 8)
    world.at(4, world.tell, "job", 9)
    world.run(4.5)
    assert [(it.role, it.started_s, it.hurried_s) for it in world.renewers] == [("job", 3, [4])]


def test_notifications_arrive_while_a_heartbeat_waits_for_an_unresponsive_voter(world):
    world.hold()
    world.old.add("n2")
    world.silent.add("n3")
    world.at(2, world.tell, "job", 8)
    world.run(3)
    assert [round(at_s) for at_s in world.renewers[0].hurried_s] == [2]


def test_a_renewer_that_cannot_be_started_is_tried_again(world):
    world.hold()
    world.has_agent, world.free_threads = False, 0
    world.at(3, setattr, world, "free_threads", 1)
    world.run(5)
    assert [3 <= it.started_s <= 3 + TEN.wait_limit_s for it in world.renewers] == [True]


def test_a_stopped_role_sends_no_more_heartbeats(world):
    world.hold()
    world.hold("other")
    world.at(5.005, world.confirmers[0].stop)
    world.run(8)
    assert [roles for at_s, roles in world.heartbeats if at_s > 5] == [["other"]] * 3


def test_the_thread_ends_with_the_last_role_and_the_next_role_gets_another(world):
    world.hold()
    world.run(3)
    confirmed_s = world.hold()
    world.run(8)
    assert (len(world.threads), confirmed_s[-1]) == (2, 7.5)


def test_a_thread_whose_start_was_interrupted_leaves_the_next_one_alone(world, monkeypatch):
    def interrupted(name, work):
        world.threads.append(work)
        raise KeyboardInterrupt

    with monkeypatch.context() as patch:
        patch.setattr(world, "start_thread", interrupted)
        with pytest.raises(KeyboardInterrupt):
            world.hold("first")
    confirmed_s = world.hold()
    world.threads[0]()
    world.run(3)
    assert confirmed_s[-1] == 2.5


def test_a_forked_child_confirms_its_own_roles_and_not_its_parents(world):
    world.has_agent = False  # SQLite's connections must not cross a fork
    world.hold("parent")

    def work(pipe):
        world.agents, world.confirmers = {}, []
        world.hold("child")
        world.run(3)
        pipe.send((len(world.threads), [it.role for it in world.renewers]))
        os._exit(0)

    with Child(work) as child:
        assert child.receive() == (2, ["child"])
