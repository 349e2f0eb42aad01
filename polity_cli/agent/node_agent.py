"""Provides `NodeAgent`, the part of the agent that needs the node's name and its ledger.

`daemon.py` builds it on the first connection to Serf, and hands it the events of that and all later ones.
"""

import threading
from collections import ChainMap
from contextlib import AbstractContextManager, ExitStack, closing, suppress
from functools import partial
from typing import NamedTuple

from polity_cli.agent.features import COMPONENT_STOP_TIMEOUT_S, JOIN_TIMEOUT_S, AgentFeatures
from polity_cli.agent.launch import AgentLaunch
from polity_cli.agent.setup_warnings import warn_about_unused_key
from polity_cli.agent.startup_checks import check_ledger
from polity_cli.agent.voter_state import VoterState
from polity_cli.core.client.client import Client
from polity_cli.core.client.connect import open_client
from polity_cli.core.client.first_list import awaits_trim
from polity_cli.core.client.former_ledgers import former_ledger_topics
from polity_cli.core.client.local import entered_record, node_name
from polity_cli.core.config.direct import DirectSettings
from polity_cli.core.config.paths import file_of
from polity_cli.core.config.settings import Settings
from polity_cli.core.consensus.messages import NO_POLITY
from polity_cli.core.membership.bootstrapper import Bootstrapper
from polity_cli.core.membership.group_rescue.follower import RescueFollower
from polity_cli.core.membership.leave_record import LeaveRecord
from polity_cli.core.membership.log_copier import LogCopier
from polity_cli.core.membership.maintainer import MembershipMaintainer
from polity_cli.core.membership.member_watch import MemberChanges, MemberWatch
from polity_cli.core.membership.record_follower import RecordFollower
from polity_cli.core.membership.tag_keeper import TagKeeper
from polity_cli.core.membership.voter_tags import VoterTags
from polity_cli.core.transport.announcements import asks_for_events, decode_announcement, is_epoch_notice
from polity_cli.core.transport.departures import departure_topics
from polity_cli.core.transport.direct import own_agent_unavailable
from polity_cli.core.transport.endpoint import Endpoint
from polity_cli.core.transport.exchange.host import ReportHandler
from polity_cli.core.transport.exchange.keyring import KeyWatch
from polity_cli.core.transport.exchange.server import Exchange
from polity_cli.core.transport.own_tag import OwnTag
from polity_cli.core.transport.serf_queries import VOTER_TAG
from polity_cli.core.transport.served_serf import ServedSerf, check_same_serf
from polity_cli.core.voter.departures import Departures
from polity_cli.core.voter.events import Voter
from polity_cli.core.voter.heartbeats import HeartbeatVoter
from polity_cli.core.voter.identity import Identity
from polity_cli.core.voter.ledger import Ledger, ledger_path
from polity_cli.errors import LedgerError, SerfError, SerfUnreachable
from polity_cli.serf.client import SerfClient
from polity_cli.serf.handlers import FILTER_ADVICE, describe_unfiltered
from polity_cli.serf.member_snapshot import SnapshotClient
from polity_cli.serf.process import bound_host
from polity_cli.serf.tags import tags_of
from polity_cli.serf.types import Event, QueryEvent, UserEvent
from polity_cli.system import systemd
from polity_cli.system.allocator import release_free_memory
from polity_cli.system.log import logger
from polity_cli.system.stop import Stop
from polity_cli.system.threads import start_thread

READY_TIMEOUT_S = 10.0
"""systemd waits this long at most for the voter to be ready, so that a machine also boots without Serf."""
_EXCHANGE_BUSY_TIMEOUT_S = 1.0
"""The exchange waits this long at most for a locked ledger, because it answers no reads meanwhile."""


class AgentParts(NamedTuple):
    """The parts of the agent that exist before Serf answers. `client.settings` is the current configuration.

    `reloading` is held during a reload. For the other fields, see `Agent`.
    """

    client: Client
    features: AgentFeatures
    maintainer: MembershipMaintainer
    state: VoterState
    served_serf: ServedSerf
    launch: AgentLaunch
    reloading: AbstractContextManager[object]
    leaving: Stop
    stopping: Stop
    sets_voter_tag: bool
    expect: int


def open_checked_ledger(settings: Settings, node: str) -> Ledger:
    """Open the node's ledger, and check that it can store votes. Raises LedgerError, including DiskFull."""
    path = ledger_path(settings.state_dir, settings.namespace, node)
    with ExitStack() as on_error:
        ledger = on_error.enter_context(closing(Ledger.open(path, node)))
        check_ledger(ledger)
        Identity(settings.state_dir, settings.namespace, node).follow()
        on_error.pop_all()
    return ledger


class NodeAgent:
    """Votes as `node`, and runs the threads that talk to other nodes. It implements `ExchangeHost`.

    The constructor starts nothing. Only the thread that has opened `ledger` may call `start`, `handle_event`
    and `close`.
    """

    def __init__(self, parts: AgentParts, node: str, ledger: Ledger) -> None:
        client, settings = parts.client, parts.client.settings
        namespace = settings.namespace
        self._parts = parts
        self._features = parts.features
        self._maintainer = parts.maintainer
        self._state = parts.state
        self._stopping = parts.stopping
        self._node = node
        self._ledger = ledger

        self._voter_list_follower = RecordFollower(client, parts.stopping, self._note_new_members)
        self._heartbeat_voter = HeartbeatVoter(self._wake_waiters)
        ledger.memory = self._heartbeat_voter.memory
        self._voter = Voter(
            ledger,
            namespace,
            Departures(settings.state_dir, namespace, node),
            on_change=self._wake_waiters,
            on_behind=self._voter_list_follower.fetch_soon,
            on_failure=parts.features.on_failed_vote,
        )
        self._tag = OwnTag(namespace, node)
        self._voter_tags = VoterTags(
            settings,
            node,
            may_vote=parts.sets_voter_tag,
            expect=parts.expect,
            record=LeaveRecord(settings, node),
        )
        self._tag_keeper = TagKeeper(self._connect_as_node, self._voter_tags, namespace, node)
        self._rescue_follower = RescueFollower(
            client, node, parts.features.affiliation(node, self._voter_tags)
        )
        self._log_copier = LogCopier(client, node, parts.stopping)
        self._bootstrapper = Bootstrapper(client, parts.leaving, may_bootstrap=parts.expect > 0)
        self._member_watch = MemberWatch(
            lambda: None if parts.state.is_voter else parts.state.voter_list, self._members_changed
        )

        self.voting_connection: SerfClient | None = None
        """The latest connection on which the voter has become ready."""
        self._is_renamed = False
        """Whether Serf has another node name than the ledger. No vote may be cast from then on."""
        self._has_tag_keeper_started = False
        self._voter_list_version = NO_POLITY, 0
        """The cluster ID and the epoch in the ledger, when the agent last looked."""
        self._announced_list = NO_POLITY, 0
        """The cluster ID and epoch of the latest announcement, until they are compared with the ledger."""
        # These two never return to None, so other threads may check them and then use them.
        self._exchange: Exchange | None = None
        """None until direct connections are turned on."""
        self._exchange_thread: threading.Thread | None = None
        self._ledger_threads: list[threading.Thread] = []
        """The threads that should close their connections to the ledger before the main thread does."""

    @property
    def _settings(self) -> Settings:
        return self._parts.client.settings

    def start(self) -> None:
        """Read the voter list, and start the threads that need the ledger but not Serf."""
        self._check_voter_list()
        self._ledger_threads = [
            start_thread("beats", self._heartbeat_voter.run, self._ledger.path, self._node, self._stopping),
            self._features.start_inspector(self._node),
        ]

    def close(self) -> None:
        """Stop the exchange, and close the ledger."""
        if self._exchange is not None and self._exchange_thread is not None:
            self._exchange.stop()
            self._exchange_thread.join(JOIN_TIMEOUT_S)
        if self._stopping.is_set():
            for thread in self._ledger_threads:
                thread.join(JOIN_TIMEOUT_S)
        self._ledger.close()

    def handle_event(self, serf: SerfClient, event: Event | None) -> None:
        """Handle an event from `serf`, or a pause between events if it is None. Raises SerfError."""
        if serf is not self.voting_connection and not self._is_renamed:
            self._start_voting(serf)
        if self._is_renamed:
            return
        if event is not None:
            self._voter.take(event, serf.respond, partial(self._may_vote, serf))
            self._features.on_event(event)
        else:
            release_free_memory()
        if isinstance(event, QueryEvent) and self._exchange is not None and asks_for_events(event.payload):
            self._exchange.want_events()
        self._voter.age_leases()
        self._check_voter_list()

    def apply_zone(self) -> None:
        """Put the configured zone into the node's tags."""
        self._tag_keeper.set_zone(self._settings.zone)

    def apply_direct_settings(self) -> None:
        """Move the direct port, or turn direct connections on or off. Hold `reloading` for this."""
        thread = self._exchange_thread
        if thread is None:  # `_start_threads` will read the settings
            return
        direct = self._settings.direct or DirectSettings()
        if self._exchange is not None and direct.enabled:
            self._exchange.move_port((direct.host, direct.port))
        elif self._exchange is not None:
            self._exchange.stop()
            thread.join(COMPONENT_STOP_TIMEOUT_S)
        if not thread.is_alive():
            self._exchange_thread = start_thread("exchange", self._exchange_messages)

    def _check_name(self, serf: SerfClient) -> str:
        """Return the node's name. If it has changed, stop voting with the old ledger, and restart."""
        node = node_name(serf)
        if node != self._node and not self._is_renamed:
            self._is_renamed = True
            logger.warning(
                "restarting with a new voter identity, because the Serf node name changed from %s to %s",
                self._node,
                node,
            )
            self._stopping.set()
            if self._exchange is not None:
                self._exchange.stop()
        return node

    def _may_vote(self, serf: SerfClient) -> bool:
        """Return whether this node has the voter tag, and is not a spare."""
        is_spare = self._parts.sets_voter_tag and not self._state.is_voter
        return not is_spare and self._tag.is_set(serf)

    def _check_voter_list(self) -> None:
        """Notice a voter list that has been announced, or that any local process has stored in the ledger."""
        with suppress(LedgerError):  # the voter reports it
            (cluster_id, epoch), self._announced_list = self._announced_list, (NO_POLITY, 0)
            me = self._ledger.me()
            if me.polity in (NO_POLITY, cluster_id) and epoch > me.epoch:
                self._voter_list_follower.fetch_soon()
            if self._voter_list_version != (me.polity, me.epoch):
                self._state.voter_list = entered_record(self._ledger)
                self._voter_list_version = me.polity, me.epoch
                self._bootstrapper.on_new_voter_list()
                self._log_copier.check_soon()
                self._note_new_members()

    def _members_changed(self, changes: MemberChanges) -> None:
        voters = self.listed_voters() or set()
        self._update_links()
        has_voter_tag = any(node.tags.get(self._settings.namespace) == VOTER_TAG for node in changes.records)
        if self._node in changes.nodes:
            self._note_new_members()
        elif voters & changes.nodes or has_voter_tag:
            self._rescue_follower.check_soon()
            self._maintainer.on_new_members()
            self._bootstrapper.on_new_members()
        if not self._state.is_voter and voters & changes.joined:
            self._voter_list_follower.fetch_soon()

    def _note_new_members(self) -> None:
        self._rescue_follower.check_soon()
        self._maintainer.on_new_members()
        self._bootstrapper.on_new_members()
        self._tag_keeper.check_soon()
        self._update_links()

    def _update_links(self) -> None:
        if self._exchange is not None:
            self._exchange.poll_soon()

    def _start_voting(self, serf: SerfClient) -> None:
        """Start the threads, if this is the first connection, and announce that the voter is ready."""
        self._check_name(serf)
        if self._is_renamed:
            return
        self._parts.served_serf.publish(serf, self._settings, self._node)
        # A call to Serf can fail between any two of these steps. The next connection does the remaining ones.
        if not self._has_tag_keeper_started:
            # Another cluster's agent may have started at the same moment.
            check_same_serf(serf, self._settings, self._node)
            self._start_tag_keeper(serf)
        self._tag = OwnTag(self._settings.namespace, self._node)  # a restarted Serf may have other tags
        self._state.set_is_voter(
            self._parts.sets_voter_tag or self._voter.votes(partial(self._tag.is_set, serf))
        )
        if self._exchange_thread is None:
            self._start_threads()
        warn_about_unused_key(serf, self._settings)
        if warning := describe_unfiltered(serf.stats().get("event_handlers", {})):
            logger.warning("%s. To prevent that, %s", warning, FILTER_ADVICE)
        start_thread("ready", self._report_ready)
        self.voting_connection = serf
        self._note_new_members()  # a Serf agent that has restarted may be alone, and lacks the tag
        self._features.on_connected(self._node, self._ledger.path)
        self._parts.launch.on_started()

    def _report_ready(self) -> None:
        """Report that the agent is ready once it has its tags, without which messages go through Serf."""
        self._tag_keeper.is_ready.wait(READY_TIMEOUT_S)
        if self._stopping.is_set():
            return
        own_agent_unavailable.clear()
        status = (
            f"voting as {self._node}"
            if self._state.is_voter or self._parts.sets_voter_tag
            else f"serving as the non-voter {self._node}"
        )
        # A new --vote node seems to be a non-voter until its tag is set. The maintainer fetches its list.
        if not self._state.is_voter and not (self._parts.sets_voter_tag and self._state.voter_list is None):
            self._voter_list_follower.fetch_soon()
        logger.info("%s with %s", status, self._ledger.path)
        systemd.notify_if_service(f"READY=1\nSTATUS={status}")

    def _start_tag_keeper(self, serf: SerfClient) -> None:
        """Set the tags. The ledger is checked by now: a tagged node that cannot vote blocks bootstrapping."""
        tags = tags_of(serf, self._node)
        if self._parts.launch.keeps_leave:
            self._voter_tags.resume_leave(tags)
        self._voter_tags.changes(tags)  # fails the start if the voter tag cannot be set
        self._has_tag_keeper_started = True
        self.apply_zone()
        start_thread("rescue", self._rescue_follower.run, self._stopping)
        start_thread("tags", self._tag_keeper.run, self._stopping)

    def _start_threads(self) -> None:
        """Start the threads that talk to other nodes."""
        start_thread("logs", self._log_copier.run)
        with self._parts.reloading:
            self._features.start_as(self._node)
            self._exchange_thread = start_thread("exchange", self._exchange_messages)
        start_thread("members", self._member_watch.run, self._connect, self._node, self._stopping)
        start_thread("rejoin", self._maintainer.reconnect_absent_voters)
        start_thread("voter-watch", self._maintainer.voter_watch.run, self._parts.leaving)
        start_thread("bootstrap", self._bootstrapper.run)
        start_thread("record", self._voter_list_follower.run)

    def _exchange_messages(self) -> None:
        """Answer the agents of other voters directly, and let this node's processes reach them."""
        direct = self._settings.direct or DirectSettings()
        namespace = self._settings.namespace
        state_dir = self._settings.state_dir
        node = self._node
        if not direct.enabled:
            self._tag_keeper.publish(None)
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
                self._rescue_follower.topics,
                self._log_copier.topics,
                self._member_watch.topics,
                departures,
                former_ledger_topics(self._settings, node),
            ),
        )
        key_watch = KeyWatch(self._connect, self._exchange.replace_token, lambda: self._state.is_voter)
        exchange_ended = Stop(self._stopping)
        start_thread("keys", key_watch.run, exchange_ended)
        self._exchange.run()
        exchange_ended.set()

    def _wake_waiters(self, key: str) -> None:
        if self._exchange is not None:
            self._exchange.notify(key)

    def _connect_as_node(self) -> SerfClient:
        """Connect to Serf, unless it has restarted under another name. That node must not get our tags."""
        with ExitStack() as on_error:
            serf = on_error.enter_context(self._connect())
            if self._check_name(serf) != self._node:
                raise SerfUnreachable(f"the Serf node name is no longer {self._node}")
            on_error.pop_all()
        return serf

    def _connect(self) -> SnapshotClient:
        return open_client(SnapshotClient, self._settings)

    # The methods of `ExchangeHost`.

    def open_voter(self) -> Voter:
        ledger = Ledger.open(self._ledger.path, self._node, busy_timeout_s=_EXCHANGE_BUSY_TIMEOUT_S)
        ledger.memory = self._heartbeat_voter.memory
        ledger.let_log_grow()  # the main thread's voter truncates the log
        namespace = self._settings.namespace
        return Voter(
            ledger, namespace, on_change=self._wake_waiters, on_failure=self._features.on_failed_vote
        )

    def connect_for_exchange(self) -> SerfClient:
        """Connect for the exchange, whose polls also detect a frozen Serf. The voter's stream stays open."""
        try:
            serf = self._connect_as_node()
        except SerfError:
            self._features.set_serf_reachable(False)
            raise
        self._features.set_serf_reachable(True)
        return serf

    def listed_voters(self) -> set[str] | None:
        return self._state.listed_voters()

    def bound_host(self, port: int) -> str:
        return bound_host(self._settings.rpc_addr, port)

    def publish(self, endpoint: Endpoint | None) -> None:
        self._tag_keeper.publish(endpoint)

    def connects_early(self) -> bool:
        return not awaits_trim(self._state.voter_list, self._settings.reconcile)

    def answer_heartbeat(self, message: bytes) -> bytes:
        return self._heartbeat_voter.answer(message)

    def open_report_channel(self) -> AbstractContextManager[ReportHandler]:
        return self._features.open_report_channel()

    def on_announcement(self, message: bytes) -> None:
        self._features.on_event(UserEvent(self._settings.namespace, 0, message, False))
        if (not self._state.is_voter or is_epoch_notice(message)) and (
            announcement := decode_announcement(message)
        ):
            self._announced_list = announcement.polity, announcement.epoch

    def on_link_lost(self) -> None:
        self._member_watch.expect_change()
