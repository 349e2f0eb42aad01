"""Tells local processes which replies are still worth waiting for.

Retrying or falling back to Serf does not make a slow voter reply sooner. Only the agent can tell a slow voter
from an unreachable one (`path.py`). While a process waits, the agent therefore sends it notices: a heartbeat,
and the name of each voter that the process should try to reach another way.
"""

import asyncio
from collections import Counter
from collections.abc import Callable
from math import inf

from polity_cli.core.transport.agent_link import HEARTBEAT_S, NOTICE
from polity_cli.system.clock import monotonic
from polity_cli.system.log import logger

HUNG_S = 5.0
"""A voter that sends no reply for this long is considered hung, even if TCP looks healthy.

A proxy may be acknowledging the packets, and a hook may be able to reply instead. This equals the query
timeout of `polity run`.
"""
_CHECK_EVERY_S = 0.02
"""A fifth of `path.MARGIN_S`, so that a broken path is reported soon after it can be detected."""
_QUICK_CHECKS = 12
"""The number of frequent checks.

By then TCP has retransmitted a lost packet, even on older kernels, and later checks use the heartbeat
interval.
"""


class ReplyTimer:
    """Measures how long a voter has been silent while replies are outstanding.

    Each reply resets the timer, so a voter that is working through a long queue is not considered hung.
    """

    def __init__(self) -> None:
        self._outstanding = 0
        self._since_s = inf

    @property
    def lasted_s(self) -> float:
        return max(0.0, monotonic() - self._since_s)

    def fault(self) -> str:
        """Return why the voter is considered hung, or ""."""
        return f"it has not responded for {self.lasted_s:.0f} s" if self.lasted_s >= HUNG_S else ""

    def timed[T: bytes | None](self, on_answer: Callable[[T], object]) -> Callable[[T], None]:
        """Start timing a request. Call the returned function once, with the reply or None if it is lost."""
        self._outstanding += 1
        self._since_s = min(self._since_s, monotonic())

        def finish(answer: T) -> None:
            self._outstanding -= 1
            self._since_s = monotonic() if self._outstanding else inf
            on_answer(answer)

        return finish


class WaitingProcess:
    """The answers that a process waits for. `send` passes it a request number, a node and an answer."""

    def __init__(self, send: Callable[[int, str, bytes | None], None]) -> None:
        self.send = send
        self.awaited: Counter[str] = Counter()
        self.heartbeat_at_s = 0.0


class Notices:
    """Sends the notices to all waiting processes, from one timer of the running event loop.

    `fault_of` returns why a node's answer is not worth waiting for, or "".
    """

    def __init__(self, fault_of: Callable[[str], str]) -> None:
        self._fault_of = fault_of
        self._waiting: set[WaitingProcess] = set()
        self._timer: asyncio.TimerHandle | None = None
        self._checks = 0
        """The number of checks since the latest request."""

    def expect(self, process: WaitingProcess, node: str) -> None:
        """Record that `process` has asked the voter on `node`."""
        if self._has_fault(node):
            process.send(NOTICE, node, None)
            return
        if not process.awaited:
            process.heartbeat_at_s = monotonic() + HEARTBEAT_S
        process.awaited[node] += 1
        self._waiting.add(process)
        self._checks = 0
        if self._timer is None:
            self._timer = self._check_after(_CHECK_EVERY_S)

    def settle(self, process: WaitingProcess, node: str) -> None:
        """Record that `process` has an answer from `node`, or knows that none will come."""
        process.awaited[node] -= 1
        if process.awaited[node] <= 0:
            del process.awaited[node]
        if not process.awaited:
            self.forget(process)

    def forget(self, process: WaitingProcess) -> None:
        """Send no more notices to `process`."""
        self._waiting.discard(process)
        if not self._waiting and self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _has_fault(self, node: str) -> bool:
        fault = self._fault_of(node)
        if fault:
            logger.debug("not waiting for a direct reply from %s: %s", node, fault)
        return bool(fault)

    def _check_after(self, pause_s: float) -> asyncio.TimerHandle:
        return asyncio.get_running_loop().call_later(pause_s, self._check)

    def _check(self) -> None:
        now_s = monotonic()
        nodes = {*process.awaited for process in self._waiting}
        faulty = {node for node in nodes if self._has_fault(node)}
        for process in self._waiting:
            for node in faulty.intersection(process.awaited):
                del process.awaited[node]
                process.send(NOTICE, node, None)
            if process.awaited and now_s >= process.heartbeat_at_s:
                process.heartbeat_at_s = now_s + HEARTBEAT_S - _CHECK_EVERY_S / 2
                process.send(NOTICE, "", None)
        self._waiting = {process for process in self._waiting if process.awaited}
        self._checks += 1
        self._timer = None
        if self._waiting:
            self._timer = self._check_after(_CHECK_EVERY_S if self._checks < _QUICK_CHECKS else HEARTBEAT_S)
