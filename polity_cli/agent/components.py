"""Assembles the parts of the agent that elections do not need: locks, jobs, services and monitoring."""

import errno
import os
import threading
from collections import ChainMap
from collections.abc import Callable, MutableMapping
from contextlib import AbstractContextManager
from functools import partial

from polity_cli.agent.features import COMPONENT_STOP_TIMEOUT_S, JOIN_TIMEOUT_S, FeatureContext
from polity_cli.agent.jobs import job_reports, output_topics
from polity_cli.agent.units import UNIT_TOPICS
from polity_cli.core.client.connect import destination
from polity_cli.core.config.http import HttpSettings
from polity_cli.core.config.settings import Settings
from polity_cli.core.membership.voter_tags import VoterTags
from polity_cli.core.transport.exchange.host import ReportHandler
from polity_cli.core.transport.exchange.listener import listen_tcp
from polity_cli.core.transport.questions import Topic
from polity_cli.core.wire.affiliation import Affiliation
from polity_cli.monitoring.reports.affiliation import AffiliationReporter
from polity_cli.monitoring.reports.inspector import Inspector
from polity_cli.monitoring.reports.serf_setup import SerfSetupReporter
from polity_cli.monitoring.reports.store import ReportStore
from polity_cli.roles.failover.service import FailoverService
from polity_cli.roles.run.halts import halt_topics, keep_clearing_halts
from polity_cli.roles.run.lender import RunFileService
from polity_cli.roles.run.releasing.abandoned_roles import keep_releasing
from polity_cli.serf.connection import format_address
from polity_cli.serf.types import Event
from polity_cli.services.shutdown.coordinator import ShutdownCoordinator
from polity_cli.services.units.dropins.guards import guarded_units
from polity_cli.system import systemd, systemd_signals
from polity_cli.system.stop import Stop
from polity_cli.system.threads import start_thread
lazy from polity_cli.monitoring.http.service import HttpService
lazy from polity_cli.monitoring.notify.service import NotifyService
lazy from polity_cli.roles.watch.watcher import AgentWatcher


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
    """Implements `AgentFeatures`. A reload replaces [roles.NAME], [watch], [http] and [notify].

    Failover stops at `leaving`, so that a node that is shutting down acquires no roles. The other components
    run until `stopping`.
    """

    def __init__(self, context: FeatureContext) -> None:
        self._context = context
        self._dialer = context.client.dialer
        self._notify_topics: dict[str, Topic] = {}
        """The questions that the notifier answers. It is updated in place, because the exchange keeps it."""
        self._node_topics: dict[str, Topic] = {}
        """The questions that can be answered once the node's name is known."""
        self._report_store = ReportStore()
        self._report_store.on_probation = context.on_probation
        self._node: str | None = None
        """Known from `start_as` on."""
        self._ledger_path: str | None = None
        """Known from the first `on_connected` on."""
        self._watcher: AgentWatcher | None = None
        self._http: HttpService | None = None
        self._http_settings: HttpSettings | None = None
        """The settings of `_http`. After a failed reload, the address may differ from the configured one."""
        self._accepted_address: tuple[str, int] | None = None
        """HTTP's address at start-up or after the latest reload, unless that failed. Any other is tested."""
        self._refusal = ""
        """Why the latest reload has left HTTP at its previous address, or ""."""
        self._report_store.http_error = self._http_error
        self._failover_thread = _ComponentThread("failover", context.leaving)
        self._watch_thread = _ComponentThread("watcher", context.stopping)
        self._http_thread = _ComponentThread("http", context.stopping)
        self._notify_thread = _ComponentThread("notify", context.stopping)

    @property
    def _settings(self) -> Settings:
        return self._context.client.settings

    def affiliation(self, node: str, voter_tags: VoterTags) -> Callable[[], Affiliation]:
        self._report_store.is_leaving = lambda: voter_tags.is_leaving
        reporter = AffiliationReporter(
            self._context.client, node, self._report_store, lambda: voter_tags.is_replaceable
        )
        self._node_topics.update(reporter.topics)
        return reporter.current

    def delay_shutdown(self) -> None:
        coordinator = ShutdownCoordinator(self._context.client, self._report_store, systemd.notify_if_service)
        if systemd.is_running() and os.geteuid() == 0:  # systemd's socket accepts only root
            systemd_signals.listener.subscribe(coordinator.on_systemd_signal)
            self._report_store.delays_shutdown = True
        coordinator.run(self._context.leaving, self._context.stopping)

    def start(self) -> None:
        self._restart_failover(self._settings)
        self._restart_watcher(self._settings)
        self._restart_http(self._settings)
        self._accepted_address = _address_of(self._settings.http)

    def start_inspector(self, node: str) -> threading.Thread:
        added = partial(job_reports, self._settings)
        serf_setup = SerfSetupReporter(self._context.client, node)
        self._node_topics.update(serf_setup.topics)
        inspector = Inspector(
            self._report_store,
            self._settings,
            node,
            self._context.load_settings,
            added,
            serf_setup.needs_token,
            guarded_units,
        )
        return start_thread("inspector", inspector.run, self._context.stopping)

    def start_as(self, node: str) -> None:
        self._node = node
        self._restart_notifier(self._settings, node)
        self._node_topics.update(halt_topics(self._settings, node))
        start_thread("orphans", keep_releasing, self._context.client, node, self._context.stopping)
        start_thread("halts", keep_clearing_halts, self._context.client, node, self._context.stopping)

    def reload(self, old: Settings) -> str:
        new = self._settings
        has_other_serf = destination(old) != destination(new)
        if has_other_serf or old.roles != new.roles:
            self._restart_failover(new)
        failure = self._reload_http(new, has_other_serf=has_other_serf)
        # These two also read other files, which may have changed.
        self._restart_watcher(new)
        if self._node is not None:
            self._restart_notifier(new, self._node)
        return failure

    def topics(self) -> MutableMapping[str, Topic]:
        job_output = output_topics(self._settings)
        return ChainMap(
            self._notify_topics, self._report_store.topics, self._node_topics, job_output, UNIT_TOPICS
        )

    def run_files(self, node: str) -> RunFileService:
        return RunFileService(self._settings.state_dir, self._settings.namespace, node)

    def open_report_channel(self) -> AbstractContextManager[ReportHandler]:
        return self._report_store.connection()

    def on_failed_vote(self) -> None:
        self._report_store.is_ledger_suspect = True

    def on_log_level(self) -> None:
        self._report_store.announce_log_level(self._settings.log_level)

    def on_reloaded(self, began_at: float) -> None:
        self._report_store.reloaded_at = began_at

    def set_serf_reachable(self, is_reachable: bool) -> None:
        self._report_store.set_serf_reachable(is_reachable)

    def _restart_failover(self, settings: Settings) -> None:
        self._failover_thread.end(COMPONENT_STOP_TIMEOUT_S)
        self._failover_thread.start(
            FailoverService(settings, self._failover_thread.stop, dialer=self._dialer).run
        )

    def _restart_watcher(self, settings: Settings) -> None:
        self._watch_thread.end(0)
        if self._watcher is not None:
            self._watcher.join()
        self._watcher = None
        if settings.watch is not None:
            watcher = AgentWatcher(settings, self._watch_thread.stop, self._dialer)
            watcher.start()
            self._watcher = watcher

    def _reload_http(self, new: Settings, *, has_other_serf: bool) -> str:
        """Apply [http], but never replace a working address by an unusable one. Return the failure, or ""."""
        is_listening = self._http is not None and not self._http.listen_error
        working = _address_of(self._http_settings) if is_listening else None
        http = new.http
        refusal = ""
        if http is not None and _address_of(http) != (working or self._accepted_address):
            refusal = self._test_address(http)
        self._accepted_address = None if refusal else _address_of(http)
        if not refusal:
            outcome = ""
        elif http is not None and working is not None:
            http = http._replace(host=working[0], port=working[1])
            outcome = f"It still listens at {format_address(*working)}"
        else:
            outcome = "It keeps trying"
        if has_other_serf or self._http is None or http != self._http_settings:
            self._restart_http(new._replace(http=http))
        self._refusal = refusal if working else ""
        if not refusal:
            return ""
        return (
            f"the agent {refusal}. {outcome}, and has applied the other settings. "
            "Correct `listen` in [http], and reload again"
        )

    def _test_address(self, http: HttpSettings) -> str:
        """Return why HTTP cannot listen at this address, or "". This may stop the present server."""
        try:
            listen_tcp(http.host, http.port).close()
        except OSError as error:
            has_same_port = self._http_settings is not None and self._http_settings.port == http.port
            if error.errno == errno.EADDRINUSE and has_same_port:
                self._stop_http()  # it may be in the way itself, as 127.0.0.1 is for 0.0.0.0
                return self._test_address(http)
            return _cannot_listen(http, error)
        return ""

    def _http_error(self) -> str:
        """Return why HTTP does not listen at the configured address, or "". Any thread may call this."""
        service, http = self._http, self._http_settings
        if service is not None and http is not None and (error := service.listen_error):
            return _cannot_listen(http, error)
        return self._refusal

    def _stop_http(self) -> None:
        if self._http is not None:
            self._http.stop()
        self._http = None
        self._http_settings = None
        self._http_thread.end(COMPONENT_STOP_TIMEOUT_S)

    def _restart_http(self, settings: Settings) -> None:
        self._stop_http()
        self._http_settings = settings.http
        if settings.http is not None:
            self._http = HttpService(settings, self._report_store, self._dialer)
            self._http_thread.start(self._http.run)
            if self._node is not None and self._ledger_path is not None:  # otherwise `on_connected` does this
                self._http.start_answering(self._node, self._ledger_path)
                self._http.is_answering.wait(COMPONENT_STOP_TIMEOUT_S)

    def _restart_notifier(self, settings: Settings, node: str) -> None:
        self._notify_thread.end(COMPONENT_STOP_TIMEOUT_S)
        self._notify_topics.clear()
        self._report_store.notify_error = self._report_store.heartbeat_error = lambda: ""
        if settings.notify is not None:
            service = NotifyService(
                settings, node, self._context.is_voter, self._notify_thread.stop, self._dialer
            )
            self._notify_topics.update(service.topics)
            self._report_store.notify_error = service.error
            self._report_store.heartbeat_error = service.heartbeat_error
            self._notify_thread.start(service.run)

    def on_connected(self, node: str, ledger_path: str) -> None:
        """Resume the components after the agent has connected or reconnected to Serf."""
        self._ledger_path = ledger_path
        if watcher := self._watcher:
            watcher.wake_up.wake_for_all()  # events may have been missed
        if http := self._http:
            http.start_answering(node, ledger_path)

    def on_event(self, event: Event) -> None:
        """Wake the components that follow changes of roles. This does not block."""
        if watcher := self._watcher:
            watcher.wake_up.wake_for_event(event, self._settings.namespace)
        if http := self._http:
            http.on_event(event)

    def stop(self) -> None:
        if http := self._http:
            http.stop()
        self._notify_thread.end(JOIN_TIMEOUT_S)
        self._failover_thread.end(JOIN_TIMEOUT_S)  # gives the thread time to kill its `only_if` commands
        if watcher := self._watcher:
            watcher.join()


def _address_of(http: HttpSettings | None) -> tuple[str, int] | None:
    return None if http is None else (http.host, http.port)


def _cannot_listen(http: HttpSettings, error: OSError) -> str:
    # `strerror` repeats the address in Python's syntax. The resolver's error numbers are negative.
    cause = os.strerror(error.errno) if error.errno and error.errno > 0 else "the host name is unknown"
    return f"cannot listen for HTTP at {format_address(http.host, http.port)}: {cause}"
