"""An agent has room for the links of 1,000 nodes, and stays responsive while it connects to them."""

import asyncio
import resource
import tracemalloc
from asyncio.sslproto import SSLProtocol
from contextlib import ExitStack, closing

import pytest

from polity_cli.core.transport.agent_link import AgentLink
from polity_cli.core.transport.endpoint import Endpoint
from polity_cli.core.transport.exchange import link, peer_port
from polity_cli.core.transport.questions import question
from polity_cli.devcluster import wait_for
from tests.core.transport.agents import TAG, FakeSerf, agents
from tests.core.transport.exchange.peers import count_open, is_answered, peer_with_token


def limit_open_files(monkeypatch, soft, hard):
    current = [(soft, hard)]
    monkeypatch.setattr(resource, "getrlimit", lambda _: current[-1])
    monkeypatch.setattr(resource, "setrlimit", lambda _, new: current.append(new))


@pytest.fixture
def connect(tmp_path):
    """Starts an agent at the first call. Each call returns so many new connections that it has answered."""
    serf = FakeSerf("n1")

    def one():
        if TAG not in serf.tags_of["n1"]:
            stack.enter_context(agents(serf, tmp_path, "n1"))
        peer = peer_with_token(stack, Endpoint.of(serf.tags_of["n1"][TAG]))
        assert is_answered(peer)
        return peer

    with ExitStack() as stack:
        yield lambda count: [one() for _ in range(count)]


@pytest.mark.parametrize(("hard", "room"), [(524288, 2048), (8192, 2048), (4096, 1024), (1024, 120)])
def test_the_hard_limit_on_open_files_decides_how_many_peers_fit(monkeypatch, hard, room):
    limit_open_files(monkeypatch, 1024, hard)
    assert peer_port.PeerPort(("", 0), None, None, "token")._peers._max_clients == room


@pytest.mark.slow
def test_hundreds_of_peers_stay_connected(connect):
    assert count_open(connect(400)) == 400


def test_an_eviction_for_lack_of_descriptors_says_how_to_get_more(monkeypatch, connect, caplog):
    limit_open_files(monkeypatch, 96, 96)
    connect(5)
    assert "with a hard limit of 8192 open files" in caplog.text


def test_a_connection_has_no_large_buffer(monkeypatch, connect):
    monkeypatch.setattr(SSLProtocol, "max_size", 256 << 10)  # an earlier test's agent has lowered it
    connect(1)
    tracemalloc.start()
    try:
        connect(20)
        used_bytes, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert used_bytes / 20 < 100 << 10


def test_a_question_to_all_non_voters_lets_other_work_run_between_connections(monkeypatch, tmp_path):
    spares, events = [f"spare{number}" for number in range(20)], []
    serf = FakeSerf("n1", "n2")
    serf.tags_of["n2"][TAG] = "1:voter:fingerprint"
    serf.tags_of |= {node: {TAG: "1:spare:fingerprint"} for node in spares}

    async def connect_to_peer(host, endpoint, *_):
        events.append(endpoint.token)
        asyncio.get_running_loop().call_soon(events.append, "other work")
        await asyncio.Event().wait()

    monkeypatch.setattr(link, "connect_to_peer", connect_to_peer)
    with agents(serf, tmp_path, "n1"), closing(AgentLink(str(tmp_path / "n1" / "socket"))) as process:
        process.ask(question("any", {}), [*spares, "n2"])
        wait_for(lambda: events.count("spare") == len(spares), 20, "all attempts to connect")
    assert "spare spare" not in " ".join(events)
    assert "voter" not in events[events.index("spare") :]
