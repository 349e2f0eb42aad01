"""Answers the questions of `../questions.py` in an agent. Belongs to the event loop."""

import asyncio
from collections.abc import Callable, Mapping

from polity_cli.system.loop import Worker, contain_errors
from polity_cli.transport.questions import QUESTION, Body, Topic, decode, encode
from polity_cli.wire.frames import MAX_BYTES

_MAX_QUEUED = 8
"""Far below a connection's window, so that questions for a disk that hangs hold up no beat."""


class Desk:
    def __init__(self, topics: Mapping[str, Topic], tasks: asyncio.TaskGroup) -> None:
        self._topics = topics
        self._tasks = tasks
        self._worker = Worker("exchange-questions")

    def answer(self, message: bytes, reply: Callable[[bytes], object]) -> None:
        """Call `reply` once; with empty bytes if there is no answer."""
        self._tasks.create_task(self._answer(decode(message.removeprefix(QUESTION)) or {}, reply))

    async def _answer(self, body: Body, reply: Callable[[bytes], object]) -> None:
        answer = b""
        with contain_errors(OSError):
            topic = self._topics.get(str(body.get("topic")))
            if topic is not None and not topic.reads_disk:
                answer = encode(topic.answer(body))
            elif topic is not None and self._worker.unfinished < _MAX_QUEUED:
                answer = encode(await self._worker.run(topic.answer, body))
        reply(answer if len(answer) <= MAX_BYTES // 2 else b"")

    def stop(self) -> None:
        self._worker.stop()
