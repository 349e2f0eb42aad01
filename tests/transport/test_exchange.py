"""Agents that pass messages to each other: who may, what gets lost, and what is reported then."""

from __future__ import annotations

import socket
import sys
import threading
from contextlib import ExitStack, suppress
from queue import SimpleQueue

import pytest

from polity_cli.consensus.messages import ListBallots
from polity_cli.devcluster import wait_for
from polity_cli.transport.direct import AgentLink
from polity_cli.transport.directory import ASK_STATUS
from polity_cli.transport.endpoint import Endpoint
from polity_cli.transport.exchange import _MAX_STRANGERS, Exchange
from polity_cli.transport.link import knock
from polity_cli.transport.tls import client_context
from polity_cli.wire import codec
from polity_cli.wire.frames import frame
from tests.transport.agents import TAG, FakeSerf, Voter, agents, answers, client_hello


def test_a_bug_leaves_the_voters_to_serf_and_is_reported(fast, tmp_path, monkeypatch, capsys):
    reported = []
    monkeypatch.setattr(
        "polity_cli.transport.exchange.report_bug", lambda: reported.append(sys.exc_info()[1])
    )
    serf = FakeSerf("n1")
    with agents(serf, tmp_path, "n1") as (agent,):
        agent._loop.call(lambda: 1 // 0)
        wait_for(lambda: reported, 20, "the report")
    assert isinstance(reported[0], ZeroDivisionError)
    assert "travel by Serf until this agent is restarted" in capsys.readouterr().out


def test_a_process_asks_all_voters_through_its_agent(fast, tmp_path):
    serf = FakeSerf("n1", "n2", "n3")
    with agents(serf, tmp_path, "n1", "n2", "n3") as (first, *_):
        wait_for(lambda: len(first._links) == 2, 20, "the first agent to find the others")
        link = AgentLink(str(tmp_path / "n1" / "socket"))
        link.ask(b"hello", [])
        assert answers(link, 3) == {"n1": b"n1:hello", "n2": b"n2:hello", "n3": b"n3:hello"}
        link.ask(b"only you", ["n3"])
        assert answers(link, 1, 2) == {"n3": b"n3:only you"}
        big = bytes(3_000_000)
        link.ask(big, ["n2"])
        assert answers(link, 1, 3) == {"n2": b"n2:" + big}


def test_a_message_about_many_roles_delays_no_other(fast, tmp_path, monkeypatch):
    many = codec.encode(ListBallots(b"attempt1", b"polity-1", 1, ""))
    done = threading.Event()

    def answer(voter, message, reply_bytes):
        assert message != many or done.wait(20)
        return voter.node.encode()

    monkeypatch.setattr(Voter, "answer", answer)
    serf = FakeSerf("n1", "n2")
    with agents(serf, tmp_path, "n1", "n2") as (first, _):
        wait_for(lambda: first._links, 20, "the first agent to find the other")
        link = AgentLink(str(tmp_path / "n1" / "socket"))
        link.ask(many, [])
        link.ask(b"hello", [])
        assert answers(link, 2, 2) == {"n1": b"n1", "n2": b"n2"}
        done.set()
        assert answers(link, 2, 1) == {"n1": b"n1", "n2": b"n2"}


def test_a_node_that_sends_many_messages_does_not_delay_the_others(fast, tmp_path, monkeypatch):
    handled, has_begun, may_go_on = [], threading.Event(), threading.Event()

    def answer(voter, message, reply_bytes):
        handled.append(message)
        has_begun.set()
        assert may_go_on.wait(20)
        return message

    monkeypatch.setattr(Voter, "answer", answer)
    with agents(FakeSerf("n1", "n2"), tmp_path, "n1", "n2") as (first, _):
        wait_for(lambda: first._links, 20, "the first agent to find the other")
        busy, other = (AgentLink(str(tmp_path / node / "socket")) for node in ("n1", "n2"))
        for _ in range(200):
            busy.ask(b"one of many", ["n2"])
        assert has_begun.wait(20)
        other.ask(b"hello", ["n2"])
        may_go_on.set()
        assert answers(other, 1) == {"n2": b"hello"}
        assert handled.index(b"hello") < 20


def test_a_voter_without_a_direct_way_is_reported_at_once(fast, tmp_path):
    serf = FakeSerf("n1", "hook")
    with agents(serf, tmp_path, "n1") as (agent,):
        wait_for(lambda: agent._unlinked, 20, "the agent to see the other voter")
        link = AgentLink(str(tmp_path / "n1" / "socket"))
        link.ask(b"hello", ["hook", "n1"])
        assert answers(link, 2) == {"n1": b"n1:hello", "hook": None}


def test_a_connection_outlives_the_restart_of_the_other_serf_agent(fast, tmp_path):
    """Serf forgets where the other agent listens, until that agent tells it again."""
    with agents(FakeSerf("n1", "n2"), tmp_path, "n1", "n2") as (first, _):
        wait_for(lambda: first._links, 20, "the first agent to find the other")
        link = AgentLink(str(tmp_path / "n1" / "socket"))
        link.ask(b"hello", ["n2"])
        assert answers(link, 1) == {"n2": b"n2:hello"}

        for unlinked in ({"n2"}, set()):  # a node that has left Serf has no place in the cluster
            kept = SimpleQueue()
            first._loop.call(lambda unlinked=unlinked: first._set_links({}, frozenset(unlinked)))
            first._loop.call(lambda kept=kept: kept.put(set(first._links)))
            assert kept.get(timeout=5) == unlinked


def test_an_agent_tells_how_its_serf_shows_a_node(fast, tmp_path):
    serf = FakeSerf("n1", "n2")
    with agents(serf, tmp_path, "n1", "n2") as (first, _):
        wait_for(lambda: first._links, 20, "the first agent to find the other")
        link = AgentLink(str(tmp_path / "n1" / "socket"))
        for node, status in (("n1", b"alive at 127.0.0.1"), ("n3", b"nowhere")):
            number = link.ask(ASK_STATUS + node.encode(), ["n2"])
            assert answers(link, 1, number) == {"n2": status}


def test_the_status_of_a_node_is_newer_than_the_last_look(tmp_path):
    serf = FakeSerf("n1")
    with agents(serf, tmp_path, "n1"):
        serf.tags_of["n3"] = {}
        link = AgentLink(str(tmp_path / "n1" / "socket"))
        assert answers(link, 1, link.ask(ASK_STATUS + b"n3", ["n1"])) == {"n1": b"alive at 127.0.0.1"}


def test_an_announcement_becomes_a_user_event(fast, tmp_path):
    serf = FakeSerf("n1")
    with agents(serf, tmp_path, "n1"):
        AgentLink(str(tmp_path / "n1" / "socket")).ask(b"news", None)
        wait_for(lambda: serf.events, 20, "the event")
    assert serf.events == [("n1", "polity", b"news")]


def test_an_announcement_survives_the_end_of_the_process_that_made_it(fast, tmp_path):
    serf = FakeSerf("n1", "n2", "n3", "n4")
    count = 100
    with agents(serf, tmp_path, "n1", "n2", "n3", "n4") as (first, *_):
        wait_for(lambda: len(first._links) == 3, 20, "the first agent to find the others")
        for _ in range(count):
            link = AgentLink(str(tmp_path / "n1" / "socket"))
            link.ask(b"hello", [])
            while link.next() is None:
                pass
            link.ask(b"news", None)
            link.close()  # while answers are still on their way
        wait_for(lambda: len(serf.events) == count, 5, "all events")


def test_an_agent_that_started_anew_is_found_again(fast, tmp_path):
    serf = FakeSerf("n1", "n2")
    with agents(serf, tmp_path, "n1") as (agent,):
        link = AgentLink(str(tmp_path / "n1" / "socket"))
        for _ in range(2):
            with agents(serf, tmp_path, "n2"):
                place = ("127.0.0.1", Endpoint.of(serf.tags_of["n2"][TAG]))
                wait_for(
                    lambda place=place: "n2" in agent._links and agent._links["n2"].place == place,
                    20,
                    "the new tag to be seen",
                )
                link.ask(b"hello", ["n2"])
                assert answers(link, 1) == {"n2": b"n2:hello"}


def test_a_tag_that_serf_dropped_is_set_again(fast, tmp_path):
    serf = FakeSerf("n1")
    with agents(serf, tmp_path, "n1"):
        tag = serf.tags_of["n1"].pop(TAG)
        wait_for(lambda: serf.tags_of["n1"].get(TAG) == tag, 20, "the tag to come back")


def test_an_agent_looks_again_after_a_bug(fast, tmp_path, monkeypatch):
    reported = SimpleQueue()
    monkeypatch.setattr(threading, "excepthook", lambda failed: reported.put(failed.exc_type))
    serf = FakeSerf("n1")
    with agents(serf, tmp_path, "n1") as (agent,):
        with monkeypatch.context() as patch:
            patch.setattr(agent._directory, "look", lambda own: 1 // 0)
            assert reported.get(timeout=20) is ZeroDivisionError
        serf.tags_of["n1"].pop(TAG)
        wait_for(lambda: TAG in serf.tags_of["n1"], 20, "the tag to come back")


@pytest.mark.parametrize(
    "data", [b"GET / HTTP/1.1\r\n\r\n", bytes(16) + client_hello(), b"short"], ids=["http", "tls", "short"]
)
def test_a_stranger_gets_not_a_byte(fast, tmp_path, monkeypatch, data):
    monkeypatch.setattr("polity_cli.transport.exchange.HELLO_TIMEOUT_S", 0.1)
    serf = FakeSerf("n1")
    with agents(serf, tmp_path, "n1"):
        port = Endpoint.of(serf.tags_of["n1"][TAG]).port
        with socket.create_connection(("127.0.0.1", port), timeout=20) as stranger:
            stranger.sendall(data)
            with suppress(ConnectionError):
                assert stranger.recv(100) == b""


@pytest.mark.parametrize("token", [b"guess", b"", b"x" * 1000], ids=["wrong", "empty", "too long"])
def test_the_hash_of_the_token_is_not_enough(fast, tmp_path, token):
    serf = FakeSerf("n1")
    with agents(serf, tmp_path, "n1"):
        endpoint = Endpoint.of(serf.tags_of["n1"][TAG])
        with socket.create_connection(("127.0.0.1", endpoint.port), timeout=20) as raw:
            raw.sendall(knock(endpoint.token))
            with client_context().wrap_socket(raw) as stranger:
                stranger.sendall(frame(0, token) + frame(1, b"hello"))
                with suppress(ConnectionError):
                    assert stranger.recv(100) == b""


def test_silent_strangers_do_not_keep_agents_out(fast, tmp_path, monkeypatch):
    monkeypatch.setattr("polity_cli.transport.exchange.HELLO_TIMEOUT_S", 1.0)
    serf = FakeSerf("n1", "n2")
    with agents(serf, tmp_path, "n1", "n2") as (first, second), ExitStack() as strangers:
        wait_for(lambda: first._links, 20, "the first agent to find the other")
        port = Endpoint.of(serf.tags_of["n2"][TAG]).port
        own = len(second._loop._channels)
        for _ in range(_MAX_STRANGERS + 10):
            strangers.enter_context(socket.create_connection(("127.0.0.1", port)))
        wait_for(
            lambda: len(second._loop._channels) >= own + _MAX_STRANGERS, 20, "the strangers to be accepted"
        )
        assert len(second._loop._channels) == own + _MAX_STRANGERS
        link = AgentLink(str(tmp_path / "n1" / "socket"))
        link.ask(b"hello", ["n2"])
        assert answers(link, 1) == {"n2": b"n2:hello"}


def test_without_openssl_the_agent_says_what_to_install(tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", "")
    logged = []
    exchange = Exchange(
        node="n1",
        namespace="polity",
        path=str(tmp_path / "socket"),
        open_voter=lambda: Voter("n1"),
        connect=lambda: FakeSerf("n1").connect("n1"),
        listen_on=("127.0.0.1", 7374),
    )
    exchange.run()
    assert "messages travel by Serf" in logged[0]
    assert "install the package openssl" in logged[0]


@pytest.fixture
def closed_port():
    with socket.socket() as bound:
        bound.bind(("127.0.0.1", 0))
        yield bound.getsockname()[1]


def test_a_closed_port_is_reported_at_once(fast, tmp_path, closed_port):
    serf = FakeSerf("n1", "n2")
    with agents(serf, tmp_path, "n1") as (agent,):
        serf.tags_of["n2"][TAG] = str(Endpoint(closed_port, "token", "print"))
        wait_for(lambda: agent._links, 20, "the agent to find the other")
        link = AgentLink(str(tmp_path / "n1" / "socket"))
        for _ in range(2):
            link.ask(b"hello", ["n1", "n2"])
            assert answers(link, 2, link._number) == {"n1": b"n1:hello", "n2": None}


def test_an_agent_whose_answer_is_overdue_is_not_waited_for_but_still_heard(fast, tmp_path, monkeypatch):
    monkeypatch.setattr("polity_cli.transport.link._LOST_AFTER_S", 0.05)
    goes_on, shipped = threading.Event(), Voter.answer
    monkeypatch.setattr(Voter, "answer", lambda *args: goes_on.wait(20) and shipped(*args))
    with agents(FakeSerf("n1", "n2"), tmp_path, "n1", "n2") as (first, _):
        wait_for(lambda: first._links, 20, "the first agent to find the other")
        link = AgentLink(str(tmp_path / "n1" / "socket"))
        link.ask(b"one", ["n2"])
        wait_for(lambda: first._links["n2"].seems_lost, 20, "the answer to be overdue")
        second = link.ask(b"two", ["n2"])
        assert wait_for(link.next, 5, "word that n2 is not to be waited for") == (second, "n2", None)
        goes_on.set()
        assert [wait_for(link.next, 20, "an answer")[2] for _ in range(2)] == [b"n2:one", b"n2:two"]
        assert not first._links["n2"].seems_lost


def test_a_second_agent_of_a_node_takes_over_when_the_first_one_ends(fast, tmp_path):
    serf = FakeSerf("n1")
    path = str(tmp_path / "n1" / "socket")
    with ExitStack() as second:
        with agents(serf, tmp_path, "n1"):
            first_tag = serf.tags_of["n1"][TAG]
            (agent,) = second.enter_context(agents(serf, tmp_path, "n1", has_tag=False))
            wait_for(lambda: agent._loop._later, 20, "the second one to see the first")
            assert serf.tags_of["n1"][TAG] == first_tag
        wait_for(lambda: serf.tags_of["n1"][TAG] != first_tag, 20, "the second one to set its tag")
        link = AgentLink(path)
        link.ask(b"hello", [])
        assert answers(link, 1) == {"n1": b"n1:hello"}


def test_the_own_voter_comes_last_while_the_others_do_not_answer(fast, tmp_path, closed_port):
    serf = FakeSerf("n1", "n2", "n3")
    with agents(serf, tmp_path, "n1") as (first,):
        for node in ("n2", "n3"):
            serf.tags_of[node][TAG] = str(Endpoint(closed_port, "token", "print"))
        wait_for(lambda: len(first._links) == 2, 20, "the agent to find the others")
        link = AgentLink(str(tmp_path / "n1" / "socket"))
        link.ask(b"vote for me", [])
        assert answers(link, 2) == {"n2": None, "n3": None}
        with agents(serf, tmp_path, "n2"):
            place = ("127.0.0.1", Endpoint.of(serf.tags_of["n2"][TAG]))
            wait_for(
                lambda: "n2" in first._links and first._links["n2"].place == place,
                20,
                "the new tag to be seen",
            )
            link.ask(b"vote for me", [])
            assert answers(link, 3, 2) == {"n1": b"n1:vote for me", "n2": b"n2:vote for me", "n3": None}


def test_many_processes_can_ask_at_once(fast, tmp_path):
    serf = FakeSerf("n1", "n2")
    with agents(serf, tmp_path, "n1", "n2") as (first, _):
        wait_for(lambda: first._links, 20, "the first agent to find the other")
        found = []

        def ask(word):
            link = AgentLink(str(tmp_path / "n1" / "socket"))
            for _ in range(20):
                link.ask(word, [])
                found.append(answers(link, 2, link._number) == {"n1": b"n1:" + word, "n2": b"n2:" + word})
            link.close()

        threads = [threading.Thread(target=ask, args=(str(i).encode(),)) for i in range(10)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join(60)
        assert found == [True] * 200
