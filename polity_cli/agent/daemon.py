"""Starts the agent, keeps it connected to Serf, and handles signals and reloads.

The agent starts in two steps, because the ledger is named after the node, and only Serf knows that name:

1. `run` starts what needs no name: signal handling, reloads, the voter list's maintainer and the features.
2. The first connection to Serf opens the ledger and builds the `NodeAgent` (`node_agent.py`), which votes and
   talks to other nodes. Later connections reuse it.

One process votes under one name. If Serf returns with another, the agent stops, and `serve` re-executes it.
Everything that elections do not need is behind `AgentFeatures`.
"""

import os
import signal
import sys
import threading
from collections.abc import Callable
from contextlib import ExitStack, suppress
from itertools import count

from polity_cli.agent.dialer import AgentDialer
from polity_cli.agent.features import AgentFeatures, FeatureContext
from polity_cli.agent.launch import AgentLaunch
from polity_cli.agent.node_agent import READY_TIMEOUT_S, AgentParts, NodeAgent, open_checked_ledger
from polity_cli.agent.setup_warnings import warn_about_zone
from polity_cli.agent.startup_checks import check_address
from polity_cli.agent.voter_state import VoterState
from polity_cli.core.client.client import Client
from polity_cli.core.client.connect import check_reload, connect_to_serf, open_client
from polity_cli.core.client.local import node_name
from polity_cli.core.config.settings import Settings
from polity_cli.core.membership.maintainer import MembershipMaintainer
from polity_cli.core.transport.agent_lock import AgentLock
from polity_cli.core.transport.direct import own_agent_unavailable
from polity_cli.core.transport.serf_queries import leave_no_lock_file
from polity_cli.core.transport.served_serf import ServedSerf
from polity_cli.core.transport.subscription import subscribe
from polity_cli.core.voter.departures import query_name
from polity_cli.core.voter.ledger import Ledger
from polity_cli.core.voter.schema import DiskFull
from polity_cli.errors import PolityError, SerfError, SerfTimeout, SerfUnreachable
from polity_cli.serf.client import SerfClient
from polity_cli.serf.follow import Change
from polity_cli.serf.member_snapshot import SnapshotClient
from polity_cli.serf.types import Event
from polity_cli.system import reload_socket, systemd
from polity_cli.system.clock import monotonic, sleep, time
from polity_cli.system.log import log_to_stderr, logger, occurrence, set_level
from polity_cli.system.shortage import end_on_shortage
from polity_cli.system.signals import SERVICE_STOP_SIGNALS, handle_stop_signals, on_stop_signal
from polity_cli.system.stop import Stop
from polity_cli.system.threads import start_thread

_TICK_S = 1.0
"""The agent notices a stop signal within this time."""
_SIGNAL_DELAY_S = 0.01
"""The time allowed for the signal thread to handle a signal that has just arrived."""


class Agent:
    """Runs the daemon. The thread that calls `run` only votes, so that voting never waits for other work.

    `load_settings` reads the configuration again. With `sets_voter_tag`, the agent marks its node as a voter.
    `expect` is the number of such nodes with which the agents bootstrap a new cluster, or 0.
    """

    def __init__(
        self,
        settings: Settings,
        load_settings: Callable[[], Settings],
        assemble: Callable[[FeatureContext], AgentFeatures],
        launch: AgentLaunch,
        *,
        sets_voter_tag: bool = False,
        expect: int = 0,
    ) -> None:
        self._load_settings = load_settings
        self._launch = launch
        self._started_s = monotonic()
        self._reloading = threading.RLock()

        self.is_terminated = False
        """Whether SIGTERM or SIGINT has arrived. Any other stop is followed by a restart."""
        self._stopping = Stop()
        self._leaving = Stop(self._stopping)
        """Set by SIGTERM. During a shutdown, the agent may go on voting until `_stopping` is set too."""

        self._state = VoterState()
        self._lock = AgentLock(self._leaving, launch.log)
        self._served_serf = ServedSerf()
        self._client = Client(settings, is_service=True, dialer=AgentDialer())
        self._maintainer = MembershipMaintainer(
            settings, self._client, self._leaving, self._state.set_is_voter
        )
        self._features = assemble(
            FeatureContext(
                self._client,
                load_settings,
                lambda: self._state.is_voter,
                self._nodes_on_probation,
                self._leaving,
                self._stopping,
            )
        )
        self._parts = AgentParts(
            client=self._client,
            features=self._features,
            maintainer=self._maintainer,
            state=self._state,
            served_serf=self._served_serf,
            launch=launch,
            reloading=self._reloading,
            leaving=self._leaving,
            stopping=self._stopping,
            sets_voter_tag=sets_voter_tag,
            expect=expect,
        )
        self._serf_failures = 0
        """The attempts to connect to Serf that have failed in a row."""
        self._node_agent: NodeAgent | None = None
        """None until step 2. It never returns to None, so other threads may check it and then use it."""

    @property
    def _settings(self) -> Settings:
        return self._client.settings

    @property
    def _voting_connection(self) -> SerfClient | None:
        return None if self._node_agent is None else self._node_agent.voting_connection

    def run(self) -> None:
        """Run until SIGTERM or SIGINT, or until a restart is due.

        Raises LedgerError, SerfAuthError, SerfRequestError, BadInput.
        """
        with self._reloading:
            on_stop_signal(self._handle_signal, signal.SIGHUP)
            signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGHUP])  # blocked by `serve` before a restart
            start_thread("shutdown", self._follow_shutdown)
            reload_socket.listen(self._reload)
            self._launch.show_presence(self._settings, self._leaving.is_set)
            self._apply_log_level()
            serf_error = self._try_to_lock()
            start_thread("reconcile", self._maintainer.reconcile_voter_list)
            self._features.start()
        if isinstance(serf_error, SerfTimeout | SerfUnreachable):
            self._launch.on_started()
        self._vote()
        self._served_serf.withdraw()
        self._lock.release()
        self._features.stop()
        self._client.close()

    def _try_to_lock(self) -> SerfError | None:
        """Keep a second agent from starting anything. If Serf fails, `_connect_as_voter` locks later."""
        try:
            with connect_to_serf(self._settings, _TICK_S) as serf:
                self._lock.acquire(serf, self._settings, node_name(serf))
        except SerfError as error:
            return error
        return None

    def _handle_signal(self, number: int) -> None:
        if number == signal.SIGHUP:
            start_thread("reload", self._reload)
            return
        self.is_terminated = True
        if number == signal.SIGTERM and systemd.is_running():
            self._leaving.set()
        else:
            self._stopping.set()

    def _follow_shutdown(self) -> None:
        """Keep the voter running after SIGTERM for as long as stopping services need the quorum."""
        try:
            self._features.delay_shutdown()
        finally:
            self._leaving.wait()
            self._stopping.set()
        if (serf := self._voting_connection) is not None:
            with suppress(SerfError):
                serf.wake_streams()  # so that `subscribe` does not wait for its next tick

    def _reload(self) -> str:
        """Apply the current configuration. Returns the reason if all or part of it was rejected, or ""."""
        with self._reloading:
            began_at = time()
            try:
                new = self._load_settings()
                check_reload(self._settings, new, "`polity agent`")
                failure = self._apply_settings(self._settings, new)
            except PolityError as error:
                why = f"{error}. {error.hint}" if error.hint else str(error)
                logger.error("keeping the old configuration: %s", why)
                return why
            self._features.on_reloaded(began_at)
        if failure:
            logger.error("%s", failure)
        else:
            logger.info("the configuration was reloaded")
        return failure

    def _apply_settings(self, old: Settings, new: Settings) -> str:
        """Apply all settings that can be applied. Returns what has failed, or ""."""
        self._client.settings = new
        self._maintainer.on_reload(new)
        if self._node_agent is not None:
            self._node_agent.apply_zone()
        self._apply_log_level()
        failure = self._features.reload(old)
        if self._node_agent is not None:
            self._node_agent.apply_direct_settings()
        return failure

    def _apply_log_level(self) -> None:
        set_level(self._settings.log_level)
        self._features.on_log_level()

    def _vote(self) -> None:
        """Answer the queries of the Serf agent until a stop signal arrives."""
        try:
            subscribe(
                self._connect_as_voter,
                self._settings.namespace,
                self._handle_event,
                stop=self._stopping,
                on_change=self._connection_changed,
                more=(f"query:{query_name(self._settings.namespace)}",),
                tick_s=_TICK_S,
            )
        finally:
            own_agent_unavailable.set()
            is_restarting = self._stopping.is_set() and not self.is_terminated
            systemd.notify_if_service("RELOADING=1" if is_restarting else "STOPPING=1")
            if self._node_agent is not None:
                self._node_agent.close()

    def _handle_event(self, serf: SerfClient, event: Event | None) -> None:
        assert self._node_agent is not None  # `_connect_as_voter` has returned `serf`
        self._node_agent.handle_event(serf, event)

    def _nodes_on_probation(self) -> frozenset[str]:
        return self._maintainer.voter_watch.health.on_probation(self._state.listed_voters() or ())

    def _connection_changed(self, change: Change) -> None:
        self._features.set_serf_reachable(change.connected)
        if change.connected:
            self._serf_failures = 0
            if change.error is not None:
                logger.warning("%s", change.error)
        elif not self._stopping.is_set():
            self._served_serf.withdraw()
            self._serf_failures += 1
            extra = occurrence(self._serf_failures)
            logger.warning("%s; trying again in %.1f s", change.error, change.retry_s, extra=extra)
            self._report_waiting(f"the Serf agent is unreachable: {change.error}")

    def _report_waiting(self, reason: str) -> None:
        """Tell systemd why the agent does not vote. A long wait must not hold up the boot or --detach."""
        self._launch.on_started()
        is_late = self._voting_connection is None and monotonic() >= self._started_s + READY_TIMEOUT_S
        systemd.notify_if_service(f"READY=1\nSTATUS={reason}" if is_late else f"STATUS={reason}")

    def _connect_as_voter(self) -> SerfClient:
        with ExitStack() as on_error:
            serf = on_error.enter_context(open_client(SnapshotClient, self._settings))
            if self._node_agent is None:
                check_address(serf, self._settings.rpc_addr)
                node = node_name(serf)
                self._lock.acquire(serf, self._settings, node)
                # Before any event stream is open, because nothing would read it during the wait.
                ledger = self._open_ledger_when_disk_has_room(node)
                self._node_agent = NodeAgent(self._parts, node, ledger)
                self._node_agent.start()
            on_error.pop_all()
        return serf

    def _open_ledger_when_disk_has_room(self, node: str) -> Ledger:
        """Open the ledger, however long that takes. Raises SerfUnreachable if the agent stops meanwhile."""
        for attempt in count(1):
            try:
                return open_checked_ledger(self._settings, node)
            except DiskFull as error:
                logger.warning("%s; %s", error, error.hint, extra=occurrence(attempt))
                self._report_waiting(str(error))
            if self._stopping.wait(_TICK_S):
                break
        raise SerfUnreachable("stopped while waiting for disk space")


def serve(
    load_settings: Callable[[], Settings],
    assemble: Callable[[FeatureContext], AgentFeatures],
    launch: AgentLaunch,
    *,
    sets_voter_tag: bool = False,
    expect: int = 0,
) -> None:
    """Set this process up as a service, and run an agent in it."""
    settings = load_settings()
    log_to_stderr("polity agent")
    warn_about_zone(settings)
    end_on_shortage()
    leave_no_lock_file()
    own_agent_unavailable.set()
    agent = Agent(settings, load_settings, assemble, launch, sets_voter_tag=sets_voter_tag, expect=expect)
    agent.run()
    if not agent.is_terminated:
        # From here on, a stop signal kills the process, and SIGHUP stays pending for the restarted agent.
        handle_stop_signals(signal.SIG_DFL, SERVICE_STOP_SIGNALS)
        signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGHUP])
        sleep(_SIGNAL_DELAY_S)
    if not agent.is_terminated:
        os.execv(sys.executable, [sys.executable, *sys.orig_argv[1:]])
    logger.info("stopped")
