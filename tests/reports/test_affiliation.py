"""An agent's answer about its cluster is validated, and reaches all nodes that ask at once."""

import asyncio
import threading

import pytest

from polity_cli.transport.exchange.dispatcher import TopicDispatcher
from polity_cli.transport.questions import Topic, decode, encode, question
from polity_cli.wire.affiliation import AFFILIATION, Affiliation

ANSWER = Affiliation(b"polity-1", 3, is_replaceable=True, has_quorum=False, has_work=False, has_pin=False)


def test_unknown_keys_are_ignored():
    assert Affiliation.of(decode(encode(ANSWER.data() | {"later": 1}))) == ANSWER


@pytest.mark.parametrize(
    "change", [{"has_pin": None}, {"has_work": 0}, {"polity": b"x"}, {"polity": "polity-1"}, {"epoch": -1}]
)
def test_an_invalid_answer_is_no_answer(change):
    assert Affiliation.of(ANSWER.data() | change) is None


def test_a_slow_answer_reaches_a_hundred_nodes():
    all_asked = threading.Event()
    replies = []
    topics = {
        AFFILIATION: Topic(lambda _: all_asked.wait(30) and ANSWER.data(), reads_disk=True, is_shared=True),
        "last": Topic(lambda _: {}),
    }

    async def ask():
        async with asyncio.TaskGroup() as tasks:
            dispatcher = TopicDispatcher(topics, tasks)
            for _ in range(100):
                dispatcher.answer(question(AFFILIATION, {}), replies.append)
            dispatcher.answer(question("last", {}), lambda _: all_asked.set())
        dispatcher.stop()

    asyncio.run(ask())
    assert replies == [encode(ANSWER.data())] * 100
