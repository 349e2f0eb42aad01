"""The limits of the direct port and of the local socket keep an agent's ordinary clients served."""

import asyncio
import os
import resource
import socket
import subprocess
import sys
import threading
from contextlib import ExitStack, closing, suppress

import pytest

from polity_cli.core.transport.agent_link import AgentLink
from polity_cli.core.transport.endpoint import Endpoint, socket_address
from polity_cli.core.transport.exchange import limits
from polity_cli.core.transport.exchange.answering import VoterThread
from polity_cli.core.transport.exchange.limits import PortLimit, claim_descriptors
from polity_cli.core.wire.fields import pack
from polity_cli.core.wire.frames import frame
from polity_cli.devcluster import wait_for
from tests.core.transport.agents import TAG, FakeSerf, Voter, agents, answers
from tests.core.transport.exchange.peers import count_open, is_answered, peer_with_token, silent_peer
from tests.real.cluster.commands import OK, ask

MEGABYTE = bytes(1 << 20)
OTHER_HOST = "127.0.0.2"


@pytest.fixture
def sockets():
    with ExitStack() as stack:
        yield stack


def process(sockets, path):
    sock = sockets.enter_context(socket.socket(socket.AF_UNIX))
    with socket_address(str(path)) as address:
        sock.connect(address)
    return sock


@pytest.fixture
def small(monkeypatch):
    monkeypatch.setattr("polity_cli.core.transport.exchange.peer_port._MAX_UNAUTHENTICATED", 8)
    monkeypatch.setattr("polity_cli.core.transport.exchange.peer_port._MAX_PEERS", 8)
    monkeypatch.setattr("polity_cli.core.transport.exchange.connection.HANDSHAKE_TIMEOUT_S", 60)
    monkeypatch.setattr(limits, "MAX_BUFFERED_BYTES", 3 << 20)
    monkeypatch.setattr(limits, "_CHECK_EVERY_BYTES", 1)


@pytest.fixture
def endpoint(small, fast, tmp_path, caplog):
    serf = FakeSerf("n1")
    with agents(serf, tmp_path, "n1"):
        yield Endpoint.of(serf.tags_of["n1"][TAG])
    assert [record for record in caplog.get_records("call") if record.exc_info] == []


def test_silent_peers_neither_keep_an_agent_out_nor_displace_it(endpoint, sockets):
    earlier = peer_with_token(sockets, endpoint)
    silent = [silent_peer(sockets, endpoint) for _ in range(200)]
    assert is_answered(peer_with_token(sockets, endpoint))
    assert is_answered(earlier)
    wait_for(lambda: count_open(silent) <= 8, 20, "the excess to be closed")


def test_a_host_with_many_connections_loses_its_own_unused_ones(endpoint, sockets, caplog):
    unused, used = peer_with_token(sockets, endpoint), peer_with_token(sockets, endpoint, OTHER_HOST)
    assert is_answered(used)
    many = [peer_with_token(sockets, endpoint, OTHER_HOST) for _ in range(20)]
    wait_for(lambda: count_open(many) == 6, 20, "the excess to be closed")
    assert all(map(is_answered, [unused, used, peer_with_token(sockets, endpoint)]))
    assert f"the limit of 8 is reached; the heaviest client is {OTHER_HOST}" in caplog.text


@pytest.mark.parametrize("is_local", [False, True], ids=["direct port", "local socket"])
def test_partial_frames_use_limited_memory(endpoint, sockets, tmp_path, is_local):
    ordinary = peer_with_token(sockets, endpoint)
    halves = [
        process(sockets, tmp_path / "n1" / "socket") if is_local else peer_with_token(sockets, endpoint)
        for _ in range(6)
    ]
    for half in halves:
        with suppress(OSError):
            half.sendall(frame(1, 2 * MEGABYTE)[: 1 << 20])
    wait_for(lambda: count_open(halves) <= 3, 20, "the excess to be closed")
    assert is_answered(ordinary)


@pytest.mark.parametrize("is_local", [False, True], ids=["direct port", "local socket"])
def test_unread_answers_take_limited_memory(endpoint, sockets, tmp_path, monkeypatch, caplog, is_local):
    monkeypatch.setattr(Voter, "answer", lambda _, message, __: b"n1:hello" if message else MEGABYTE)
    ordinary = peer_with_token(sockets, endpoint)
    if is_local:
        process(sockets, tmp_path / "n1" / "socket").sendall(30 * frame(1, pack([["n1"], b""])))
    else:
        peer_with_token(sockets, endpoint).sendall(30 * frame(1, b""))
    wait_for(lambda: "their buffers exceed 3 MB" in caplog.text, 20, "the connection to be closed")
    assert is_answered(ordinary)


def test_one_host_cannot_fill_the_queue_of_the_voter(endpoint, sockets, monkeypatch):
    monkeypatch.setattr("polity_cli.core.transport.exchange.peer_port._MAX_UNANSWERED_PER_HOST", 10)
    queued, handled, resume, ask_voter = [], [], threading.Event(), VoterThread.ask
    monkeypatch.setattr(VoterThread, "ask", lambda *args: ask_voter(*args) or queued.append(args[1]))
    monkeypatch.setattr(Voter, "answer", lambda _, message, __: resume.wait(20) and handled.append(message))
    for _ in range(4):
        peer_with_token(sockets, endpoint, OTHER_HOST).sendall(50 * frame(1, b"one of many"))
    wait_for(lambda: len(queued) >= 10, 20, "the host to use up its share")
    peer_with_token(sockets, endpoint).sendall(frame(1, b"hello"))
    wait_for(lambda: b"hello" in queued, 20, "the agent to read the other host's message")
    resume.set()
    wait_for(lambda: len(handled) == 201, 20, "all answers")
    assert handled.index(b"hello") == 10


def test_a_full_local_socket_closes_connections_of_the_process_with_the_most(
    fast, tmp_path, sockets, monkeypatch
):
    monkeypatch.setattr("polity_cli.core.transport.exchange.local_port._MAX_CONNECTIONS", 8)
    path = tmp_path / "n1" / "socket"
    connect = (
        "import socket; socks = [socket.socket(socket.AF_UNIX) for _ in range(50)]\n"
        "for sock in socks: sock.connect('socket')\n"
        "assert socks[0].recv(1) == b''"
    )
    with agents(FakeSerf("n1"), tmp_path, "n1"), closing(AgentLink(str(path))) as link:
        subprocess.run([sys.executable, "-c", connect], cwd=path.parent, check=True, timeout=20)
        assert answers(link, 1, link.ask(b"hello", [])) == {"n1": b"n1:hello"}


def test_two_hundred_runs_and_a_library_fit_into_1024_descriptors(fast, tmp_path, sockets, monkeypatch):
    monkeypatch.setattr(resource, "getrlimit", lambda _: (1024, 1024))
    with agents(FakeSerf("n1"), tmp_path, "n1"):
        socks = [process(sockets, tmp_path / "n1" / "socket") for _ in range(2 * 200 + 64)]
        with closing(AgentLink(str(tmp_path / "n1" / "socket"))) as link:
            assert answers(link, 1, link.ask(b"hello", []))
        assert count_open(socks) == len(socks)


def test_a_user_with_many_processes_displaces_no_other_user():
    async def main():
        limit = PortLimit("connections", 6)

        async def serve(*origin):
            with limit.admit(*origin):
                await asyncio.sleep(60)

        origins = 2 * [("alice", "1")] + [("bob", str(pid)) for pid in range(2, 12)]
        tasks = [asyncio.create_task(serve(*origin)) for origin in origins]
        await asyncio.wait(tasks[2:8], timeout=2)
        return [not task.done() for task in tasks]

    assert asyncio.run(main()) == 2 * [True] + 6 * [False] + 4 * [True]


def test_many_connections_get_no_larger_share_of_the_event_loop():
    async def main():
        limit, handled = PortLimit("connections", 1000), []

        async def serve(user):
            with limit.admit(user) as client:
                await client.throttle()
                handled.append(user)

        await asyncio.gather(*map(serve, [*500 * ["bob"], "alice"]))
        return handled.index("alice")

    assert asyncio.run(main()) == limits._MESSAGES_PER_ITERATION


def test_the_messages_of_a_guest_are_throttled(monkeypatch):
    monkeypatch.setattr(limits, "_GUEST_MESSAGES_PER_S", 1)

    async def main():
        limit, handled = PortLimit("connections", 10), []

        async def serve(user):
            with limit.admit(user, is_guest=user == "guest") as client:
                for _ in range(500):
                    await client.throttle()
                    handled.append(user)

        await asyncio.wait(
            [asyncio.create_task(serve(user)) for user in ("guest", "root")], return_when="FIRST_COMPLETED"
        )
        return handled.count("guest"), handled.count("root")

    assert asyncio.run(main()) == (limits._MESSAGES_PER_ITERATION, 500)


@pytest.mark.parametrize(
    ("before", "soft", "room"),
    [((1024, 524288), 8192, 2048), ((20000, 20000), 20000, 2048), ((100, 264), 264, 100), ((40, 40), 40, 4)],
)
def test_the_open_file_limit_is_raised_and_only_a_share_of_it_is_claimed(monkeypatch, before, soft, room):
    current = [before]
    monkeypatch.setattr(resource, "getrlimit", lambda _: current[-1])
    monkeypatch.setattr(resource, "setrlimit", lambda _, new: current.append(new))
    assert claim_descriptors(2048, 1 / 2) == room
    assert current[-1] == (soft, before[1])


@pytest.mark.slow
def test_an_agent_with_few_descriptors_still_opens_its_ledger_and_links(cluster, sockets):
    n1, n2 = cluster(2, voters="agent").nodes
    assert ask(n1, "found", "--expect", "2", "--min-votes", "2").code == OK
    n1.kill_voter()
    limited = ["sh", "-c", 'ulimit -n 96 && exec "$0" -m polity_cli agent', sys.executable]
    agent = sockets.enter_context(
        subprocess.Popen(limited, env=n1.env, stdin=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True)
    )
    sockets.callback(agent.kill)
    assert any("listening for other agents" in line for line in agent.stderr)
    host, path = n1.bind_addr.partition(":")[0], n1.state_dir / "polity@n1.socket"
    for _ in range(150):
        silent_peer(sockets, Endpoint(7374, "", "", host))
        process(sockets, path)
    with closing(AgentLink(str(path))) as link:
        wait_for(lambda: answers(link, 1, link.ask(b"status of n1", ["n2"]))["n2"], 20, "a link")
    assert ask(n1, "elect", "web").code == ask(n2, "recall", "web").code == OK
    assert len(os.listdir(f"/proc/{agent.pid}/fd")) < 80
