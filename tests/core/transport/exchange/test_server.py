"""Agents that pass messages to each other: who may connect, what gets lost, and what is reported."""

import errno
import socket
import struct
import threading
from contextlib import ExitStack, suppress
from functools import partial
from queue import SimpleQueue
from time import monotonic
from unittest.mock import Mock

import pytest

from polity_cli.core.consensus.ballot import ZERO
from polity_cli.core.consensus.messages import Announce, ListBallots
from polity_cli.core.consensus.tenure import VACANT
from polity_cli.core.transport.agent_link import NOTICE, AgentLink, is_served
from polity_cli.core.transport.endpoint import Endpoint, Peer
from polity_cli.core.transport.exchange.connection import preamble
from polity_cli.core.transport.exchange.directory import ASK_STATUS, ClusterView
from polity_cli.core.transport.exchange.peer_port import _MAX_UNANSWERED, _MAX_UNAUTHENTICATED
from polity_cli.core.transport.exchange.server import _MAX_QUEUED, Exchange
from polity_cli.core.transport.exchange.tls import client_context
from polity_cli.core.transport.exchange.visit import visit
from polity_cli.core.wire import codec
from polity_cli.core.wire.fields import pack
from polity_cli.core.wire.frames import frame
from polity_cli.devcluster import wait_for
from tests.core.transport.agents import TAG, FakeSerf, Host, Voter, agents, answers, client_hello, next_answer

MANY = codec.encode(ListBallots(b"attempt1", b"polity-1", 1, ""))
NEWS = codec.encode(Announce(b"polity-1", 1, "leader", ZERO, VACANT))


def logged_bugs(caplog):
    return [record.exc_info[0] for record in caplog.records if record.exc_info]


def test_a_bug_is_logged_and_messages_fall_back_to_serf(fast, tmp_path, monkeypatch, caplog):
    with agents(FakeSerf("n1"), tmp_path, "n1") as (agent,):
        monkeypatch.setattr(agent, "_update_links", lambda view: 1 // 0)
        wait_for(lambda: logged_bugs(caplog), 20, "the log line")
        with pytest.raises(ConnectionRefusedError):
            AgentLink(str(tmp_path / "n1" / "socket"))
    assert logged_bugs(caplog) == [ZeroDivisionError]
    assert "sent through Serf until `polity agent` is restarted" in caplog.text


@pytest.mark.parametrize("message", [b"hello", MANY], ids=["on the loop", "in a thread"])
def test_resource_exhaustion_reaches_the_callback_that_stops_the_agent(fast, tmp_path, monkeypatch, message):
    def answer(*_):
        raise MemoryError

    raised = SimpleQueue()
    monkeypatch.setattr(threading, "excepthook", lambda failed: raised.put(failed.exc_type))
    monkeypatch.setattr(Voter, "answer", answer)
    with agents(FakeSerf("n1"), tmp_path, "n1"):
        link = AgentLink(str(tmp_path / "n1" / "socket"))
        link.ask(message, [])
        assert raised.get(timeout=20) is MemoryError


@pytest.mark.parametrize(
    ("data", "bugs"),
    [(b"x" * 20, []), (frame(1, b"\xc1"), []), (frame(1, b"\x92\x90\x05"), [AttributeError])],
    ids=repr,
)
def test_malformed_data_closes_only_the_connection_that_sent_it(fast, tmp_path, caplog, data, bugs):
    with agents(FakeSerf("n1"), tmp_path, "n1"):
        link, faulty = (AgentLink(str(tmp_path / "n1" / "socket")) for _ in range(2))
        faulty._send(data)
        wait_for(lambda: faulty.next() or not faulty.is_open, 20, "the connection to close")
        link.ask(b"hello", [])
        assert answers(link, 1) == {"n1": b"n1:hello"}
    assert logged_bugs(caplog) == bugs


def test_a_reset_during_the_handshake_disturbs_no_other_connection(fast, tmp_path, caplog):
    serf = FakeSerf("n1", "n2")
    with agents(serf, tmp_path, "n1", "n2") as (first, _):
        wait_for(lambda: first._links, 20, "the first agent to find the other")
        endpoint = Endpoint.of(serf.tags_of["n2"][TAG])
        for _ in range(_MAX_UNAUTHENTICATED + 10):
            with socket.create_connection(("127.0.0.1", endpoint.port)) as peer:
                peer.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
                peer.sendall(preamble(endpoint.token) + client_hello())
        link = AgentLink(str(tmp_path / "n1" / "socket"))
        link.ask(b"hello", ["n2"])
        assert answers(link, 1) == {"n2": b"n2:hello"}
    assert logged_bugs(caplog) == []


def test_a_hanging_thread_drops_the_excess_messages_and_does_not_delay_the_stop(fast, tmp_path, monkeypatch):
    started, resume = threading.Event(), threading.Event()
    monkeypatch.setattr(Voter, "answer", lambda *_: started.set() or (resume.wait(60) and b"late"))
    try:
        with agents(FakeSerf("n1"), tmp_path, "n1"):
            link = AgentLink(str(tmp_path / "n1" / "socket"))
            link.ask(MANY, [])
            assert started.wait(20)
            numbers = [link.ask(MANY, []) for _ in range(_MAX_QUEUED + 1)]
            assert wait_for(lambda: next_answer(link), 20, "the refusal") == (numbers[-1], "n1", b"")
    finally:
        resume.set()


def test_an_agent_listens_again_on_the_same_port_when_its_address_changes(fast, tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as unused:
        port = unused.getsockname()[1]
    serf = FakeSerf("n1")
    with agents(serf, tmp_path, "n1", listen_on=("127.0.0.1", port)):
        serf.address = "127.0.0.2"
        wait_for(lambda: Endpoint.of(serf.tags_of["n1"][TAG]).host == "127.0.0.1", 20, "the new tag")
        assert Endpoint.of(serf.tags_of["n1"][TAG]).port == port


def test_only_voters_stay_connected(fast, tmp_path, monkeypatch):
    for direction in ("TO", "FROM"):
        monkeypatch.setattr(f"polity_cli.core.transport.exchange.server._{direction}_NON_VOTER_IDLE_S", 0.5)
    serf = FakeSerf("n1", "n2")
    serf.tags_of["n3"] = {}
    with agents(serf, tmp_path, "n1", "n2", "n3") as (voter, _, non_voter):
        wait_for(lambda: len(voter._links) == len(non_voter._links) == 2, 20, "the agents to find each other")
        at_voter, at_non_voter = (AgentLink(str(tmp_path / node / "socket")) for node in ("n1", "n3"))
        assert answers(at_voter, 2, at_voter.ask(b"all", [])) == {"n1": b"n1:all", "n2": b"n2:all"}
        assert voter._links["n3"]._number == 0, "a message to all voters skips the non-voter"
        for _ in range(2):
            assert answers(at_voter, 1, at_voter.ask(b"you", ["n3"])) == {"n3": b"n3:you"}
            assert all(answers(at_non_voter, 3, at_non_voter.ask(b"all", [])).values())
            temporary = [voter._links["n3"], *non_voter._links.values()]
            wait_for(lambda links=temporary: not any(link._task for link in links), 20, "the links to close")
        assert voter._links["n2"].is_responsive


def test_a_voter_is_not_reported_as_overdue_before_its_handshake_time_has_passed(fast, tmp_path, monkeypatch):
    monkeypatch.setattr("polity_cli.core.transport.exchange.silence.HUNG_S", 0.6)
    with socket.create_server(("127.0.0.1", 0)) as busy:
        serf = FakeSerf("n2")
        serf.tags_of["n2"][TAG] = f"{busy.getsockname()[1]}:token:print"
        serf.tags_of |= {"n1": {}}
        with agents(serf, tmp_path, "n1"):
            link, asked_s = AgentLink(str(tmp_path / "n1" / "socket")), monotonic()
            link.ask(b"hello", ["n2"])
            wait_for(lambda: link.next() == (NOTICE, "n2", None), 20, "word that n2 is overdue")
            assert monotonic() - asked_s > 0.5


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
    done = threading.Event()

    def answer(voter, message, reply_bytes):
        assert message != MANY or done.wait(20)
        return voter.node.encode()

    monkeypatch.setattr(Voter, "answer", answer)
    serf = FakeSerf("n1", "n2")
    with agents(serf, tmp_path, "n1", "n2") as (first, _):
        wait_for(lambda: first._links, 20, "the first agent to find the other")
        link = AgentLink(str(tmp_path / "n1" / "socket"))
        link.ask(MANY, [])
        link.ask(b"hello", [])
        assert answers(link, 2, 2) == {"n1": b"n1", "n2": b"n2"}
        done.set()
        assert answers(link, 2, 1) == {"n1": b"n1", "n2": b"n2"}


def test_a_node_that_sends_many_messages_does_not_delay_the_others(fast, tmp_path, monkeypatch):
    handled, started, resume = [], threading.Event(), threading.Event()

    def answer(voter, message, reply_bytes):
        handled.append(message)
        started.set()
        assert resume.wait(20)
        return message

    monkeypatch.setattr(Voter, "answer", answer)
    with agents(FakeSerf("n1", "n2"), tmp_path, "n1", "n2") as (first, _):
        wait_for(lambda: first._links, 20, "the first agent to find the other")
        busy, other = (AgentLink(str(tmp_path / node / "socket")) for node in ("n1", "n2"))
        for _ in range(200):
            busy.ask(b"one of many", ["n2"])
        assert started.wait(20)
        other.ask(b"hello", ["n2"])
        resume.set()
        assert answers(other, 1) == {"n2": b"hello"}
        assert handled.index(b"hello") < 2 * _MAX_UNANSWERED


def test_a_voter_without_direct_connections_is_reported_at_once(fast, tmp_path):
    serf = FakeSerf("n1", "hook")
    with agents(serf, tmp_path, "n1") as (agent,):
        wait_for(lambda: agent._unlinked, 20, "the agent to see the other voter")
        link = AgentLink(str(tmp_path / "n1" / "socket"))
        link.ask(b"hello", ["hook", "n1"])
        assert answers(link, 2) == {"n1": b"n1:hello", "hook": None}


def test_a_connection_outlives_the_restart_of_the_other_serf_agent(fast, tmp_path, monkeypatch):
    """Serf forgets where the other agent listens, until that agent sets its tag again."""
    with agents(FakeSerf("n1", "n2"), tmp_path, "n1", "n2") as (first, _):
        wait_for(lambda: first._links, 20, "the first agent to find the other")
        link = AgentLink(str(tmp_path / "n1" / "socket"))
        link.ask(b"hello", ["n2"])
        assert answers(link, 1) == {"n2": b"n2:hello"}

        def poll(*unlinked):
            links, view = SimpleQueue(), ClusterView("127.0.0.1", {}, frozenset(unlinked), frozenset())
            first._loop.call(lambda: (first._update_links(view), links.put(set(first._links))))
            return links.get(timeout=5)

        assert poll("n2") == {"n2"}
        assert poll() == {"n2"}, "n2 has left Serf, or the Serf of n1 has not joined yet"
        monkeypatch.setattr("polity_cli.core.transport.exchange.server._UNLISTED_KEPT_S", 0)
        assert poll() == set()


def test_the_link_to_an_agent_that_is_gone_and_unlisted_is_dropped(fast, tmp_path):
    serf = FakeSerf("n1", "n2")
    with agents(serf, tmp_path, "n1") as (first,):
        with agents(serf, tmp_path, "n2"):
            wait_for(lambda: first._links, 20, "the first agent to find the other")
        serf.tags_of = {"n1": serf.tags_of["n1"]}
        link = AgentLink(str(tmp_path / "n1" / "socket"))
        link.ask(b"hello", ["n2"])
        assert answers(link, 1) == {"n2": None}
        wait_for(lambda: not first._links, 20, "the link to be dropped")


def test_an_agent_reports_the_status_of_a_node_in_its_serf(fast, tmp_path):
    serf = FakeSerf("n1", "n2")
    with agents(serf, tmp_path, "n1", "n2") as (first, _):
        wait_for(lambda: first._links, 20, "the first agent to find the other")
        link = AgentLink(str(tmp_path / "n1" / "socket"))
        for node, status in (("n1", b"alive at 127.0.0.1"), ("n3", b"nowhere")):
            number = link.ask(ASK_STATUS + node.encode(), ["n2"])
            assert answers(link, 1, number) == {"n2": status}


def test_the_status_of_a_node_is_newer_than_the_last_poll(tmp_path):
    serf = FakeSerf("n1")
    with agents(serf, tmp_path, "n1"):
        serf.tags_of["n3"] = {}
        link = AgentLink(str(tmp_path / "n1" / "socket"))
        assert answers(link, 1, link.ask(ASK_STATUS + b"n3", ["n1"])) == {"n1": b"alive at 127.0.0.1"}


@pytest.mark.slow
def test_an_announcement_survives_the_exit_of_the_process_that_made_it(fast, tmp_path):
    serf = FakeSerf("n1", "n2", "n3", "n4")
    count, heard = 100, []
    with agents(serf, tmp_path, "n1", "n2", "n3", "n4") as (first, *_, last):
        last._host.on_announcement = heard.append
        wait_for(lambda: len(first._links) == 3, 20, "the first agent to find the others")
        for _ in range(count):
            link = AgentLink(str(tmp_path / "n1" / "socket"))
            link.ask(b"hello", [])
            while link.next() is None:
                pass
            link.ask(NEWS, None)
            link.close()  # while answers are still on their way
        wait_for(lambda: heard == [NEWS] * count, 5, "all announcements")


def test_an_agent_that_restarted_is_found_again(fast, tmp_path):
    serf = FakeSerf("n1", "n2")
    with agents(serf, tmp_path, "n1") as (agent,):
        link = AgentLink(str(tmp_path / "n1" / "socket"))
        for _ in range(2):
            with agents(serf, tmp_path, "n2"):
                peer = ("127.0.0.1", Endpoint.of(serf.tags_of["n2"][TAG]))
                wait_for(
                    lambda peer=peer: "n2" in agent._links and agent._links["n2"].peer == peer,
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


def test_an_agent_polls_again_after_a_bug(fast, tmp_path, monkeypatch, caplog):
    serf = FakeSerf("n1")
    with agents(serf, tmp_path, "n1") as (agent,):
        with monkeypatch.context() as patch:
            patch.setattr(agent._directory, "poll", lambda *_: 1 // 0)
            assert wait_for(lambda: logged_bugs(caplog), 20, "the log line")[0] is ZeroDivisionError
        serf.tags_of["n1"].pop(TAG)
        wait_for(lambda: TAG in serf.tags_of["n1"], 20, "the tag to come back")


@pytest.mark.parametrize(
    "data", [b"GET / HTTP/1.1\r\n\r\n", bytes(16) + client_hello(), b"short"], ids=["http", "tls", "short"]
)
def test_an_unauthenticated_peer_gets_no_data(fast, tmp_path, monkeypatch, data):
    monkeypatch.setattr("polity_cli.core.transport.exchange.connection.HANDSHAKE_TIMEOUT_S", 0.1)
    serf = FakeSerf("n1")
    with agents(serf, tmp_path, "n1"):
        port = Endpoint.of(serf.tags_of["n1"][TAG]).port
        with socket.create_connection(("127.0.0.1", port), timeout=20) as peer:
            peer.sendall(data)
            with suppress(ConnectionError):
                assert peer.recv(100) == b""


@pytest.mark.parametrize("token", [b"guess", b"", b"x" * 1000], ids=["wrong", "empty", "too long"])
def test_the_hash_of_the_token_is_not_enough(fast, tmp_path, token):
    serf = FakeSerf("n1")
    with agents(serf, tmp_path, "n1"):
        endpoint = Endpoint.of(serf.tags_of["n1"][TAG])
        with socket.create_connection(("127.0.0.1", endpoint.port), timeout=20) as raw:
            raw.sendall(preamble(endpoint.token))
            with client_context().wrap_socket(raw) as peer:
                peer.sendall(frame(0, token) + frame(1, b"hello"))
                with suppress(ConnectionError):
                    assert peer.recv(100) == b""


@pytest.mark.slow
def test_an_agent_without_room_for_its_socket_still_answers_other_agents(fast, tmp_path, monkeypatch):
    serf = FakeSerf("n1")
    with ExitStack() as stack:
        with monkeypatch.context() as patch:
            full = Mock(side_effect=OSError(errno.ENOSPC, "full"))
            patch.setattr("polity_cli.core.transport.exchange.listener.listen_locally", full)
            stack.enter_context(agents(serf, tmp_path, "n1"))
            peer = Peer("127.0.0.1", Endpoint.of(serf.tags_of["n1"][TAG]))
            assert visit({"n1": peer}, b"hello", 20) == {"n1": b"n1:hello"}
        wait_for(lambda: is_served(str(tmp_path / "n1" / "socket")), 20, "the socket")


def test_without_openssl_the_agent_says_what_to_install(tmp_path, monkeypatch, caplog):
    monkeypatch.setenv("PATH", "")
    exchange = Exchange(
        Host(FakeSerf("n1"), "n1"),
        node="n1",
        namespace="polity",
        path=str(tmp_path / "socket"),
        listen_on=("127.0.0.1", 7374),
    )
    exchange.run()
    assert "messages are sent through Serf" in caplog.text
    assert "install the package openssl" in caplog.text
    exchange.stop()  # the agent calls this in any case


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


def test_an_overdue_agent_is_not_awaited_but_its_answer_is_still_accepted(fast, tmp_path, monkeypatch):
    monkeypatch.setattr("polity_cli.core.transport.exchange.link._LOST_AFTER_S", 0.05)
    monkeypatch.setattr("polity_cli.core.transport.exchange.silence.HUNG_S", 0.05)
    resume, shipped = threading.Event(), Voter.answer
    monkeypatch.setattr(Voter, "answer", lambda *args: resume.wait(20) and shipped(*args))
    with agents(FakeSerf("n1", "n2"), tmp_path, "n1", "n2") as (first, _):
        wait_for(lambda: first._links, 20, "the first agent to find the other")
        # The reply to a greeting would show that the link works, and restart its timer.
        greeting = first._greeter._state_of(first._links["n2"])
        wait_for(lambda: not greeting.is_due, 20, "the greeting to be answered")
        link = AgentLink(str(tmp_path / "n1" / "socket"))
        link.ask(b"one", ["n2"])
        wait_for(lambda: first._links["n2"].seems_lost, 20, "the answer to be overdue")
        second = link.ask(b"two", ["n2"])
        heard = partial(next_answer, link)
        assert wait_for(heard, 5, "word that n2 is not to be waited for") == (second, "n2", None)
        resume.set()
        assert [wait_for(heard, 20, "an answer")[2] for _ in range(2)] == [b"n2:one", b"n2:two"]
        assert not first._links["n2"].seems_lost


def test_a_second_agent_of_a_node_takes_over_when_the_first_stops(fast, tmp_path, monkeypatch):
    serf = FakeSerf("n1")
    path = str(tmp_path / "n1" / "socket")
    with ExitStack() as second:
        with agents(serf, tmp_path, "n1"):
            first_tag = serf.tags_of["n1"][TAG]
            probes = []
            monkeypatch.setattr(
                "polity_cli.core.transport.exchange.server.is_served",
                lambda path: probes.append(path) or is_served(path),
            )
            second.enter_context(agents(serf, tmp_path, "n1", has_tag=False))
            wait_for(lambda: len(probes) > 1, 20, "the second agent to see the first")
            assert serf.tags_of["n1"][TAG] == first_tag
        wait_for(lambda: serf.tags_of["n1"][TAG] != first_tag, 20, "the second agent to set its tag")
        link = AgentLink(path)
        link.ask(b"hello", [])
        assert answers(link, 1) == {"n1": b"n1:hello"}


def test_the_local_voter_is_asked_last_while_the_others_do_not_answer(fast, tmp_path, closed_port):
    serf = FakeSerf("n1", "n2", "n3")
    with agents(serf, tmp_path, "n1") as (first,):
        for node in ("n2", "n3"):
            serf.tags_of[node][TAG] = str(Endpoint(closed_port, "token", "print"))
        wait_for(lambda: len(first._links) == 2, 20, "the agent to find the others")
        link = AgentLink(str(tmp_path / "n1" / "socket"))
        number = link.ask(b"vote for me", [])
        assert answers(link, 2) == {"n2": None, "n3": None}
        wait_for(lambda: link.next() == (NOTICE, "", pack([number])), 20, "word that no answer follows")
        with agents(serf, tmp_path, "n2"):
            peer = ("127.0.0.1", Endpoint.of(serf.tags_of["n2"][TAG]))
            wait_for(
                lambda: "n2" in first._links and first._links["n2"].peer == peer,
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
