"""Runs the parts of the agent that a reload replaces: [roles.NAME], [watch], [http] and [notify]."""

import threading
from collections.abc import Callable
from typing import TYPE_CHECKING

from polity_cli.config.settings import Settings
from polity_cli.failover.service import FailoverService
from polity_cli.reports.store import ReportStore
from polity_cli.serf.types import Event
from polity_cli.system.stop import Stop
from polity_cli.system.threads import start_thread
from polity_cli.transport.questions import Topic

if TYPE_CHECKING:
    from polity_cli.http.service import HttpService
    from polity_cli.watch.watcher import AgentWatcher

JOIN_TIMEOUT_S = 1.0
"""How long to wait for a thread. It exits within milliseconds, unless it is blocked on a hung Serf agent."""
COMPONENT_STOP_TIMEOUT_S = 10.0
"""How long a component may take to stop its command, and free its files and port for its replacement."""


class _ComponentThread:
    """A thread of the agent that a reload can replace."""

    def __init__(self, name: str, stopping: Stop) -> None:
        self.stop = Stop(stopping)
        self._name = name
        self._stopping = stopping
        self._thread: threading.Thread | None = None

    def start(self, work: Callable[[], object]) -> None:
        self._thread = start_thread(self._name, work)

    def end(self, timeout_s: float) -> None:
        """Set `stop`, wait for the thread, and make a new `stop` for the next one."""
        self.stop.set()
        if self._thread is not None:
            self._thread.join(timeout_s)
        self._thread = None
        self.stop = Stop(self._stopping)


class Components:
    """Starts, replaces and stops the configurable components. Restarts must not run concurrently.

    Failover stops at `leaving`, so that a node that is shutting down acquires no roles. The other components
    run until `stopping`.
    """

    def __init__(self, report_store: ReportStore, *, leaving: Stop, stopping: Stop) -> None:
        self.notify_topics: dict[str, Topic] = {}
        """The questions that the notifier answers. It is updated in place, because the exchange keeps it."""
        self._report_store = report_store
        self._watcher: AgentWatcher | None = None
        self._http: HttpService | None = None
        self._failover_thread = _ComponentThread("failover", leaving)
        self._watch_thread = _ComponentThread("watcher", stopping)
        self._http_thread = _ComponentThread("http", stopping)
        self._notify_thread = _ComponentThread("notify", stopping)

    def restart_failover(self, settings: Settings) -> None:
        self._failover_thread.end(COMPONENT_STOP_TIMEOUT_S)
        self._failover_thread.start(FailoverService(settings, self._failover_thread.stop).run)

    def restart_watcher(self, settings: Settings) -> None:
        self._watch_thread.end(0)
        if self._watcher is not None:
            self._watcher.join()
        self._watcher = None
        if settings.watch is not None:
            from polity_cli.watch.watcher import AgentWatcher  # noqa: PLC0415 - its webhooks take memory

            watcher = AgentWatcher(settings, self._watch_thread.stop)
            watcher.start()
            self._watcher = watcher

    def restart_http(self, settings: Settings) -> "HttpService | None":
        """Replace the HTTP server, and return the new one if the settings enable it."""
        if self._http is not None:
            self._http.stop()
        self._http = None
        self._http_thread.end(COMPONENT_STOP_TIMEOUT_S)
        if settings.http is not None:
            from polity_cli.http.service import HttpService  # noqa: PLC0415 - server and status take memory

            self._http = HttpService(settings, self._report_store)
            self._http_thread.start(self._http.run)
        return self._http

    def restart_notifier(self, settings: Settings, node: str, is_voter: Callable[[], bool]) -> None:
        self._notify_thread.end(COMPONENT_STOP_TIMEOUT_S)
        self.notify_topics.clear()
        self._report_store.notify_error = lambda: ""
        if settings.notify is not None:
            from polity_cli.notify.service import NotifyService  # noqa: PLC0415 - an HTTP client takes memory

            service = NotifyService(settings, node, is_voter, self._notify_thread.stop)
            self.notify_topics.update(service.topics)
            self._report_store.notify_error = service.error
            self._notify_thread.start(service.run)

    def on_connected(self, node: str, ledger_path: str) -> None:
        """Resume the components after the agent has connected or reconnected to Serf."""
        if watcher := self._watcher:
            watcher.wake_up.wake_for_all()  # events may have been missed
        if http := self._http:
            http.start_answering(node, ledger_path)

    def on_event(self, event: Event, namespace: str) -> None:
        """Wake the components that follow changes of roles. This does not block."""
        if watcher := self._watcher:
            watcher.wake_up.wake_for_event(event, namespace)
        if http := self._http:
            http.on_event(event)

    def stop(self) -> None:
        if http := self._http:
            http.stop()
        self._notify_thread.end(JOIN_TIMEOUT_S)
        self._failover_thread.end(JOIN_TIMEOUT_S)  # gives the thread time to kill its `only_if` commands
        if watcher := self._watcher:
            watcher.join()
