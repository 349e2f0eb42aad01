"""`polity agent`: the long-running service of a node.

It answers the queries that the Serf agent receives, keeps the electorate in line with the cluster, and does
what the tables [watch] and [roles.NAME] of the configuration say.

Its voter keeps all state in the ledger, as the hook does. So an agent may run beside a hook, be killed at any
time, and continue after any number of restarts of Serf. While it is down, its voter is merely silent.
"""

import os
import socket
import sys
import threading
import time
from collections.abc import Callable
from contextlib import suppress

from polity_cli.client.connect import connect_to_agent, open_session
from polity_cli.client.local import node_name
from polity_cli.client.session import Session
from polity_cli.config.direct import DirectSettings
from polity_cli.config.paths import file_of
from polity_cli.config.settings import Settings
from polity_cli.errors import LedgerError, NotFounded, PolityError
from polity_cli.failover.service import FailoverService
from polity_cli.http.service import HttpService
from polity_cli.membership.reconcile import reconcile, take_charge
from polity_cli.run.left_over import give_back
from polity_cli.serf.client import SerfClient
from polity_cli.serf.follow import Change
from polity_cli.serf.types import Event
from polity_cli.system.log import log_to_stderr, logger, should_log
from polity_cli.system.shortage import end_on_shortage
from polity_cli.system.signals import on_stop_signal
from polity_cli.transport.endpoint import withdraw
from polity_cli.transport.exchange import Exchange
from polity_cli.transport.subscription import subscribe
from polity_cli.voter.departures import Departures, query_name
from polity_cli.voter.events import Voter
from polity_cli.voter.ledger import Ledger, ledger_path
from polity_cli.watch.poller import WakeUp
from polity_cli.watch.watcher import run_in_agent

_TICK_S = 1.0
"""The longest time between a signal and the beginning of the end."""
_BOOT_WAITS_S = 10.0
"""systemd waits for the first vote, but no longer than this, so that a machine boots without Serf too."""
_SWITCH_S = 0.00005
"""The longest wait of a thread for another one that computes. Python's 5 ms are as long as an election."""
_EXCHANGE_ENDS_S = 1.0
_EXCHANGE_WAITS_S = 1.0
"""The longest wait for other processes that use the ledger. Meanwhile the exchange passes no messages on."""
_FAILOVER_ENDS_S = 1.0
_WATCHER_ENDS_S = 10.0
"""Longer than a watcher needs to end a running command."""


class Agent:
    """The service. Only voting happens in the thread that calls `run`: it must not wait for anything else."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._started_s = time.monotonic()
        self._stopping = threading.Event()
        self._wake_up: WakeUp | None = None
        self._ledger: Ledger | None = None
        self._voter: Voter | None = None
        self._client: SerfClient | None = None
        self._http: HttpService | None = None
        self._exchange: Exchange | None = None
        self._exchanging: threading.Thread | None = None

    def run(self) -> None:
        """Run until SIGTERM or SIGINT. Raises LedgerError, SerfAuthError, SerfRequestError, BadInput."""
        on_stop_signal(lambda _: self._stopping.set())
        _start("reconcile", self._reconcile_electorate)
        failover = _start("failover", self._manage_failover) if self._settings.roles else None
        watcher = self._start_watcher() if self._settings.watch is not None else None
        if self._settings.http is not None:
            self._start_http()
        self._vote()
        if self._http is not None:
            self._http.stop()
        if failover is not None:
            failover.join(_FAILOVER_ENDS_S)  # it kills its `only_if` commands
        if watcher is not None:
            watcher.join(_WATCHER_ENDS_S)
        _log("stopped")

    def _vote(self) -> None:
        """Answer the queries of the Serf agent until told to stop."""
        try:
            subscribe(
                self._connect,
                self._settings.namespace,
                self._handle_event,
                stop=self._stopping,
                on_change=self._connection_changed,
                more=(f"query:{query_name(self._settings.namespace)}",),
                tick_s=_TICK_S,
            )
        finally:
            _notify_systemd("STOPPING=1")
            if self._exchange is not None and self._exchanging is not None:
                self._exchange.stop()
                self._exchanging.join(_EXCHANGE_ENDS_S)
            if self._ledger is not None:
                self._ledger.close()

    def _handle_event(self, client: SerfClient, event: Event | None) -> None:
        if client is not self._client:
            self._begin_to_vote(client)
        if event is not None and self._voter is not None:
            self._voter.take(event, client.respond)
            if self._wake_up is not None:
                self._wake_up.wake_for_event(event, self._settings.namespace)
            if self._http is not None:
                self._http.hear(event)

    def _begin_to_vote(self, client: SerfClient) -> None:
        """Open the ledger, if this is the first connection, and announce that the voter is ready."""
        node = node_name(client)
        if self._ledger is None:
            path = ledger_path(self._settings.state_dir, self._settings.namespace, node)
            self._ledger = Ledger.open(path, node)
            _check(self._ledger)
            departures = Departures(self._settings.state_dir, self._settings.namespace, node)
            self._voter = Voter(self._ledger, self._settings.namespace, departures)
            self._exchanging = _start("exchange", lambda: self._exchange_messages(node))
        _log(f"voting as {node} with {self._ledger.path}")
        _notify_systemd(f"READY=1\nSTATUS=voting as {node}")
        self._client = client
        if self._wake_up is not None:
            self._wake_up.wake_for_all()  # events may have been missed
        if self._http is not None:
            self._http.begin(node, self._ledger.path)

    def _exchange_messages(self, node: str) -> None:
        """Answer the agents of other voters directly, and let this node's processes reach them."""
        direct = self._settings.direct or DirectSettings()
        namespace, state_dir = self._settings.namespace, self._settings.state_dir
        if not direct.enabled:
            with suppress(PolityError), self._connect() as serf:
                withdraw(serf, namespace, node)
            return

        def open_voter() -> Voter:
            path = ledger_path(state_dir, namespace, node)
            ledger = Ledger.open(path, node, busy_timeout_s=_EXCHANGE_WAITS_S)
            ledger.let_log_grow()  # the voter that hears the announcements shortens it
            return Voter(ledger, namespace)

        self._exchange = Exchange(
            node=node,
            namespace=namespace,
            path=file_of(state_dir, namespace, node, "socket"),
            open_voter=open_voter,
            connect=self._connect,
            listen_on=(direct.host, direct.port),
        )
        self._exchange.run()

    def _connection_changed(self, change: Change) -> None:
        if not change.connected:
            _log(f"{change.error}; trying again in {change.retry_s:.1f} s")
            status = f"STATUS=serf is away: {change.error}"
            is_late = self._client is None and time.monotonic() >= self._started_s + _BOOT_WAITS_S
            _notify_systemd(f"READY=1\n{status}" if is_late else status)
        elif change.error is not None:
            _log(f"{change.error}")

    def _reconcile_electorate(self) -> None:
        """Keep the electorate in line with the cluster, and give back the roles of runs that were killed.

        This asks all voters in the Serf cluster, so it also finds and logs those of another polity.
        """
        every_s = self._settings.reconcile.tend_every_s
        failures = 0
        lock = None
        # The random part keeps agents that were started together from asking together.
        while every_s and not self._stopping.wait(every_s * (0.75 + 0.5 * _draw())):
            try:
                with open_session(self._settings, should_stop=self._stopping.is_set) as session:
                    lock = lock or take_charge(session, self._settings.state_dir)
                    try:
                        self._give_back_orphans(session)
                        reconcile(
                            session,
                            self._settings.reconcile,
                            state_dir=self._settings.state_dir,
                            wait=self._stopping.wait,
                        )
                    finally:
                        session.save_serials()
                failures = 0
            except NotFounded:
                continue
            except PolityError as error:
                failures += 1
                if should_log(failures):
                    times = "" if failures == 1 else f" ({failures} failures in a row)"
                    hint = f". {error.hint}" if error.hint else ""
                    _log(f"cannot reconcile the electorate{times}: {error}{hint}")

    def _give_back_orphans(self, session: Session) -> None:
        """Give back the roles of killed runs. An error does not prevent the reconciliation."""
        try:
            give_back(session, self._settings)
        except (PolityError, OSError) as error:
            _log(f"cannot give back the role of a run that was killed; trying again later: {error}")

    def _start_watcher(self) -> threading.Thread:
        """Report changes as the table [watch] says."""
        self._wake_up = wake_up = WakeUp()
        return _start(
            "watcher",
            lambda: run_in_agent(self._settings, wake_up=wake_up, stop=self._stopping),
        )

    def _manage_failover(self) -> None:
        """Take over the roles of the tables [roles.NAME] when that is due."""
        FailoverService(self._settings, wait=self._stopping.wait).run()

    def _start_http(self) -> None:
        """Answer HTTP where the table [http] says."""
        self._http = HttpService(self._settings)
        _start("http", self._http.run)

    def _connect(self) -> SerfClient:
        return connect_to_agent(self._settings)


def serve(settings: Settings) -> None:
    """Run an agent, and load the code that it may need later."""
    log_to_stderr("polity agent")
    end_on_shortage()
    sys.setswitchinterval(_SWITCH_S)
    Agent(settings).run()


def _start(name: str, work: Callable[[], None]) -> threading.Thread:
    thread = threading.Thread(target=work, name=name, daemon=True)
    thread.start()
    return thread


def _check(ledger: Ledger) -> None:
    """Raise LedgerError for a damaged or read-only ledger, with which this node must not claim to vote."""
    damages = ledger.check()
    if damages:
        raise LedgerError(
            f"the ledger {ledger.path} is damaged: {damages[0]}",
            hint="this node does not vote. Move the file away (keep it): the node becomes a new voter",
        )
    ledger.remember({})  # writes nothing, but fails if it could not


def _draw() -> float:
    """Return a random number between 0 and 1."""
    return int.from_bytes(os.urandom(2)) / 65536


def _log(text: str) -> None:
    logger.info(text)


def _notify_systemd(state: str) -> None:
    """Send a state to systemd (sd_notify(3)), if that has started the agent."""
    path = os.environ.get("NOTIFY_SOCKET")
    if not path:
        return

    address = "\0" + path[1:] if path.startswith("@") else path
    try:
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as channel:
            channel.sendto(state.encode(), address)
    except OSError as error:
        _log(f"cannot notify systemd: {error}")
