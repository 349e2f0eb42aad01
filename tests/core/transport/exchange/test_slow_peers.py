"""Heartbeats and requests to an agent that is slow, hung or unreachable."""

import asyncio
import socket
from contextlib import closing

import pytest

from polity_cli.core.consensus import messages as m
from polity_cli.core.transport import questions
from polity_cli.core.transport.access import AgentAddress
from polity_cli.core.transport.agent_link import NOTICE, AgentLink
from polity_cli.core.transport.exchange import connection, link, silence
from polity_cli.core.transport.exchange.dispatcher import TopicDispatcher
from polity_cli.core.transport.exchange.path import Path
from polity_cli.core.transport.questions import WITHIN_S, Topic, question
from polity_cli.core.wire import codec
from polity_cli.devcluster import wait_for
from polity_cli.system.clock import Deadline
from tests.core.transport.agents import TAG, FakeSerf, agents, answers
from tests.core.transport.exchange.messages import READ

HEARTBEAT = codec.encode(m.Beat(b"attempt1", b"polity-1", 1, ()))


@pytest.fixture
def process(fast, tmp_path, monkeypatch):
    """A link to the agent of n1. The kernel of n2 takes connections, and its agent gets no processor."""
    monkeypatch.setattr(silence, "HUNG_S", 600)
    monkeypatch.setattr(connection, "HANDSHAKE_TIMEOUT_S", 600)
    with socket.create_server(("127.0.0.1", 0)) as busy:
        serf = FakeSerf("n1", "n2")
        serf.tags_of["n2"][TAG] = f"{busy.getsockname()[1]}:token:print"
        with agents(serf, tmp_path, "n1"), closing(AgentLink(str(tmp_path / "n1" / "socket"))) as made:
            yield made


def test_a_holder_gets_heartbeats_until_the_path_breaks(process, monkeypatch):
    process.ask(HEARTBEAT, ["n2"])
    assert [wait_for(process.next, 20, "a notice") for _ in range(5)] == [(NOTICE, "", None)] * 5
    monkeypatch.setattr(Path, "fault", lambda path: "packets were lost")
    wait_for(lambda: process.next() == (NOTICE, "n2", None), 20, "word of the broken path")


@pytest.mark.parametrize("message", [HEARTBEAT, READ, question("report", {})], ids=["beat", "read", "report"])
def test_requests_do_not_pile_up_at_a_hung_agent(process, monkeypatch, message):
    monkeypatch.setattr(silence, "HUNG_S", 0.01)
    monkeypatch.setattr(link, "_LOST_AFTER_S", 600)
    process.ask(message, ["n2"])
    wait_for(lambda: process.next() == (NOTICE, "n2", None), 20, "word that n2 hangs")
    assert not answers(process, 1, process.ask(message, ["n2"]))["n2"]


@pytest.mark.slow
def test_a_slow_node_gets_the_full_timeout_and_no_second_connection(process, tmp_path):
    deadline = Deadline(2)
    agent = AgentAddress(str(tmp_path / "n1" / "socket"))
    assert list(questions.ask(agent, dict, ["n2"], question("report", {}), deadline)) == []
    assert deadline.left_s() == 0


def test_the_event_loop_is_free_between_requests_and_abandoned_ones_are_dropped():
    done = []

    def report(body):
        done.append("report")
        asyncio.get_running_loop().call_soon(done.append, "beat")
        return {}

    async def ask_thrice():
        replies = []
        async with asyncio.TaskGroup() as tasks:
            dispatcher = TopicDispatcher({"report": Topic(report)}, tasks)
            for within_s in (60.0, 0.0, "no number"):
                dispatcher.answer(question("report", {WITHIN_S: within_s}), replies.append)
        return replies

    assert [bool(reply) for reply in asyncio.run(ask_thrice())] == [True, False, True]
    assert done == ["report", "beat"] * 2
