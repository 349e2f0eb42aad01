"""The agent tells a slow voter from a silent one, and its processes ask by Serf accordingly."""

import threading
import time
from contextlib import closing, contextmanager
from types import SimpleNamespace

import pytest

from polity_cli.consensus import messages as m
from polity_cli.devcluster import wait_for
from polity_cli.transport import query_budget
from polity_cli.transport.access import AgentAddress
from polity_cli.transport.direct import QUERY_AFTER_S, AgentLink, DirectNetwork, connect
from polity_cli.transport.exchange import silence
from polity_cli.transport.exchange.silence import Silence
from polity_cli.wire import codec
from tests.transport.agents import FakeSerf, Voter, agents
from tests.transport.serf_agent import Agent
from tests.transport.test_direct import READ, Link, Serf, answer


@pytest.fixture
def clock(monkeypatch):
    clock = SimpleNamespace(now_s=1000.0)
    for module in (silence, query_budget):
        monkeypatch.setattr(module, "monotonic", lambda: clock.now_s)
    return clock


def test_a_voter_that_works_through_a_long_queue_is_never_overdue(clock):
    voter = Silence()
    *queue, _ = [voter.timed(bool) for _ in range(100)]
    for finish in queue:
        clock.now_s += 0.09
        assert not voter.is_overdue
        finish(b"answer")
    clock.now_s += 0.3
    assert voter.is_overdue


def test_the_wait_follows_the_round_trip_and_forgets_an_outage(clock):
    voter = Silence()
    voter.connected(0.15)
    for pause_s, is_overdue in ((0.3, False), (30, True), *[(0.15, False)] * 50, (0.5, True)):
        finish = voter.timed(bool)
        clock.now_s += pause_s
        assert voter.is_overdue == is_overdue
        finish(b"answer")


def test_a_slow_answer_long_ago_does_not_hide_a_dead_voter(clock):
    voter = Silence()
    finish = voter.timed(bool)
    clock.now_s += 0.5
    finish(b"answer")
    clock.now_s += 60
    voter.timed(bool)
    clock.now_s += 0.15
    assert voter.is_overdue


def test_a_voter_stays_overdue_from_a_broken_connection_until_the_next_one(clock):
    voter = Silence()
    finish = voter.timed(bool)
    clock.now_s += 5
    finish(None)
    voter.timed(bool)
    assert voter.is_overdue
    voter.connected(0.001)
    assert not voter.is_overdue


def test_lost_packets_do_not_prolong_the_wait(clock):
    voter, resent = Silence(), [3]
    voter.connected(0.001, lambda: sum(resent))
    for pause_s, packets, is_overdue in (
        (0.4, 0, True),
        (0.4, 0, False),  # the voter is slow
        (0.25, 1, True),
        (0.15, 0, True),
        (0.15, 0, False),
        (0.06, 1, False),
    ):
        finish = voter.timed(bool)
        clock.now_s += pause_s
        resent.append(packets)
        assert voter.is_overdue == is_overdue
        finish(b"answer")


@contextmanager
def held_up_voters(tmp_path, monkeypatch):
    """A network whose voters answer only after the block, and its Serf."""
    resume, serf = threading.Event(), Serf("n1", "n2")
    monkeypatch.setattr(Voter, "answer", lambda *_: resume.wait(20) and None)
    with agents(FakeSerf("n1", "n2"), tmp_path, "n1", "n2") as (first, _):
        wait_for(lambda: first._links and first._links["n2"].is_responsive, 20, "the link to open unasked")
        with closing(AgentLink(str(tmp_path / "n1" / "socket"))) as link:
            try:
                yield DirectNetwork(link, serf), serf
            finally:
                resume.set()


def test_no_query_follows_while_the_agent_expects_the_answers(fast, tmp_path, monkeypatch):
    monkeypatch.setattr(silence, "_MARGIN_S", 60)
    monkeypatch.setattr("polity_cli.transport.direct.QUERY_AFTER_S", 0.6)
    with held_up_voters(tmp_path, monkeypatch) as (network, serf):
        for again in (False, True):
            network.ask(READ, again=again)
            network.listen(0.5)
        assert serf.asked == []


def test_a_query_follows_when_the_agent_finds_the_answers_overdue(fast, tmp_path, monkeypatch):
    monkeypatch.setattr("polity_cli.transport.direct.QUERY_AFTER_S", 60)
    with held_up_voters(tmp_path, monkeypatch) as (network, serf):
        network.ask(READ, again=False)
        wait_for(lambda: network.listen(0.01) or serf.asked, 10, "the query")


@pytest.mark.parametrize(
    ("message", "after_s"),
    [(READ, QUERY_AFTER_S), (m.Renew(b"attempt1", b"polity-1", 1, "leader", "n1", 1, 2), 0.12)],
)
def test_a_silent_agent_is_waited_for_once_however_often_a_message_is_repeated(clock, message, after_s):
    serf = Serf("n1", "n2", "n3")
    network = DirectNetwork(Link(), serf, clock=lambda: clock.now_s)
    for again in (False, True):
        network.ask(message, again=again)
        network.listen(0)
        assert serf.asked == []
        clock.now_s += 0.6 * after_s
    network.listen(0)
    network.ask(READ._replace(role="other"), again=False)
    network.listen(0)
    assert len(serf.asked) == 2


def test_the_processes_of_a_node_share_a_budget_of_queries(clock, tmp_path):
    serf = Serf("n1", "n2", "n3")
    networks = [
        DirectNetwork(
            Link(),
            serf,
            clock=lambda: clock.now_s,
            may_query=lambda: query_budget.take_query(str(tmp_path / "queries")),
        )
        for _ in range(45)
    ]
    for network in networks:
        network.ask(READ, again=True)
    for expected in (30, 40, 45):
        for network in networks:
            network.listen(0)
        assert len(serf.asked) == pytest.approx(expected, abs=1)
        clock.now_s += 1
    clock.now_s = 5.0
    assert query_budget.take_query(str(tmp_path / "queries")), "the machine has rebooted"


def test_a_session_uses_an_agent_that_starts_or_restarts_later(fast, tmp_path, monkeypatch):
    monkeypatch.setattr(Voter, "answer", lambda *_: codec.encode(answer("n1")))
    with closing(connect(Agent("n1"), "polity", AgentAddress(str(tmp_path / "n1" / "socket")))) as network:
        for _ in range(2):
            with agents(FakeSerf("n1"), tmp_path, "n1"):
                network.ask(READ, again=False)
                assert network.listen(10).node == "n1"


def test_a_new_agent_is_found_without_waiting_for_the_next_poll(tmp_path, monkeypatch):
    monkeypatch.setattr("polity_cli.transport.exchange.server._POLL_EVERY_S", 600)
    serf = FakeSerf("n1", "n2")
    with agents(serf, tmp_path, "n1") as (first,):
        time.sleep(0.2)
        with agents(serf, tmp_path, "n2"):
            first.poll_soon()
            wait_for(lambda: "n2" in first._links and first._links["n2"].is_responsive, 10, "the link")
