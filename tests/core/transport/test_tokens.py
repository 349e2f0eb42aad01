"""After a Serf key is removed, only agents that can still read its tags keep their connections."""

import asyncio
from contextlib import closing
from functools import partial
from time import sleep

import pytest

from polity_cli.core.transport.access import AgentAddress
from polity_cli.core.transport.agent_link import AgentLink, is_served
from polity_cli.core.transport.endpoint import Endpoint
from polity_cli.core.transport.exchange import server as exchange
from polity_cli.core.transport.exchange.connection import connect_to_peer
from polity_cli.core.transport.exchange.tls import client_context
from polity_cli.devcluster import wait_for
from tests.core.transport.agents import TAG, FakeSerf, agents, answers


@pytest.fixture(autouse=True)
def short_grace(monkeypatch, fast):
    monkeypatch.setattr(exchange, "_OLD_TOKEN_S", 1.0)


def ask_n2(link):
    return answers(link, 1, link.ask(b"hello", ["n2"]))["n2"]


def test_an_old_token_loses_its_connection_and_a_healthy_peer_keeps_its_own(tmp_path):
    serf = FakeSerf("n1", "n2")

    async def use_old_token(agent, old):
        with closing(await connect_to_peer("127.0.0.1", old, client_context())) as connection:
            connection.send(1, b"hello")
            assert await connection.receive() == (1, b"n2:hello")
            agent.replace_token()
            with pytest.raises((EOFError, ConnectionError)):
                await asyncio.wait_for(connection.receive(), 10)
        with pytest.raises(ConnectionError):
            await connect_to_peer("127.0.0.1", old, client_context())

    with (
        agents(serf, tmp_path, "n1", "n2") as (first, second),
        closing(AgentLink(str(tmp_path / "n1" / "socket"))) as link,
    ):
        wait_for(lambda: ask_n2(link), 20, "the link")
        healthy = first._links["n2"]._connection
        asyncio.run(use_old_token(second, Endpoint.of(serf.tags_of["n2"][TAG])))
        assert ask_n2(link) == b"n2:hello"
        assert first._links["n2"]._connection is healthy
        token = Endpoint.of(serf.tags_of["n2"][TAG]).token
        assert is_served(AgentAddress(str(tmp_path / "none"), "rpc", lambda: token))


def test_a_node_that_is_shut_out_is_no_longer_asked(tmp_path):
    serf = FakeSerf("n1", "n2")
    with (
        agents(serf, tmp_path, "n1", "n2") as (first, _),
        closing(AgentLink(str(tmp_path / "n1" / "socket"))) as link,
    ):
        wait_for(lambda: ask_n2(link), 20, "the link")
        serf.tags_of = {"n1": serf.tags_of["n1"]}
        first.replace_token()
        wait_for(lambda: ask_n2(link) is None, 10, "the link to close")


@pytest.mark.slow
def test_an_unconfirmed_key_change_keeps_the_links(tmp_path):
    """A non-voter assumes one whenever its Serf restarts, and Serf then lists no other node for a while."""
    serf = FakeSerf("n1", "n2")
    with (
        agents(serf, tmp_path, "n1", "n2") as (first, _),
        closing(AgentLink(str(tmp_path / "n1" / "socket"))) as link,
    ):
        wait_for(lambda: ask_n2(link), 20, "the link")
        old = AgentAddress(
            str(tmp_path / "none"), "rpc", partial(str, Endpoint.of(serf.tags_of["n1"][TAG]).token)
        )
        serf.tags_of = {"n1": serf.tags_of["n1"]}
        first.replace_token(is_certain=False)
        wait_for(lambda: not is_served(old), 10, "the old token to end")
        sleep(0.5)  # several polls
        assert ask_n2(link)
