"""A process that cannot use the socket in the agent's state directory."""

import os
import socket
import threading
from contextlib import ExitStack, closing, contextmanager

import pytest

from polity_cli.core.transport import access, agent_link, direct, news
from polity_cli.core.transport.access import AGENT, MESSAGES, AgentAddress, proof, shared_name, token_of
from polity_cli.core.transport.agent_link import AgentLink
from polity_cli.core.transport.exchange import link
from polity_cli.core.transport.lending import RunFiles
from polity_cli.core.transport.news import SUBSCRIBE, News, Subscription
from polity_cli.core.wire.fields import pack
from polity_cli.core.wire.frames import frame
from polity_cli.devcluster import wait_for
from polity_cli.errors import BadConfiguration, SerfUnreachable
from polity_cli.roles.run.lender import RunFileService
from polity_cli.roles.run.run_locks import lock_run, orphans
from polity_cli.system.clock import Deadline
from polity_cli.system.stop import Stop
from tests.core.transport.agents import FakeSerf, agents, answers
from tests.core.transport.fakes import READ, Serf


@pytest.fixture
def serf(monkeypatch):
    monkeypatch.setattr(access, "_READ_TAG_EVERY_S", 0)
    return FakeSerf("n1")


@pytest.fixture
def token(serf):
    return lambda: token_of(serf.connect("n1").members(), "polity", "n1")


@pytest.fixture
def address(tmp_path, token):
    return AgentAddress(str(tmp_path / "none" / "socket"), "rpc", token)


def is_answered(address):
    with closing(AgentLink(address)) as connection:
        return answers(connection, 1, connection.ask(b"hello", [])) == {"n1": b"n1:hello"}


def test_the_token_is_enough_to_ask_and_to_subscribe(serf, address, tmp_path):
    with agents(serf, tmp_path, "n1"):
        assert is_answered(address)
        follower, subscription = News(address, "n1"), Subscription()
        follower.subscribe(subscription, "job")
        assert follower.wait(subscription, 20, Stop()).keys() == {"job"}
        follower.cancel(subscription)


@contextmanager
def stalled(exchange):
    has_stalled, may_resume = threading.Event(), threading.Event()
    exchange._loop.call(lambda: (has_stalled.set(), may_resume.wait(20)))
    assert has_stalled.wait(20)
    try:
        yield
    finally:
        may_resume.set()


@pytest.mark.parametrize("is_shared", [True, False], ids=["another user", "the agent's user"])
@pytest.mark.parametrize("leaves", ["before the agent accepts", "with an unread reply", "with replies due"])
def test_the_agent_handles_all_messages_of_a_process_that_has_exited(
    serf, tmp_path, monkeypatch, address, is_shared, leaves
):
    request = frame(1, pack([["n1"], SUBSCRIBE + b"key"]))
    sent, handled = [b"%d" % number for number in range(200)], []
    with agents(serf, tmp_path, "n1") as (exchange,), ExitStack() as stall:
        monkeypatch.setattr(exchange, "_announce", handled.append)
        if leaves == "before the agent accepts":
            stall.enter_context(stalled(exchange))
        sock, _ = (address if is_shared else AgentAddress(str(tmp_path / "n1" / "socket"))).connect()
        with sock:
            sock.settimeout(20)
            if leaves == "with an unread reply":
                sock.sendall(request)
                sock.recv(1)
            if leaves != "before the agent accepts":
                stall.enter_context(stalled(exchange))
            if leaves == "with replies due":
                sock.sendall(request)
            sock.sendall(b"".join(frame(2, pack([None, message])) for message in sent))
        stall.close()
        wait_for(lambda: handled == sent, 20, "the agent to handle all messages")


def test_a_process_in_a_container_announces_without_waiting_for_a_busy_agent(
    serf, address, tmp_path, monkeypatch
):
    monkeypatch.setattr(access, "credentials_of", lambda _: access._OUTSIDE_CONTAINER)
    handled = []
    with agents(serf, tmp_path, "n1") as (exchange,):
        monkeypatch.setattr(exchange, "_announce", handled.append)
        connection = AgentLink(address)
        answers(connection, 1, connection.ask(b"hello", []))
        with stalled(exchange), closing(connection):
            connection.ask(b"won", None)
        wait_for(lambda: handled == [b"won"], 20, "the announcement")


def test_a_known_agent_is_reached_while_serf_is_down(serf, address, tmp_path):
    def fail():
        raise SerfUnreachable("down")

    with agents(serf, tmp_path, "n1"):
        assert is_answered(address)
        assert is_answered(AgentAddress(address.path, "rpc", fail))
        assert not agent_link.is_served(AgentAddress(address.path, "another cluster", fail))


def test_a_client_with_a_wrong_proof_of_the_token_gets_no_data(serf, token, tmp_path):
    with agents(serf, tmp_path, "n1"), socket.socket(socket.AF_UNIX) as sock:
        sock.connect(shared_name(token()))
        sock.sendall(proof("a guess", MESSAGES))
        assert sock.recv(1) == b""


@pytest.mark.parametrize("is_silent", [False, True])
def test_an_impostor_learns_nothing_and_locks_nobody_out(
    serf, token, address, tmp_path, monkeypatch, is_silent
):
    with agents(serf, tmp_path, "n1"):
        assert is_answered(address)
    stale = token()
    monkeypatch.setattr(access, "credentials_of", lambda _: (1, 33))
    monkeypatch.setattr(agent_link, "_PROOF_TIMEOUT_S", 0.2)
    with socket.create_server(shared_name(stale), family=socket.AF_UNIX) as impostor:
        victim = AgentLink(address)
        victim.ask(b"a secret", [])
        with impostor.accept()[0], impostor.accept()[0] as sock:  # the remembered token, then the tag's
            heard = sock.recv(1000)
            assert heard == proof(stale, MESSAGES) != proof(stale, AGENT)
            if not is_silent:
                sock.sendall(heard)
            wait_for(lambda: victim.next() is None and not victim.is_open, 10, "the process to give up")
            assert sock.recv(1000) == b""
        with agents(serf, tmp_path, "n1"):
            assert is_answered(address)


@pytest.mark.parametrize(("nodes", "queries"), [(10, 1), (11, 0)])
def test_the_handshake_lasts_as_long_as_a_command_waits_for_its_agent(
    serf, address, tmp_path, monkeypatch, nodes, queries
):
    by_serf = Serf(*map(str, range(nodes)))
    with agents(serf, tmp_path, "n1") as (exchange,), stalled(exchange), closing(AgentLink(address)) as slow:
        network = direct.DirectNetwork(slow, by_serf, wait_limit_s=60)
        network.allow_slow_agent(Deadline(60).at_s)
        network.ask(READ, again=False)
        monkeypatch.setattr(agent_link, "_PROOF_TIMEOUT_S", 0)
        network.listen(0.01)
        assert len(by_serf.asked) == queries


def test_a_lock_obtained_from_the_agent_outlives_the_agent(serf, address, tmp_path):
    place = str(tmp_path / "n1"), "polity", "n1"
    with agents(serf, tmp_path, "n1", lender=RunFileService(*place)):
        lock = lock_run("/dev/null/none", *place[1:], "job", agent=place[0], agent_files=RunFiles(address))
    assert not os.get_inheritable(lock.fd)
    lock.write("job", 7)
    assert list(orphans(*place)) == []
    lock.close()
    assert [found[:2] for found in orphans(*place)] == [("job", 7)]


def test_a_run_without_a_state_directory_survives_a_restart_but_needs_an_agent(serf, address, tmp_path):
    def lock():
        return lock_run(
            "/dev/null/none", "polity", "n1", "job", agent=str(tmp_path), agent_files=RunFiles(address)
        )

    with pytest.raises(BadConfiguration):
        lock()
    with agents(serf, tmp_path, "n1"):
        pass
    with closing(lock()):
        assert lock() is None


def test_subscriptions_are_capped(serf, address, tmp_path, monkeypatch):
    monkeypatch.setattr(news, "_MAX_SUBSCRIPTIONS_PER_CONNECTION", 1)
    with agents(serf, tmp_path, "n1"), closing(AgentLink(address)) as connection:
        replies = [answers(connection, 1, connection.ask(SUBSCRIBE + b"key", ["n1"])) for _ in range(2)]
    assert replies == [{"n1": b"!"}, {"n1": b""}]


def test_unanswered_requests_of_a_link_are_capped(tmp_path, monkeypatch):
    monkeypatch.setattr(link, "_MAX_PENDING", 1)
    monkeypatch.setattr(link, "_LOST_AFTER_S", 60)
    with (
        agents(FakeSerf("n1", "n2"), tmp_path, "n1", "n2") as (_, second),
        closing(AgentLink(str(tmp_path / "n1" / "socket"))) as connection,
    ):
        wait_for(lambda: answers(connection, 1, connection.ask(b"hello", ["n2"]))["n2"], 20, "the link")
        monkeypatch.setattr(second._voter, "ask", lambda *_: None)
        connection.ask(b"one", ["n2"])
        assert answers(connection, 1, connection.ask(b"two", ["n2"])) == {"n2": None}
