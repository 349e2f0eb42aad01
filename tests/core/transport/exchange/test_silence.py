"""The agent distinguishes slow voters from unreachable ones, which decides when Serf is used."""

import threading
import time
from contextlib import closing, contextmanager
from types import SimpleNamespace

import pytest

from polity_cli.core.consensus import messages as m
from polity_cli.core.transport.access import AgentAddress
from polity_cli.core.transport.agent_link import QUERY_AFTER_S, AgentLink
from polity_cli.core.transport.direct import DirectNetwork, connect
from polity_cli.core.transport.exchange import path, silence
from polity_cli.core.transport.exchange.path import Path, TcpInfo
from polity_cli.core.transport.exchange.silence import ReplyTimer
from polity_cli.core.wire import codec
from polity_cli.devcluster import wait_for
from tests.core.transport.agents import FakeSerf, Voter, agents
from tests.core.transport.fakes import READ, Link, Serf, answer
from tests.core.transport.serf_agent import Agent
from tests.proofs.simulator.source import replace_source


@pytest.fixture
def clock(monkeypatch):
    clock = SimpleNamespace(now_s=1000.0)
    replace_source(monkeypatch, monotonic=lambda: clock.now_s)
    return clock


def test_a_voter_working_through_a_long_queue_is_not_considered_hung(clock):
    voter = ReplyTimer()
    *queue, last = [voter.timed(bool) for _ in range(100)]
    for finish in queue:
        clock.now_s += 4
        assert not voter.fault()
        finish(b"answer")
    clock.now_s += 5
    assert voter.fault()
    last(b"answer")
    clock.now_s += 60
    assert not voter.fault()


SOUND = TcpInfo(
    state=1,
    unacked=0,
    last_data_sent_ms=900,
    total_retrans=0,
    notsent_bytes=0,
    min_rtt_us=100,
    retransmits=0,
    dsack_dups=0,
)


def path_with(info, monkeypatch):
    monkeypatch.setattr(path, "read_tcp_info", lambda sock: info)
    made = Path()
    made.watch("a socket")
    return made


@pytest.mark.parametrize(
    ("info", "is_broken"),
    [
        pytest.param(SOUND, False, id="a slow peer"),
        pytest.param(SOUND._replace(unacked=1, last_data_sent_ms=40), False, id="a delayed acknowledgement"),
        pytest.param(SOUND._replace(unacked=1, last_data_sent_ms=110), True, id="no acknowledgement"),
        pytest.param(
            SOUND._replace(unacked=1, last_data_sent_ms=190, min_rtt_us=150_000), False, id="far away"
        ),
        pytest.param(SOUND._replace(notsent_bytes=1), True, id="no route"),
        pytest.param(SOUND._replace(state=2), True, id="a firewall"),
        pytest.param(SOUND._replace(total_retrans=1, dsack_dups=1), False, id="a needless probe"),
        pytest.param(
            SOUND._replace(total_retrans=1, unacked=2, last_data_sent_ms=0), False, id="a probe under way"
        ),
        pytest.param(SOUND._replace(retransmits=1, unacked=1, last_data_sent_ms=0), True, id="a time-out"),
        pytest.param(None, True, id="a sandbox"),
    ],
)
def test_tcp_shows_whether_a_path_is_broken(clock, monkeypatch, info, is_broken):
    way = path_with(info, monkeypatch)
    clock.now_s += 0.9
    assert bool(way.fault()) == is_broken


def test_a_lost_packet_marks_the_path_as_suspect_for_a_while(clock, monkeypatch):
    way = path_with(SOUND._replace(total_retrans=1), monkeypatch)
    for expected in ("packets were lost", "packets were lost", ""):
        assert way.fault() == expected
        clock.now_s += 6


@contextmanager
def held_up_voters(tmp_path, monkeypatch, wait_limit_s):
    """A network whose voters answer only after the block, and its Serf."""
    resume, serf = threading.Event(), Serf("n1", "n2")
    monkeypatch.setattr(Voter, "answer", lambda *_: resume.wait(20) and None)
    with agents(FakeSerf("n1", "n2"), tmp_path, "n1", "n2") as (first, _):
        wait_for(lambda: first._links and first._links["n2"].is_responsive, 20, "the link to open unasked")
        with closing(AgentLink(str(tmp_path / "n1" / "socket"))) as link:
            try:
                yield DirectNetwork(link, serf, wait_limit_s=wait_limit_s), serf
            finally:
                resume.set()


def test_no_serf_query_is_sent_while_the_agent_expects_the_answers(fast, tmp_path, monkeypatch):
    with held_up_voters(tmp_path, monkeypatch, wait_limit_s=0.6) as (network, serf):
        for again in (False, True):
            network.ask(READ, again=again)
            network.listen(0.5)
        assert serf.asked == []


def test_a_serf_query_is_sent_when_the_answers_are_overdue(fast, tmp_path, monkeypatch):
    monkeypatch.setattr(silence, "HUNG_S", 0.2)
    with held_up_voters(tmp_path, monkeypatch, wait_limit_s=60) as (network, serf):
        network.ask(READ, again=False)
        wait_for(lambda: network.listen(0.01) or serf.asked, 10, "the query")


@pytest.mark.parametrize(
    ("message", "after_s"),
    [(READ, QUERY_AFTER_S), (m.Renew(b"attempt1", b"polity-1", 1, "leader", "n1", 1, 2), 0.12)],
)
def test_an_unresponsive_agent_is_awaited_once_however_often_a_message_is_repeated(clock, message, after_s):
    serf = Serf("n1", "n2", "n3")
    network = DirectNetwork(Link(), serf)
    for again in (False, True):
        network.ask(message, again=again)
        network.listen(0)
        assert serf.asked == []
        clock.now_s += 0.6 * after_s
    network.listen(0)
    network.ask(READ._replace(role="other"), again=False)
    network.listen(0)
    assert len(serf.asked) == 2


def test_a_serf_query_is_sent_for_a_voter_that_the_agent_does_not_know(fast, tmp_path):
    serf = Serf("n1", "n2")
    with agents(FakeSerf("n1"), tmp_path, "n1"), closing(AgentLink(str(tmp_path / "n1" / "socket"))) as link:
        network = DirectNetwork(link, serf, wait_limit_s=60)
        network.ask(READ, again=False)
        wait_for(lambda: network.listen(0.01) or serf.asked, 10, "the query")


def test_a_session_uses_an_agent_that_starts_or_restarts_later(fast, tmp_path, monkeypatch):
    monkeypatch.setattr(Voter, "answer", lambda *_: codec.encode(answer("n1")))
    with closing(connect(Agent("n1"), "polity", AgentAddress(str(tmp_path / "n1" / "socket")))) as network:
        for _ in range(2):
            with agents(FakeSerf("n1"), tmp_path, "n1"):
                network.ask(READ, again=False)
                assert network.listen(10).node == "n1"


def test_a_new_agent_is_found_without_waiting_for_the_next_poll(tmp_path, monkeypatch):
    monkeypatch.setattr("polity_cli.core.transport.exchange.server._POLL_EVERY_S", 600)
    serf = FakeSerf("n1", "n2")
    with agents(serf, tmp_path, "n1") as (first,):
        time.sleep(0.2)
        with agents(serf, tmp_path, "n2"):
            first.poll_soon()
            wait_for(lambda: "n2" in first._links and first._links["n2"].is_responsive, 10, "the link")
