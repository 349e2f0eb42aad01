"""Assembles a watcher: a poller, the outbox, and a delivery worker for each sink.

`polity watch` runs one, and so does `polity agent` if its configuration has a table [watch]. Serf's events
only speed a watcher up. Without them, the next regular poll finds the change.
"""

import os
import threading
from collections.abc import Callable, Mapping
from time import monotonic

from polity_cli.client.connect import connect_to_agent
from polity_cli.client.local import node_name
from polity_cli.config.paths import file_of
from polity_cli.config.settings import Settings
from polity_cli.config.watch import WatchSettings
from polity_cli.errors import PolityError
from polity_cli.serf.follow import Change
from polity_cli.system.log import logger
from polity_cli.transport.subscription import subscribe
from polity_cli.watch.delivery import FIRST_RETRY_S, LONGEST_RETRY_S, DeliveryWorker
from polity_cli.watch.outbox import Outbox
from polity_cli.watch.poller import Ask, Poller, WakeUp, ask_quorum
from polity_cli.watch.sinks import CommandSink, LineSink, Sink, SinkClosed
from polity_cli.watch.webhook import WebhookSink

_TICK_S = 0.5
_FAILURE_CHECK_S = 1.0
_RESTART_S = 10.0
_CLOSE_TIMEOUT_S = 8.0
"""Longer than the five seconds between TERM and KILL that a running command has to end."""


class Watcher:
    """A poller and the workers of all sinks, each in its own thread. Call `start`, and `close` at the end.

    `state` is the outbox's file; without it nothing outlasts the process. Raises Busy, BadInput and
    BadConfiguration.
    """

    def __init__(
        self,
        plan: WatchSettings,
        *,
        node: str,
        ask: Ask,
        state: str | None,
        since: Mapping[str, int] | None = None,
        lines: LineSink | None = None,
        wake_up: WakeUp | None = None,
        first_retry_s: float = FIRST_RETRY_S,
        longest_retry_s: float = LONGEST_RETRY_S,
    ) -> None:
        self.stopping = threading.Event()
        self.wake_up = wake_up or WakeUp()
        self._lines = lines
        sinks = _sinks(plan, state, lines, self.stopping)
        self.outbox = Outbox(state, [sink.name for sink in sinks], since)
        self.workers = [
            DeliveryWorker(
                sink,
                self.outbox,
                stop=self.stopping,
                first_retry_s=first_retry_s,
                longest_retry_s=longest_retry_s,
            )
            for sink in sinks
        ]
        poller = Poller(
            self.outbox,
            self.wake_up,
            node=node,
            roles=plan.roles,
            every_s=plan.every_s,
            ask=ask,
            stop=self.stopping,
        )
        self._poller = threading.Thread(target=poller.run, name="poller", daemon=True)

    def start(self) -> None:
        for thread in (*self.workers, self._poller):
            thread.start()

    def run(self, wait: Callable[[float], bool]) -> Exception | None:
        """Run until `wait`, which waits for some seconds, returns True, or until this fails.

        Returns the error that ended it, or None.
        """
        self.start()
        try:
            while self.failure is None and not wait(_FAILURE_CHECK_S):
                continue
            return self.failure
        finally:
            self.close()

    @property
    def failure(self) -> Exception | None:
        """The error that ended the watcher: a bug, or SinkClosed if no sink is left."""
        if not self._poller.is_alive() and not self.stopping.is_set():
            return RuntimeError("the poller's thread has ended")
        failures = [worker.failure for worker in self.workers]
        bugs = [error for error in failures if error is not None and not isinstance(error, SinkClosed)]
        if bugs or all(failures):
            return (bugs or failures)[0]
        if self._lines is not None and len(self.workers) == 1 and self._lines.is_closed():
            return SinkClosed("stdout was closed")
        return None

    def close(self) -> None:
        """End all threads. Deliveries that do not end in time are repeated by the next watcher."""
        self.stopping.set()
        self.wake_up.wake_for_all()
        for worker in self.workers:
            worker.wake()
        deadline = monotonic() + _CLOSE_TIMEOUT_S
        for thread in (*self.workers, self._poller):
            if thread.is_alive():
                thread.join(max(0.0, deadline - monotonic()))
        self.outbox.close()


def asker(settings: Settings, should_stop: Callable[[], bool]) -> Ask:
    """Return the function by which a poller asks the cluster of these settings."""
    return lambda roles, last_term: ask_quorum(settings, roles, last_term, should_stop=should_stop)


def run_in_agent(settings: Settings, *, wake_up: WakeUp, stop: threading.Event) -> None:
    """Run the watcher of the table [watch] until told to stop, and restart it after errors."""
    plan = settings.watch
    assert plan is not None
    last_error = ""
    while not stop.is_set():
        try:
            with connect_to_agent(settings) as serf:
                node = node_name(serf)
            watcher = Watcher(
                plan,
                node=node,
                ask=asker(settings, stop.is_set),
                state=file_of(settings.state_dir, settings.namespace, node, "watch"),
                wake_up=wake_up,
            )
        except PolityError as error:
            if str(error) != last_error:
                hint = f". {error.hint}" if error.hint else ""
                logger.warning(f"cannot report changes: {error}{hint}")
            last_error = str(error)
        else:
            failure = watcher.run(stop.wait)
            if failure is not None and not stop.is_set():
                logger.warning(f"the watcher failed and is restarted: {failure}")
        stop.wait(_RESTART_S)


def follow_events(settings: Settings, wake_up: WakeUp, *, stop: threading.Event) -> None:
    """Wake the poller for Serf's events until told to stop."""

    def connection_changed(change: Change) -> None:
        if change.connected:
            wake_up.wake_for_all()  # events may have been missed
        else:
            logger.warning(f"cannot receive events: {change.error}; trying again in {change.retry_s:.1f} s")

    try:
        subscribe(
            lambda: connect_to_agent(settings),
            settings.namespace,
            lambda _, event: wake_up.wake_for_event(event, settings.namespace),
            stop=stop,
            on_change=connection_changed,
            votes=False,
            tick_s=_TICK_S,
        )
    except PolityError as error:
        logger.warning(f"cannot receive events any more, so changes are reported later: {error}")


def _sinks(
    plan: WatchSettings,
    state: str | None,
    lines: LineSink | None,
    stop: threading.Event,
) -> list[Sink]:
    sinks: list[Sink] = [] if lines is None else [lines]
    if plan.exec is not None:
        sinks.append(
            CommandSink(
                plan.exec,
                timeout_s=plan.exec_timeout_s,
                lock_path=None if state is None else f"{os.path.realpath(state)}.running",
                stop=stop,
            )
        )
    if plan.webhook is not None and plan.secret_file is not None:
        sinks.append(WebhookSink(plan.webhook, plan.secret_file, timeout_s=plan.webhook_timeout_s, stop=stop))
    return sinks
