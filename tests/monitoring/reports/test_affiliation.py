"""An agent's answer about its cluster is validated, and reaches all nodes that ask at once."""

import asyncio
import threading
from unittest.mock import Mock

import pytest

from polity_cli.core.transport.exchange.dispatcher import TopicDispatcher
from polity_cli.core.transport.questions import Topic, decode, encode, question
from polity_cli.core.wire.affiliation import AFFILIATION, Affiliation
from polity_cli.core.wire.report import Phase, WorkReport
from polity_cli.services.units.supervisor.publisher import _has_stopped
from polity_cli.services.units.supervisor.record import Mode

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


@pytest.mark.parametrize(
    ("mode", "stray", "has_pin", "is_work"),
    [
        (Mode.RELEASING, "", False, False),
        (Mode.RELEASING, "web.service is active", False, True),
        (Mode.RELEASING, "", True, True),
        (Mode.STOPPING, "", False, True),
        (Mode.HANDING_OVER, "", False, True),
        (Mode.LET_GO, "", False, True),
    ],
)
def test_a_stopping_service_counts_as_work_until_its_stop_is_verified(mode, stray, has_pin, is_work):
    facts = Mock(stray=stray, lock=Mock(is_kept_for_pin=has_pin))
    sent = WorkReport(phase=Phase.STOPPING, has_stopped=_has_stopped(mode, facts))
    assert WorkReport.of(decode(encode(sent.data()))).may_be_active == is_work
