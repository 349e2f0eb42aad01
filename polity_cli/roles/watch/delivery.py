"""Delivers changes from the outbox to one sink.

The changes of a role are delivered in order, one at a time. A failed delivery is retried, with a backoff
that doubles up to five minutes. Meanwhile the later changes of the same role wait. Other roles wait only if
the receiver asks for a pause. Each sink has its own worker thread, so that sinks do not wait for each other.
"""

import math
import threading
from typing import NamedTuple, override

from polity_cli.errors import PolityError
from polity_cli.roles.watch.outbox import Outbox, RoleChange
from polity_cli.roles.watch.sinks import DeliveryFailed, DeliveryStopped, Sink, SinkClosed
from polity_cli.system.clock import DAY_S, backoff_s, monotonic, uniform
from polity_cli.system.log import logger, occurrence
from polity_cli.system.stop import Stop

FIRST_RETRY_S = 1.0
"""The first retry delay. A receiver that is only restarting is often back after this delay."""
LONGEST_RETRY_S = 300.0
"""The maximum backoff. A receiver that is down for days is retried once every five minutes."""


class _Retry(NamedTuple):
    """How often the delivery of a role's next change has failed, and when to retry."""

    failures: int
    due_s: float


class DeliveryWorker(threading.Thread):
    """The thread that serves one sink. To stop it, set `stop` and call `wake`.

    `failure` is the error that stopped the thread early: SinkClosed, or a bug.
    """

    def __init__(
        self,
        sink: Sink,
        outbox: Outbox,
        *,
        stop: Stop,
        first_retry_s: float = FIRST_RETRY_S,
        longest_retry_s: float = LONGEST_RETRY_S,
    ) -> None:
        super().__init__(name=f"delivery to {sink.name}", daemon=True)
        self.sink = sink
        self.failure: Exception | None = None
        self._outbox = outbox
        self._stop_requested = stop
        self._first_retry_s = first_retry_s
        self._longest_retry_s = longest_retry_s
        self._retries: dict[str, _Retry] = {}
        self._paused_until_s = -math.inf

    def wake(self) -> None:
        """Make the worker check whether it has to stop."""
        with self._outbox.updated:
            self._outbox.updated.notify_all()

    @override
    def run(self) -> None:
        try:
            while (change := self._wait_for_change()) is not None:
                self._deliver(change)
        except DeliveryStopped:
            return
        except SinkClosed as error:
            self._fail(error)
        except Exception as error:  # noqa: BLE001 - logged, and reported as `failure`
            logger.exception("%s: a bug stopped the deliveries", self.sink.name)
            self._fail(error)

    def _fail(self, error: Exception) -> None:
        self.failure = error
        self._outbox.abandon(self.sink.name)

    def _wait_for_change(self) -> RoleChange | None:
        """Wait for the next change that is due; return None once the worker has to stop."""
        with self._outbox.updated:
            while not self._stop_requested.is_set():
                now_s = monotonic()
                due_s = math.inf
                if now_s < self._paused_until_s:
                    self._outbox.updated.wait(self._paused_until_s - now_s)
                    continue
                for change in self._outbox.iter_pending(self.sink.name):
                    # Retries are kept by role, so that later changes of the role wait too.
                    retry = self._retries.get(change.role)
                    if retry is None or retry.due_s <= now_s:
                        return change
                    due_s = min(due_s, retry.due_s)
                self._outbox.updated.wait(None if due_s == math.inf else due_s - now_s)
            return None

    def _deliver(self, change: RoleChange) -> None:
        name = f"{self.sink.name}: {change.role} (term {change.term})"
        try:
            self.sink.deliver(change)
        except SinkClosed:
            raise
        except DeliveryFailed as error:
            self._schedule_retry(change, name, error)
            return
        logger.debug("%s delivered, because its holder is now %s", name, change.holder or "no node")
        retry = self._retries.pop(change.role, None)
        if retry is not None:
            logger.info("%s delivered after %d tries", name, retry.failures + 1)
        try:
            self._outbox.mark_delivered(self.sink.name, change)
        except PolityError as error:
            logger.error("%s delivered, but %s; after a restart it is delivered again", name, error)

    def _schedule_retry(self, change: RoleChange, name: str, error: DeliveryFailed) -> None:
        failures = self._retries.get(change.role, _Retry(0, 0.0)).failures + 1
        pause_s = backoff_s(failures, self._first_retry_s, self._longest_retry_s)
        # The jitter keeps many watchers from calling a recovered receiver at the same moment.
        pause_s *= uniform(0.75, 1.0)
        if error.pause_s:
            pause_s = max(pause_s, min(error.pause_s, DAY_S))
            self._paused_until_s = monotonic() + pause_s
        self._retries[change.role] = _Retry(failures, monotonic() + pause_s)
        logger.warning(
            "%s not delivered yet%s: %s; trying again in %.3g s, later every %g s",
            name,
            "" if failures == 1 else f" ({failures} failures in a row)",
            error,
            pause_s,
            self._longest_retry_s,
            extra=occurrence(failures),
        )
