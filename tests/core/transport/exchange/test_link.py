"""The link to another agent: what it buffers while the peer does not read, and when it closes."""

import asyncio
import socket
from contextlib import asynccontextmanager, closing, suppress
from functools import wraps

import pytest

from polity_cli.core.transport.endpoint import Endpoint, Peer
from polity_cli.core.transport.exchange.connection import (
    IDLE_S,
    PEER_ERRORS,
    authenticate_peer,
    check_preamble,
)
from polity_cli.core.transport.exchange.limits import PortLimit
from polity_cli.core.transport.exchange.link import Link
from polity_cli.core.transport.exchange.tls import client_context, server_context

TOKEN = "token"
MEGABYTE = bytes(1 << 20)


def in_event_loop(test):
    return wraps(test)(lambda **fixtures: asyncio.run(asyncio.wait_for(test(**fixtures), 20)))


class EchoAgent:
    def __init__(self):
        self.context, self.fingerprint = server_context()
        self.reads = True
        self.accepted = self.authenticated = 0

    async def authenticate(self, sock, admitted):
        await check_preamble(sock, [TOKEN])
        return await authenticate_peer(sock, TOKEN, self.context, admitted)

    async def serve(self, listener):
        while True:
            sock, _ = await asyncio.get_running_loop().sock_accept(listener)
            self.accepted += 1
            with (
                suppress(*PEER_ERRORS),
                PortLimit("links", 1).admit("host") as admitted,
                closing(await self.authenticate(sock, admitted)) as client,
            ):
                self.authenticated += 1
                while self.reads:
                    client.send(*await client.receive())
                await asyncio.sleep(60)


@pytest.fixture
def agent():
    return EchoAgent()


@asynccontextmanager
async def link_to(agent):
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.setblocking(False)
        peer = Peer("127.0.0.1", Endpoint(listener.getsockname()[1], TOKEN, agent.fingerprint))
        async with asyncio.TaskGroup() as tasks:
            server = tasks.create_task(agent.serve(listener))
            with closing(Link(peer, client_context(), tasks)) as link:
                yield link
            server.cancel()


def ask(link, message):
    answer = asyncio.get_running_loop().create_future()
    link.ask(message, answer.set_result)
    return answer


@pytest.mark.parametrize("is_connected", [False, True])
@in_event_loop
async def test_messages_for_an_agent_that_does_not_read_are_dropped(agent, is_connected):
    agent.reads = False
    async with link_to(agent) as link:
        ask(link, b"hello")
        while is_connected and not agent.authenticated:
            await asyncio.sleep(0.01)
        answers = [ask(link, MEGABYTE) for _ in range(50)]
        assert sum(answer.done() and answer.result() is None for answer in answers) >= 40


@in_event_loop
async def test_an_idle_connection_is_closed_and_opened_again(agent):
    async with link_to(agent) as link:
        for _ in range(2):
            assert await ask(link, b"hello") == b"hello"
            link.close_if_idle(IDLE_S)
        assert agent.accepted == 1
        link._last_used_s -= 2 * IDLE_S
        link.close_if_idle(IDLE_S)
        assert await ask(link, b"hello") == b"hello"
        assert agent.accepted == agent.authenticated == 2


@in_event_loop
async def test_an_agent_with_another_certificate_gets_no_token_and_no_second_attempt(agent):
    agent.fingerprint = "A" * 22
    async with link_to(agent) as link:
        for _ in range(2):
            assert await ask(link, b"secret") is None
        await asyncio.sleep(0.1)  # for the agent to read whatever was sent
        assert (agent.accepted, agent.authenticated) == (1, 0)


@in_event_loop
async def test_a_link_that_failed_to_open_is_tried_again_soon(agent):
    async with link_to(agent) as link:
        peer = link.peer
        link.peer = peer._replace(endpoint=peer.endpoint._replace(token="wrong"))
        assert await ask(link, b"hello") is None
        assert link.why_overdue()
        link.peer = peer
        await asyncio.sleep(0.6)
        assert await ask(link, b"hello") == b"hello"
        assert link.is_responsive


@in_event_loop
async def test_closing_a_link_fails_its_unanswered_requests(agent):
    async with link_to(agent) as link:
        answer = ask(link, b"hello")
        link.close()
        assert await answer is None


@in_event_loop
async def test_an_idle_connection_is_probed_or_closed_before_a_firewall_forgets_it(agent):
    async with link_to(agent) as link:
        await ask(link, b"hello")
        sock = link._connection._writer.get_extra_info("socket")
        assert sock.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE)
        timers = socket.TCP_KEEPIDLE, socket.TCP_KEEPINTVL
        assert sum(sock.getsockopt(socket.IPPROTO_TCP, timer) for timer in timers) < 90
