"""Runs the agent's voter and the threads that maintain the cluster, and handles signals and reloads.

The agent starts in two steps, because the ledger is named after the node, and only Serf knows that name:

1. `run` starts what needs no name: signal handling, reloads, the voter list's maintainer and the features.
2. The first connection to Serf opens the ledger (`_OwnVoter`), and then sets the tags and starts the threads
   that talk to other nodes (`_NodeTasks`). Later connections reuse both.

One process votes under one name. If Serf returns with another, the agent stops, and `serve` re-executes it.
Everything that elections do not need is behind `AgentFeatures`.
"""

import os
import signal
import sys
import threading
from collections import ChainMap
from collections.abc import Callable
from contextlib import AbstractContextManager, ExitStack, closing, suppress
from functools import partial
from itertools import count
from typing import NamedTuple

from polity_cli.agent.dialer import AgentDialer
from polity_cli.agent.features import COMPONENT_STOP_TIMEOUT_S, JOIN_TIMEOUT_S, AgentFeatures, FeatureContext
from polity_cli.agent.launch import AgentLaunch
from polity_cli.agent.setup_warnings import warn_about_unused_key, warn_about_zone
from polity_cli.agent.startup_checks import check_address, check_ledger
from polity_cli.core.client.client import Client
from polity_cli.core.client.connect import check_reload, connect_to_serf, open_client
from polity_cli.core.client.first_list import awaits_trim
from polity_cli.core.client.former_ledgers import former_ledger_topics
from polity_cli.core.client.local import entered_record, node_name
from polity_cli.core.config.direct import DirectSettings
from polity_cli.core.config.paths import file_of
from polity_cli.core.config.settings import Settings
from polity_cli.core.consensus.messages import NO_POLITY
from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.core.membership.bootstrapper import Bootstrapper
from polity_cli.core.membership.group_rescue.follower import RescueFollower
from polity_cli.core.membership.leave_record import LeaveRecord
from polity_cli.core.membership.log_copier import LogCopier
from polity_cli.core.membership.maintainer import MembershipMaintainer
from polity_cli.core.membership.member_watch import MemberChanges, MemberWatch
from polity_cli.core.membership.record_follower import RecordFollower
from polity_cli.core.membership.tag_keeper import TagKeeper
from polity_cli.core.membership.voter_tags import VoterTags
from polity_cli.core.transport.agent_lock import AgentLock
from polity_cli.core.transport.announcements import asks_for_events, decode_announcement, is_epoch_notice
from polity_cli.core.transport.departures import departure_topics
from polity_cli.core.transport.direct import own_agent_unavailable
from polity_cli.core.transport.endpoint import Endpoint
from polity_cli.core.transport.exchange.host import ReportHandler
from polity_cli.core.transport.exchange.keyring import KeyWatch
from polity_cli.core.transport.exchange.server import Exchange
from polity_cli.core.transport.own_tag import OwnTag
from polity_cli.core.transport.serf_queries import VOTER_TAG, leave_no_lock_file
from polity_cli.core.transport.served_serf import ServedSerf, check_same_serf
from polity_cli.core.transport.subscription import subscribe
from polity_cli.core.voter.departures import Departures, query_name
from polity_cli.core.voter.events import Voter
from polity_cli.core.voter.heartbeats import HeartbeatVoter
from polity_cli.core.voter.identity import Identity
from polity_cli.core.voter.ledger import Ledger, ledger_path
from polity_cli.core.voter.schema import DiskFull
from polity_cli.errors import LedgerError, PolityError, SerfError, SerfTimeout, SerfUnreachable
from polity_cli.serf.client import SerfClient
from polity_cli.serf.follow import Change
from polity_cli.serf.handlers import FILTER_ADVICE, describe_unfiltered
from polity_cli.serf.member_snapshot import SnapshotClient
from polity_cli.serf.process import bound_host
from polity_cli.serf.tags import tags_of
from polity_cli.serf.types import Event, QueryEvent, UserEvent
from polity_cli.system import reload_socket, systemd
from polity_cli.system.allocator import release_free_memory
from polity_cli.system.clock import monotonic, sleep, time
from polity_cli.system.log import log_to_stderr, logger, occurrence, set_level
from polity_cli.system.shortage import end_on_shortage
from polity_cli.system.signals import SERVICE_STOP_SIGNALS, handle_stop_signals, on_stop_signal
from polity_cli.system.stop import Stop
from polity_cli.system.threads import start_thread

_TICK_S = 1.0
"""The agent notices a stop signal within this time."""
_READY_TIMEOUT_S = 10.0
"""systemd waits this long at most for the voter to be ready, so that a machine also boots without Serf."""
_SWITCH_INTERVAL_S = 0.00005
"""The thread switch interval on a voter.

While one thread is busy, for example copying 10,000 roles to new voters, the others wait this long for the
GIL after each system call. Python's default of 5 ms is as long as a whole election. A non-voter keeps the
default, because such frequent wake-ups would keep an overloaded machine overloaded.
"""
_DEFAULT_SWITCH_INTERVAL_S = sys.getswitchinterval()
_EXCHANGE_BUSY_TIMEOUT_S = 1.0
"""The exchange waits this long at most for a locked ledger, because it answers no reads meanwhile."""
_SIGNAL_DELAY_S = 0.01
"""The time allowed for the signal thread to handle a signal that has just arrived."""


class _OwnVoter(NamedTuple):
    """The open ledger and its voter, which only the main thread uses."""

    node: str
    ledger: Ledger
    voter: Voter


class _NodeTasks(NamedTuple):
    """The background tasks that need the node's name and a usable ledger."""

    tag_keeper: TagKeeper
    rescue_follower: RescueFollower
    log_copier: LogCopier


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
        self._settings = settings
        self._load_settings = load_settings
        self._sets_voter_tag = sets_voter_tag
        self._expect = expect
        self._launch = launch
        self._started_s = monotonic()
        self._reloading = threading.RLock()

        self.is_terminated = False
        """Whether SIGTERM or SIGINT has arrived. Any other stop is followed by a restart."""
        self._is_renamed = False
        """Whether Serf has another node name than the ledger. No vote may be cast from then on."""
        self._stopping = Stop()
        self._leaving = Stop(self._stopping)
        """Set by SIGTERM. During a shutdown, the agent may go on voting until `_stopping` is set too."""

        self._voter_list_version = NO_POLITY, 0
        """The cluster ID and the epoch in the ledger, when the agent last looked."""
        self._voter_list: VoterList | None = None
        """The voter list of that epoch."""
        self._announced_list = NO_POLITY, 0
        """The cluster ID and epoch of the latest announcement, until they are compared with the ledger."""
        self._is_voter = True
        """Whether this node was a voter when the agent last looked."""

        # Step 1.
        self._lock = AgentLock(self._leaving, launch.log)
        self._served_serf = ServedSerf()
        self._client = Client(settings, is_service=True)
        self._maintainer = MembershipMaintainer(settings, self._client, self._leaving, self._set_is_voter)
        self._voter_list_follower = RecordFollower(self._client, self._stopping, self._note_new_members)
        self._bootstrapper = Bootstrapper(self._client, self._leaving, may_bootstrap=expect > 0)
        self._member_watch = MemberWatch(
            lambda: None if self._is_voter else self._voter_list, self._members_changed
        )
        self._heartbeat_voter = HeartbeatVoter(self._wake_waiters)
        self._features = assemble(
            FeatureContext(
                self._client,
                load_settings,
                lambda: self._is_voter,
                self._nodes_on_probation,
                self._leaving,
                self._stopping,
            )
        )

        # Step 2. These never return to None, so other threads may check them and then use them.
        self._serf_failures = 0
        """The attempts to connect to Serf that have failed in a row."""
        self._own: _OwnVoter | None = None
        self._tasks: _NodeTasks | None = None
        self._exchange: Exchange | None = None
        self._exchange_thread: threading.Thread | None = None
        self._voting_connection: SerfClient | None = None
        self._tag: OwnTag | None = None
        self._ledger_threads: list[threading.Thread] = []
        """The threads that should close their connections to the ledger before the main thread does."""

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
        if self._voting_connection is not None:
            with suppress(SerfError):
                self._voting_connection.wake_streams()  # so that `subscribe` does not wait for its next tick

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
        self._settings = new
        self._client.settings = new
        self._maintainer.on_reload(new)
        if self._tasks is not None:
            self._tasks.tag_keeper.set_zone(new.zone)
        self._apply_log_level()
        failure = self._features.reload(old)
        if self._own is not None and self._exchange_thread is not None:
            self._apply_direct_settings(self._own.node, self._exchange_thread)
        return failure

    def _apply_log_level(self) -> None:
        set_level(self._settings.log_level)
        self._features.on_log_level()

    def _apply_direct_settings(self, node: str, thread: threading.Thread) -> None:
        """Move the direct port, or turn direct connections on or off."""
        direct = self._settings.direct or DirectSettings()
        if self._exchange is not None and direct.enabled:
            self._exchange.move_port((direct.host, direct.port))
        elif self._exchange is not None:
            self._exchange.stop()
            thread.join(COMPONENT_STOP_TIMEOUT_S)
        if not thread.is_alive():
            self._exchange_thread = start_thread("exchange", self._exchange_messages, node)

    def _check_name(self, serf: SerfClient) -> str:
        """Return the node's name. If it has changed, stop voting with the old ledger, and restart."""
        node = node_name(serf)
        if self._own is not None and node != self._own.node and not self._is_renamed:
            self._is_renamed = True
            logger.warning(
                "restarting with a new voter identity, because the Serf node name changed from %s to %s",
                self._own.node,
                node,
            )
            self._stopping.set()
            if self._exchange is not None:
                self._exchange.stop()
        return node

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
            if self._exchange is not None and self._exchange_thread is not None:
                self._exchange.stop()
                self._exchange_thread.join(JOIN_TIMEOUT_S)
            if self._stopping.is_set():
                for thread in self._ledger_threads:
                    thread.join(JOIN_TIMEOUT_S)
            if self._own is not None:
                self._own.ledger.close()

    def _handle_event(self, client: SerfClient, event: Event | None) -> None:
        if client is not self._voting_connection and not self._is_renamed:
            self._start_voting(client)
        if self._is_renamed:
            return
        assert self._own is not None
        if event is not None:
            self._own.voter.take(event, client.respond, partial(self._may_vote, client))
            self._features.on_event(event)
        else:
            release_free_memory()
        if isinstance(event, QueryEvent) and self._exchange is not None and asks_for_events(event.payload):
            self._exchange.want_events()
        self._own.voter.age_leases()
        self._check_voter_list(self._own.ledger)

    def _may_vote(self, serf: SerfClient) -> bool:
        """Return whether this node has the voter tag, and is not a spare."""
        is_spare = self._sets_voter_tag and not self._is_voter
        return not is_spare and self._tag is not None and self._tag.is_set(serf)

    def _check_voter_list(self, ledger: Ledger) -> None:
        """Notice a voter list that has been announced, or that any local process has stored in the ledger."""
        with suppress(LedgerError):  # the voter reports it
            (cluster_id, epoch), self._announced_list = self._announced_list, (NO_POLITY, 0)
            me = ledger.me()
            if me.polity in (NO_POLITY, cluster_id) and epoch > me.epoch:
                self._voter_list_follower.fetch_soon()
            if self._voter_list_version != (me.polity, me.epoch):
                self._voter_list = entered_record(ledger)
                self._voter_list_version = me.polity, me.epoch
                self._bootstrapper.on_new_voter_list()
                if self._tasks is not None:
                    self._tasks.log_copier.check_soon()
                self._note_new_members()

    def _nodes_on_probation(self) -> frozenset[str]:
        return self._maintainer.voter_watch.health.on_probation(self.listed_voters() or ())

    def _members_changed(self, changes: MemberChanges) -> None:
        voters = self.listed_voters() or set()
        self._update_links()
        has_voter_tag = any(node.tags.get(self._settings.namespace) == VOTER_TAG for node in changes.records)
        if self._own is not None and self._own.node in changes.nodes:
            self._note_new_members()
        elif voters & changes.nodes or has_voter_tag:
            self._check_for_rescue()
            self._maintainer.on_new_members()
            self._bootstrapper.on_new_members()
        if not self._is_voter and voters & changes.joined:
            self._voter_list_follower.fetch_soon()

    def _check_for_rescue(self) -> None:
        if self._tasks is not None:
            self._tasks.rescue_follower.check_soon()

    def _note_new_members(self) -> None:
        self._check_for_rescue()
        self._maintainer.on_new_members()
        self._bootstrapper.on_new_members()
        if self._tasks is not None:
            self._tasks.tag_keeper.check_soon()
        self._update_links()

    def _update_links(self) -> None:
        if self._exchange is not None:
            self._exchange.poll_soon()

    def _start_voting(self, client: SerfClient) -> None:
        """Start the threads, if this is the first connection, and announce that the voter is ready."""
        node = self._check_name(client)
        if self._is_renamed:
            return
        own = self._own
        assert own is not None
        self._served_serf.publish(client, self._settings, node)
        if self._tasks is None:  # another cluster's agent may have started at the same moment
            check_same_serf(client, self._settings, node)
        # A call to Serf can fail between any two of these steps. The next connection does the remaining ones.
        tasks = self._tasks or self._start_tag_keeper(client, node)
        self._tag = OwnTag(self._settings.namespace, node)
        self._set_is_voter(self._sets_voter_tag or own.voter.votes(partial(self._tag.is_set, client)))
        if self._exchange_thread is None:
            self._start_threads(node, tasks)
        warn_about_unused_key(client, self._settings)
        if warning := describe_unfiltered(client.stats().get("event_handlers", {})):
            logger.warning("%s. To prevent that, %s", warning, FILTER_ADVICE)
        start_thread("ready", self._report_ready, node, own.ledger.path, tasks.tag_keeper)
        self._voting_connection = client
        self._note_new_members()  # a Serf agent that has restarted may be alone, and lacks the tag
        self._features.on_connected(node, own.ledger.path)
        self._launch.on_started()

    def _report_ready(self, node: str, path: str, tag_keeper: TagKeeper) -> None:
        """Report that the agent is ready once it has its tags, without which messages go through Serf."""
        tag_keeper.is_ready.wait(_READY_TIMEOUT_S)
        if self._stopping.is_set():
            return
        own_agent_unavailable.clear()
        status = (
            f"voting as {node}"
            if self._is_voter or self._sets_voter_tag
            else f"serving as the non-voter {node}"
        )
        # A new --vote node seems to be a non-voter until its tag is set. The maintainer fetches its list.
        if not self._is_voter and not (self._sets_voter_tag and self._voter_list is None):
            self._voter_list_follower.fetch_soon()
        logger.info("%s with %s", status, path)
        systemd.notify_if_service(f"READY=1\nSTATUS={status}")

    def _start_tag_keeper(self, serf: SerfClient, node: str) -> _NodeTasks:
        """Set the tags. Check the ledger first: a tagged node that cannot vote blocks bootstrapping."""
        voter_tags = VoterTags(
            self._settings,
            node,
            may_vote=self._sets_voter_tag,
            expect=self._expect,
            record=LeaveRecord(self._settings, node),
        )
        tags = tags_of(serf, node)
        if self._launch.keeps_leave:
            voter_tags.resume_leave(tags)
        voter_tags.changes(tags)  # fails the start if the voter tag cannot be set
        rescue_follower = RescueFollower(self._client, node, self._features.affiliation(node, voter_tags))
        tag_keeper = TagKeeper(partial(self._connect_as, node), voter_tags, self._settings.namespace, node)
        self._tasks = _NodeTasks(tag_keeper, rescue_follower, LogCopier(self._client, node, self._stopping))
        tag_keeper.set_zone(self._settings.zone)
        start_thread("rescue", rescue_follower.run, self._stopping)
        start_thread("tags", tag_keeper.run, self._stopping)
        return self._tasks

    def _open_voter_when_disk_has_room(self, node: str) -> None:
        """Call `_open_ledger` until it succeeds. Raises SerfUnreachable if the agent is stopped meanwhile."""
        for attempt in count(1):
            try:
                self._open_ledger(node)
                return
            except DiskFull as error:
                logger.warning("%s; %s", error, error.hint, extra=occurrence(attempt))
                self._report_waiting(str(error))
            if self._stopping.wait(_TICK_S):
                raise SerfUnreachable("stopped while waiting for disk space")

    def _open_ledger(self, node: str) -> None:
        """Open and check the ledger, and start the heartbeat and inspector threads."""
        state_dir = self._settings.state_dir
        namespace = self._settings.namespace
        path = ledger_path(state_dir, namespace, node)
        with ExitStack() as on_error:
            ledger = on_error.enter_context(closing(Ledger.open(path, node)))
            ledger.memory = self._heartbeat_voter.memory
            check_ledger(ledger)
            self._check_voter_list(ledger)
            Identity(state_dir, namespace, node).follow()
            on_error.pop_all()
        voter = Voter(
            ledger,
            namespace,
            Departures(state_dir, namespace, node),
            on_change=self._wake_waiters,
            on_behind=self._voter_list_follower.fetch_soon,
            on_failure=self._features.on_failed_vote,
        )
        self._own = _OwnVoter(node, ledger, voter)
        self._ledger_threads = [
            start_thread("beats", self._heartbeat_voter.run, path, node, self._stopping),
            self._features.start_inspector(node),
        ]

    def _start_threads(self, node: str, tasks: _NodeTasks) -> None:
        """Start the threads that talk to other nodes, and so need this node's name."""
        start_thread("logs", tasks.log_copier.run)
        with self._reloading:
            self._features.start_as(node)
            self._exchange_thread = start_thread("exchange", self._exchange_messages, node)
        start_thread("members", self._member_watch.run, self._connect, node, self._stopping)
        start_thread("rejoin", self._maintainer.reconnect_absent_voters)
        start_thread("voter-watch", self._maintainer.voter_watch.run, self._leaving)
        start_thread("bootstrap", self._bootstrapper.run)
        start_thread("record", self._voter_list_follower.run)

    def _set_is_voter(self, votes: bool) -> None:
        if votes != self._is_voter:
            why = (
                "it is on the voter list, or has the voter tag"
                if votes
                else "it is not on the voter list, and has no voter tag"
            )
            logger.debug("voter list: this node %s, because %s", "votes" if votes else "does not vote", why)
        self._is_voter = votes
        sys.setswitchinterval(_SWITCH_INTERVAL_S if votes else _DEFAULT_SWITCH_INTERVAL_S)

    def _exchange_messages(self, node: str) -> None:
        """Answer the agents of other voters directly, and let this node's processes reach them."""
        direct = self._settings.direct or DirectSettings()
        namespace = self._settings.namespace
        state_dir = self._settings.state_dir
        tasks = self._tasks
        assert tasks is not None
        if not direct.enabled:
            tasks.tag_keeper.publish(None)
            return

        departures = departure_topics(Departures(state_dir, namespace, node).answer)
        self._exchange = Exchange(
            self,
            node=node,
            namespace=namespace,
            path=file_of(state_dir, namespace, node, "socket"),
            listen_on=(direct.host, direct.port),
            lender=self._features.run_files(node),
            topics=ChainMap(
                self._features.topics(),
                tasks.rescue_follower.topics,
                tasks.log_copier.topics,
                departures,
                former_ledger_topics(self._settings, node),
            ),
        )
        key_watch = KeyWatch(self._connect, self._exchange.replace_token, lambda: self._is_voter)
        exchange_ended = Stop(self._stopping)
        start_thread("keys", key_watch.run, exchange_ended)
        self._exchange.run()
        exchange_ended.set()

    def _wake_waiters(self, key: str) -> None:
        if self._exchange is not None:
            self._exchange.notify(key)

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
        is_late = self._voting_connection is None and monotonic() >= self._started_s + _READY_TIMEOUT_S
        systemd.notify_if_service(f"READY=1\nSTATUS={reason}" if is_late else f"STATUS={reason}")

    def _connect_as_voter(self) -> SerfClient:
        with ExitStack() as on_error:
            serf = on_error.enter_context(self._connect())
            if self._own is None:
                check_address(serf, self._settings.rpc_addr)
                node = node_name(serf)
                self._lock.acquire(serf, self._settings, node)
                # Before any event stream is open, because nothing would read it during the wait.
                self._open_voter_when_disk_has_room(node)
            on_error.pop_all()
        return serf

    def _connect_as(self, node: str) -> SerfClient:
        """Connect to Serf, unless it has restarted under another name. That node must not get our tags."""
        with ExitStack() as on_error:
            serf = on_error.enter_context(self._connect())
            if self._check_name(serf) != node:
                raise SerfUnreachable(f"the Serf node name is no longer {node}")
            on_error.pop_all()
        return serf

    def _connect(self) -> SnapshotClient:
        return open_client(SnapshotClient, self._settings)

    # The methods of `ExchangeHost`. The exchange starts after step 2.

    def open_voter(self) -> Voter:
        assert self._own is not None
        ledger = Ledger.open(self._own.ledger.path, self._own.node, busy_timeout_s=_EXCHANGE_BUSY_TIMEOUT_S)
        ledger.memory = self._heartbeat_voter.memory
        ledger.let_log_grow()  # the main thread's voter truncates the log
        namespace = self._settings.namespace
        return Voter(
            ledger, namespace, on_change=self._wake_waiters, on_failure=self._features.on_failed_vote
        )

    def connect_for_exchange(self) -> SerfClient:
        """Connect for the exchange, whose polls also detect a frozen Serf. The voter's stream stays open."""
        assert self._own is not None
        try:
            serf = self._connect_as(self._own.node)
        except SerfError:
            self._features.set_serf_reachable(False)
            raise
        self._features.set_serf_reachable(True)
        return serf

    def listed_voters(self) -> set[str] | None:
        voter_list = self._voter_list
        return None if voter_list is None else {entry.node for entry in voter_list.voters}

    def bound_host(self, port: int) -> str:
        return bound_host(self._settings.rpc_addr, port)

    def publish(self, endpoint: Endpoint | None) -> None:
        assert self._tasks is not None
        self._tasks.tag_keeper.publish(endpoint)

    def connects_early(self) -> bool:
        return not awaits_trim(self._voter_list, self._settings.reconcile)

    def answer_heartbeat(self, message: bytes) -> bytes:
        return self._heartbeat_voter.answer(message)

    def open_report_channel(self) -> AbstractContextManager[ReportHandler]:
        return self._features.open_report_channel()

    def on_announcement(self, message: bytes) -> None:
        self._features.on_event(UserEvent(self._settings.namespace, 0, message, False))
        if (not self._is_voter or is_epoch_notice(message)) and (
            announcement := decode_announcement(message)
        ):
            self._announced_list = announcement.polity, announcement.epoch

    def on_link_lost(self) -> None:
        self._member_watch.expect_change()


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
    Client.dialer = AgentDialer()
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
