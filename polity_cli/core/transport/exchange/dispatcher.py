"""Dispatches the requests of `../questions.py` to their handlers, in the agent's event loop.

Heartbeats have priority: each loop iteration handles all pending heartbeats, but only one request.
"""

import asyncio
from collections.abc import Callable, Mapping
from functools import partial
from math import inf

from polity_cli.core.transport.questions import QUESTION, WITHIN_S, Body, Topic, decode, encode
from polity_cli.core.wire.frames import MAX_BYTES
from polity_cli.system.clock import monotonic
from polity_cli.system.log import logger
from polity_cli.system.loop import Worker, contain_errors

_MAX_QUEUED = 8
"""The limit on requests that wait for the worker thread.

It is well below a connection's window, so that requests stuck on a hung disk cannot block heartbeats.
"""
_MAX_SHARED_WAIT_S = 10.0
"""Requests that share a call have no such limit, so they give up on a hung disk after this time."""


class TopicDispatcher:
    """Calls the handler for each request's topic, in a worker thread if that handler reads the disk."""

    def __init__(self, topics: Mapping[str, Topic], tasks: asyncio.TaskGroup) -> None:
        self._topics = topics
        self._tasks = tasks
        self._worker = Worker("exchange-questions")
        self._turn = asyncio.Lock()
        self._shared_calls: dict[Topic, Callable[[], Body]] = {}

    def answer(self, message: bytes, reply: Callable[[bytes], object]) -> None:
        """Call `reply` once; with empty bytes if there is no answer."""
        body = decode(message.removeprefix(QUESTION)) or {}
        within_s = body.pop(WITHIN_S, None)
        until_s = monotonic() + within_s if isinstance(within_s, float) else inf
        self._tasks.create_task(self._answer(body, until_s, reply))

    async def _answer(self, body: Body, until_s: float, reply: Callable[[bytes], object]) -> None:
        async with self._turn:
            await asyncio.sleep(0)
        answer = b""
        with contain_errors(OSError):
            topic = self._topics.get(str(body.get("topic")))
            if topic is not None and not topic.reads_disk:
                answer = _answer_in_time(topic, body, until_s)
            elif topic is not None and topic.is_shared:
                call = self._shared_calls.setdefault(topic, partial(topic.answer, {}))
                async with asyncio.timeout(min(_MAX_SHARED_WAIT_S, until_s - monotonic())):
                    answer = encode(await self._worker.share(call))
            elif topic is not None and self._worker.unfinished < _MAX_QUEUED:
                answer = await self._worker.run(_answer_in_time, topic, body, until_s)
        reply(answer if len(answer) <= MAX_BYTES // 2 else b"")

    def stop(self) -> None:
        self._worker.stop()


def _answer_in_time(topic: Topic, body: Body, until_s: float) -> bytes:
    if monotonic() > until_s:
        logger.debug("dropping a %s request, because the sender has timed out", body["topic"])
        return b""
    return encode(topic.answer(body))
