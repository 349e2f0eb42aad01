"""Assembles a watcher: a poller, the outbox, and a delivery worker for each sink.

`polity watch` calls `run_watcher`, and `polity agent` starts an `AgentWatcher` if its configuration has a
table [watch]. Announcements only speed a watcher up. Without them, the next regular poll finds the change.
"""

import os
import threading
from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from typing import override

from polity_cli.core.client.client import Client
from polity_cli.core.client.connect import Dialer, connect_to_serf
from polity_cli.core.client.follow import Follower
from polity_cli.core.client.local import node_name
from polity_cli.core.config.paths import file_of
from polity_cli.core.config.settings import Settings
from polity_cli.core.config.watch import WatchSettings
from polity_cli.core.consensus.messages import NO_POLITY
from polity_cli.core.transport.announcements import EVENTS_WANTED_S, epoch_notice
from polity_cli.core.transport.endpoint import peers_of
from polity_cli.core.transport.news import ANY_ROLE
from polity_cli.core.transport.subscription import DISCONNECT_TIMEOUT_S, subscribe
from polity_cli.core.wire import codec
from polity_cli.errors import PolityError, SerfError
from polity_cli.roles.watch.all_roles import AllRoles
from polity_cli.roles.watch.delivery import FIRST_RETRY_S, LONGEST_RETRY_S, DeliveryWorker
from polity_cli.roles.watch.outbox import Outbox
from polity_cli.roles.watch.poller import Ask, Poller, WakeUp, ask_quorum
from polity_cli.roles.watch.sinks import CommandSink, LineSink, Sink, SinkClosed
from polity_cli.roles.watch.webhook import WebhookSink
from polity_cli.serf.follow import Change
from polity_cli.system.clock import Deadline
from polity_cli.system.log import logger, occurrence
from polity_cli.system.stop import Stop
from polity_cli.system.threads import start_thread

_TICK_S = 0.5
"""How often the subscription checks the stop flag while Serf has no events."""
_REQUEST_EVENTS_EVERY_S = EVENTS_WANTED_S / 3
_REQUEST_TIMEOUT_S = 1.0
_FAILURE_CHECK_S = 1.0
"""How often an idle watcher checks whether its stdout has been closed."""
_RESTART_S = 10.0
"""An operator has to fix most causes, so an earlier restart would only fill the log."""
_CLOSE_TIMEOUT_S = 8.0
"""How long closing waits for the threads.

It is longer than the five seconds between TERM and KILL that a running command gets to exit.
"""


class Watcher:
    """A poller and the workers of all sinks, each in its own thread. Call `start`, and finally `close`.

    `state` is the outbox's file; without it nothing is persisted. Raises Busy, BadInput and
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
        self.stopping = Stop()
        self.wake_up = wake_up or WakeUp()
        self._lines = lines
        sinks = _create_sinks(plan, state, lines, self.stopping)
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

    @property
    def failure(self) -> Exception | None:
        """The error that stopped the watcher: a bug, or SinkClosed if no sink is left."""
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
        """Stop all threads. The next watcher repeats deliveries that do not finish in time."""
        self.stopping.set()
        self.wake_up.wake_for_all()
        for worker in self.workers:
            worker.wake()
        deadline = Deadline(_CLOSE_TIMEOUT_S)
        for thread in (*self.workers, self._poller):
            if thread.is_alive():
                thread.join(deadline.left_s())
        self.outbox.close()


def run_watcher(
    settings: Settings,
    plan: WatchSettings,
    *,
    node: str,
    state: str | None,
    stop: Stop,
    since: Mapping[str, int] | None = None,
    lines: LineSink | None = None,
    wake_up: WakeUp | None = None,
    subscribes: bool = False,
    dialer: Dialer | None = None,
) -> Exception | None:
    """Run a watcher until it fails or `stop` is set. Returns its `failure`; raises as `Watcher` does.

    If the watcher `subscribes`, it receives announcements from Serf and the agent. A caller that has the
    events already passes them to `wake_up`.
    """
    client = Client(settings, is_service=True, dialer=dialer)
    ask = partial(ask_quorum, client, stop, all_roles=AllRoles())
    follower = client.follow(node, [ANY_ROLE], stop) if subscribes else None
    wake_up = wake_up or WakeUp(follower)
    watcher = Watcher(plan, node=node, ask=ask, state=state, since=since, lines=lines, wake_up=wake_up)
    subscriber = None
    try:
        if follower is not None:
            stopping = watcher.stopping
            subscriber = start_thread("events", _receive_events, settings, wake_up, stopping)
            start_thread("event requests", _request_events, settings, node, follower, plan.every_s, stopping)
        watcher.start()
        while watcher.failure is None and not stop.wait(_FAILURE_CHECK_S):
            continue
        return watcher.failure
    finally:
        watcher.close()
        if follower is not None:
            follower.close()
        client.close()
        if subscriber is not None:
            subscriber.join(DISCONNECT_TIMEOUT_S + 2.0)


class AgentWatcher(threading.Thread):
    """Runs the watcher of the table [watch] until `stop` is set, and restarts it after errors.

    The agent passes its events to `wake_up`.
    """

    def __init__(self, settings: Settings, stop: Stop, dialer: Dialer | None = None) -> None:
        super().__init__(name="watcher", daemon=True)
        self._dialer = dialer
        self.wake_up = WakeUp()
        self._settings = settings
        self._stop_requested = stop

    @override
    def run(self) -> None:
        settings, plan, stop = self._settings, self._settings.watch, self._stop_requested
        assert plan is not None
        last_error = ""
        while not stop.is_set():
            try:
                with connect_to_serf(settings) as serf:
                    node = node_name(serf)
                state = file_of(settings.state_dir, settings.namespace, node, "watch")
                failure = run_watcher(
                    settings,
                    plan,
                    node=node,
                    state=state,
                    stop=stop,
                    wake_up=self.wake_up,
                    dialer=self._dialer,
                )
                if failure is not None and not stop.is_set():
                    logger.error("the watcher failed and is restarted: %s", failure)
            except PolityError as error:
                if str(error) != last_error:
                    logger.error(
                        "cannot report changes: %s%s", error, f". {error.hint}" if error.hint else ""
                    )
                last_error = str(error)
            stop.wait(_RESTART_S)

    @override
    def join(self, timeout: float | None = _CLOSE_TIMEOUT_S + 2.0) -> None:
        """Wait for the thread, by default long enough for the watcher to terminate a running command."""
        super().join(timeout)


def _receive_events(settings: Settings, wake_up: WakeUp, stop: Stop) -> None:
    """Wake the poller for Serf's events, which also reach a node without an agent, until `stop` is set.

    A follower does not receive them, because an application would exit without disconnecting safely.
    """
    failures = 0

    def connection_changed(change: Change) -> None:
        nonlocal failures
        failures = 0 if change.connected else failures + 1
        if change.connected:
            wake_up.wake_for_all()  # events may have been missed
        else:
            logger.warning(
                "cannot receive events: %s; trying again in %.1f s",
                change.error,
                change.retry_s,
                extra=occurrence(failures),
            )

    try:
        subscribe(
            lambda: connect_to_serf(settings),
            settings.namespace,
            lambda _, event: wake_up.wake_for_event(event, settings.namespace),
            stop=stop,
            on_change=connection_changed,
            votes=False,
            tick_s=_TICK_S,
        )
    except PolityError as error:
        logger.error("cannot receive Serf events any more, so changes are found only by polling: %s", error)


def _request_events(
    settings: Settings, node: str, follower: Follower, poll_every_s: float, stop: Stop
) -> None:
    """While this node has no agent, keep asking the other nodes' agents to announce through Serf."""
    agent = Dialer().agent(settings, node)
    while not stop.wait(_REQUEST_EVENTS_EVERY_S):
        polls_request_events = poll_every_s <= _REQUEST_EVENTS_EVERY_S and not agent.was_reached
        if follower.has_agent or polls_request_events:
            continue
        with suppress(SerfError), connect_to_serf(settings) as serf:
            if peers_of(serf, settings.namespace):
                query = codec.encode(epoch_notice(NO_POLITY, 0))
                list(serf.query(settings.namespace, query, timeout_s=_REQUEST_TIMEOUT_S))


def _create_sinks(plan: WatchSettings, state: str | None, lines: LineSink | None, stop: Stop) -> list[Sink]:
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
