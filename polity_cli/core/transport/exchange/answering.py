"""Handles messages from direct connections in a thread, so that a slow disk never blocks the event loop.

Messages that arrive during one commit share the next transaction, so the cost per message falls as the load
rises. The thread is not a `Worker`, because it starts the next commit without waiting for the event loop.

A read request that has waited too long gets an empty answer, which limits the wait of all later messages. A
vote is never dropped for its age, because a slow voter that stays up to date saves later operations a round
trip.
"""

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from queue import Empty, Queue
from typing import NamedTuple, Protocol

from polity_cli.core.consensus import messages as m
from polity_cli.core.transport.agent_link import LONGEST_QUEUE_S
from polity_cli.core.transport.exchange.silence import HUNG_S
from polity_cli.core.wire import codec
from polity_cli.core.wire.frames import REPLY_BYTES
from polity_cli.errors import LedgerError
from polity_cli.system.clock import monotonic, sleep
from polity_cli.system.log import logger
from polity_cli.system.loop import call_in_loop, contain_errors
from polity_cli.system.threads import start_thread

_ANNOUNCEMENT_DELAY_S = 0.01
"""Nobody waits for an announcement, so it may wait this long to share the commit of a later message."""

_BATCH_DELAY_S, _MAX_BATCH_DELAY_S = 0.0007, 0.015
"""The batching delay per message, and its maximum.

A burst usually continues, so a short wait lets more messages share a commit and a packet.
"""
_DELIVER_EVERY_S = 0.05
"""The answers to reads share a packet, unless the later ones would delay the first for longer than this."""
_MAX_QUEUED_BYTES = 32 << 20

type _Reply = Callable[[bytes], object]
_READ_REQUESTS = (m.Read, m.AskLease, m.AskQueue, m.AskExcerpt, m.AskEnd, m.ListRegisters, m.ListTenures)


def is_read_request(message: bytes) -> bool:
    """Return whether this is a common read request, which is useless once its sender has timed out."""
    return any(codec.is_kind(message, kind) for kind in _READ_REQUESTS)


class _ReceivedRequest(NamedTuple):
    message: bytes
    reply: _Reply | None
    """None for an announcement."""
    arrived_s: float


type _Answered = tuple[_ReceivedRequest, bytes | None]


class BatchVoter(Protocol):
    def answer_all(self, messages: Sequence[bytes], reply_bytes: int) -> list[bytes | None]: ...


class VoterThread:
    """Handles up to `per_commit` messages at a time, and drops messages while `most_queued` are waiting.

    The thread starts, and calls `open_voter`, when the first message arrives.
    """

    def __init__(
        self, name: str, open_voter: Callable[[], BatchVoter], *, per_commit: int, most_queued: int
    ) -> None:
        self._name = name
        self._open_voter = open_voter
        self._per_commit = per_commit
        self._most_queued = most_queued
        self._voter: BatchVoter | None = None
        self._requests: Queue[_ReceivedRequest | None] = Queue()
        self._is_started = False
        self._bytes_put = self._bytes_taken = 0
        """Two counters, so that each has only one thread that writes it."""

    def ask(self, message: bytes, reply: _Reply) -> None:
        """Queue a message. The event loop calls `reply` with the answer, or with b"" if there is none."""
        if not self._is_started:
            start_thread(self._name, self._run, asyncio.get_running_loop())
            self._is_started = True
        needs_no_reply = codec.is_announcement(message)
        queued_bytes = self._bytes_put - self._bytes_taken
        has_room = self._requests.qsize() < self._most_queued and queued_bytes < _MAX_QUEUED_BYTES
        if has_room:
            self._bytes_put += len(message)
            self._requests.put(_ReceivedRequest(message, None if needs_no_reply else reply, monotonic()))
        if needs_no_reply or not has_room:
            reply(b"")

    def stop(self) -> None:
        """Let the thread exit after its commit. Does not wait, because the disk may hang."""
        self._requests.put(None)

    def _run(self, loop: asyncio.AbstractEventLoop) -> None:
        announcements: list[_ReceivedRequest] = []
        announcements_due_s = 0.0
        while (
            requests := self._next_requests(
                max(0.0, announcements_due_s - monotonic()) if announcements else None
            )
        ) is not None:
            if not announcements:
                announcements_due_s = monotonic() + _ANNOUNCEMENT_DELAY_S
            announcements += [request for request in requests if request.reply is None]
            asked = [request for request in requests if request.reply is not None]
            batch = [request for request in asked if not is_read_request(request.message)]
            if batch or monotonic() >= announcements_due_s or len(announcements) >= self._per_commit:
                batch = sorted(announcements + batch, key=lambda request: request.arrived_s)
                announcements = []
            answers = self._answer([request.message for request in batch]) if batch else []
            reads = [request for request in asked if is_read_request(request.message)]
            self._answer_reads(reads, list(zip(batch, answers, strict=True)), loop)
            if len(asked) > 1:
                sleep(min(_BATCH_DELAY_S * len(asked), _MAX_BATCH_DELAY_S))

    def _answer_reads(
        self, reads: list[_ReceivedRequest], answered: list[_Answered], loop: asyncio.AbstractEventLoop
    ) -> None:
        """Answer or drop each read, and deliver the results together with those in `answered`.

        After a stall of the disk, all reads are old but take little time. They are worth answering until
        their senders give up. If the reads are slow themselves, their senders must hear from this voter
        before they take it for hung.
        """
        limit_s, deliver_at_s = HUNG_S, monotonic() + _DELIVER_EVERY_S
        for read in reads:
            if monotonic() > read.arrived_s + limit_s:
                logger.debug("dropping a request that was queued for over %g s", limit_s)
                answered.append((read, None))
            else:
                answered.append((read, self._answer([read.message])[0]))
            if monotonic() >= deliver_at_s:
                call_in_loop(loop, _deliver, answered)
                answered = []
                limit_s, deliver_at_s = LONGEST_QUEUE_S, monotonic() + _DELIVER_EVERY_S
        if answered:
            call_in_loop(loop, _deliver, answered)

    def _next_requests(self, timeout_s: float | None) -> list[_ReceivedRequest] | None:
        """Wait for a request, and return all that have arrived. Returns None after `stop`."""
        requests: list[_ReceivedRequest] = []
        with suppress(Empty):
            while len(requests) < self._per_commit:
                request = self._requests.get(block=not requests, timeout=timeout_s)
                if request is None:
                    return None
                requests.append(request)
                self._bytes_taken += len(request.message)
        return requests

    def _answer(self, messages: list[bytes]) -> list[bytes | None]:
        answers: list[bytes | None] = [None] * len(messages)
        with contain_errors(LedgerError):  # the agent's other voter, which answers Serf, logs a LedgerError
            if self._voter is None:
                self._voter = self._open_voter()
            answers = self._voter.answer_all(messages, REPLY_BYTES)
        return answers  # noqa: RET504 - the assignment above may fail


def _deliver(answered: list[_Answered]) -> None:
    for request, answer in answered:
        if request.reply is not None:
            request.reply(answer or b"")
