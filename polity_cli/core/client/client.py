"""Provides `Client`, the long-lived object through which a process talks to the voters.

Callers borrow a `Session` for each task. Sessions are cheap and never become stale, because each is created
afresh on pooled connections (`connections.py`). The client keeps what the sessions learn: the voters' serial
numbers and the voter list.
"""

import os
import threading
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import closing, contextmanager, suppress
from functools import partial
from math import inf
from typing import Self
from weakref import WeakSet

from polity_cli.core.client.broadcast import Broadcaster, SystemRandomness, Watch
from polity_cli.core.client.connect import SERF_LIMIT_S, Dialer, destination
from polity_cli.core.client.connections import Connections, HolderTerms
from polity_cli.core.client.follow import Follower, Sources
from polity_cli.core.client.heartbeats import HeartbeatSender
from polity_cli.core.client.leases import save_end
from polity_cli.core.client.ledger_reader import LedgerReader
from polity_cli.core.client.records import VoterListRecords
from polity_cli.core.client.role_names import RoleNames
from polity_cli.core.client.session import DEFAULT_OPTIONS, Session, SessionOptions
from polity_cli.core.client.silent_voter import explain_missing_votes
from polity_cli.core.client.stale_nodes import StaleNodes
from polity_cli.core.config.settings import Settings
from polity_cli.core.consensus.messages import NO_POLITY
from polity_cli.core.consensus.places import Place
from polity_cli.core.consensus.rollback import ROLLED_BACK, Source
from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.core.transport import outcomes
from polity_cli.core.transport.serf_fallback import is_lost
from polity_cli.core.transport.served_serf import check_same_serf
from polity_cli.core.voter.schema import UnreadableLedger
from polity_cli.errors import LedgerError, NoQuorum, PolityError, SerfError, TwoPolities
from polity_cli.serf.client import SerfClient
from polity_cli.system.clock import monotonic
from polity_cli.system.disks import hung_disk
from polity_cli.system.forks import after_fork, check_for_fork
from polity_cli.system.greenlets import refuse_eventlet
from polity_cli.system.log import logger
from polity_cli.system.stop import Stop

_SAVE_EVERY_S = 10.0
"""The interval between saves of serial numbers.

Each save takes the voter's write lock and a disk sync, and more recent numbers add little protection.
"""
_SAVE_TIMEOUT_S = 0.5
"""How long a save waits for the ledger's lock.

A command should not wait long for a locked ledger after it has printed its answer.
"""
_CACHE_S = 10.0
"""How long to cache data that rarely changes: role name spellings, serial numbers seen by other processes,
and the voter list on a node without a ledger.
"""
_MIN_POOL_SIZE = _POOL_SIZE_PER_SESSION = 4
"""The size limits of the connection pool, which grows with concurrent sessions and shrinks afterwards."""


class Client:
    """A thread-safe source of sessions. It connects on demand, so it can be created while Serf is down.

    `settings` may be replaced at any time. If `serf` is given, all sessions except those of a holder use that
    connection. Serial numbers are saved on `close`, and with `is_service` also periodically in a thread. If
    `uses_ledger` is False, sessions never wait for the disk. `dialer` replaces the default one.

    If the ledger is unreadable, sessions ask the other voters, and `warn` is called once.
    """

    dialer = Dialer()
    """Opens the connections. Only tests replace this default, for all clients at once."""

    def __init__(
        self,
        settings: Settings,
        *,
        serf: SerfClient | None = None,
        is_service: bool = False,
        uses_ledger: bool = True,
        warn: Callable[[str], None] = logger.warning,
        dialer: Dialer | None = None,
    ) -> None:
        check_for_fork()
        if dialer is not None:
            self.dialer = dialer
        self.settings = settings
        self._given_serf = self._serf = serf
        self._is_service = is_service
        self._uses_ledger = uses_ledger
        self._warn = warn
        self._has_warned = False
        self._is_ledger_unreadable = False
        """Whether the latest session found it so. Each session tries again, since the fault may be fixed."""
        self._is_closed = self._is_disk_hung = False
        self._voter_list: VoterList | None = None
        self._voter_list_seen_at_s = self._saved_s = self._refreshed_s = -inf
        self._spellings: dict[str, str] = {}
        self._serials: dict[Source, int] = {}
        self._node_with_unsaved_serials = ""
        """The local node's name while there are unsaved serial numbers, and otherwise empty."""
        self._reset_pool()
        _clients.add(self)

    def _reset_pool(self) -> None:
        self._lock = threading.Lock()
        self._idle: list[Connections] = []
        self._sessions = 0
        self._sources: dict[object, Sources] = {}

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        self.close()

    def close(self) -> None:
        """Save the serial numbers, which waits for the disk, and close the idle connections.

        Holders can still release their roles afterwards.
        """
        check_for_fork()
        with self._lock:
            self._is_closed = True
            idle = self._idle
            self._idle = []
            sources = self._sources
            self._sources = {}
        try:
            if self._node_with_unsaved_serials:
                self._sync_serials(self._node_with_unsaved_serials)
        finally:
            for connections in idle:
                connections.close()
            for source in sources.values():
                source.close()
            if self._serf is not None and self._serf is not self._given_serf:
                self._serf.close()

    def avoid_hung_disk(self, limit_s: float) -> bool:
        """Stop using the local ledger if a write takes longer than `limit_s`. Returns True if so."""
        if self.dialer.is_disk_hung(self.settings, limit_s):
            self._uses_ledger = False
            self._is_disk_hung = True
        return self._is_disk_hung

    def serf(self) -> SerfClient:
        """Return a Serf connection for the caller's own use, reconnecting if it was lost and Serf is back.

        The first call raises SerfError if Serf is down.
        """
        check_for_fork()
        old = self._serf
        if old is not None and (old is self._given_serf or self._is_closed or not is_lost(old)):
            return old
        try:
            new = self.dialer.serf(self.settings, SERF_LIMIT_S)
        except SerfError:
            if old is None:
                raise
            return old
        with self._lock:
            unwanted, self._serf = (old, new) if self._serf is old else (new, self._serf or new)
        if unwanted is not None:
            unwanted.close()
        return self._serf

    def replace_serf(self, serf: SerfClient) -> None:
        """Use this connection to Serf from now on. The owner of the old connection closes the new one."""
        check_for_fork()
        self.settings = self.settings._replace(
            rpc_addr=serf.addr, rpc_auth=serf.auth_key, rpc_user=serf.serf_user
        )
        with self._lock:
            self._serf = serf
            self._given_serf = self._given_serf and serf
            idle = self._idle
            self._idle = []
        for connections in idle:
            connections.close()

    @contextmanager
    def session(
        self,
        stop: Stop | None = None,
        limit_s: float = SERF_LIMIT_S,
        *,
        watch: Watch = lambda event: None,
        holding: HolderTerms | None = None,
        options: SessionOptions = DEFAULT_OPTIONS,
    ) -> Iterator[Session]:
        """Lend a session to this thread. Do not sleep for long in the block. Raises PolityError.

        `stop` ends an operation as if it had timed out. `limit_s` limits each call to Serf. `watch` gets the
        progress of operations.
        """
        check_for_fork()
        refuse_eventlet()  # a pooled connection may predate the patching
        connections = self._borrow(limit_s, holding)
        is_healthy = False
        try:
            # Pooled connections are checked too, because the agent may have started after them.
            if holding is None and not self._is_disk_hung:
                check_same_serf(connections.serf, connections.settings, connections.node)
            session = self._make_session(connections, stop or Stop(), watch, holding, options)
            try:
                yield session
            except PolityError as error:
                if holding is None:  # a holder cannot afford the delay
                    explain_missing_votes(session, error)
                raise
            finally:
                self._note_ledger_fault(session.ledger_reader)
                self._cache_session_state(session, is_holder=holding is not None)
            is_healthy = True
        except PolityError as error:
            is_healthy = not isinstance(error, SerfError | LedgerError)
            if isinstance(error, TwoPolities | NoQuorum):
                self._voter_list_seen_at_s = -inf
            raise
        finally:
            self._return_to_pool(connections, is_healthy)

    def follow(
        self,
        node: str,
        roles: Collection[str] | None,
        stop: Stop,
        *,
        with_queue: bool = False,
        place: Place | None = None,
    ) -> Follower:
        """Follow these roles, or all roles, without asking a quorum. `node` is this node. See `Follower`."""
        check_for_fork()
        settings = self.settings
        with self._lock:
            if (key := (destination(settings), node)) not in self._sources:
                self._sources[key] = Sources(self.dialer, settings, node)
            return Follower(self._sources[key], roles, stop, with_queue=with_queue, place=place)

    def heartbeat_sender(self, node: str) -> HeartbeatSender:
        """Return a heartbeat sender for one thread. `node` is the local node's name."""

        def serials(new: Mapping[Source, int]) -> Mapping[Source, int]:
            self._learn_serials(new, node, is_holder=True)
            return self._serials

        dialer = self.dialer
        return HeartbeatSender(
            lambda: dialer.link(dialer.agent(self.settings, node), node), SystemRandomness(), serials
        )

    def newest(self, known: VoterList) -> VoterList:
        """Return `known`, or a newer voter list of the same cluster if a session has seen one."""
        learned = self._voter_list
        return (
            learned if learned and learned.polity == known.polity and learned.epoch > known.epoch else known
        )

    def note_end(self, node: str, role: str, term: int, cluster_id: bytes) -> None:
        """Record with the local voter that all commands up to this term have exited. Needs no Serf agent."""
        with suppress(LedgerError), closing(self.dialer.ledger(self.settings, node)) as ledger:
            own = None
            with suppress(UnreadableLedger):  # the agent may have another state directory
                own = ledger.current()
            save_end(self.dialer.agent(self.settings, node), own, role, term, cluster_id)

    def read_disk(self, node: str) -> None:
        """Load the initial serial numbers for a client that does not use the ledger.

        This blocks on disk I/O.
        """
        self._sync_serials(node)

    def _borrow(self, limit_s: float, holding: HolderTerms | None) -> Connections:
        settings = self.settings
        with self._lock:
            self._sessions += 1
        connections = None
        try:
            while (connections := self._pop_idle(holding)) and not connections.prepare(
                settings, limit_s, holding
            ):
                connections.close()
            if connections is None:
                serf = None if holding else self._given_serf
                connections = Connections(self.dialer, settings, limit_s, holding, serf)
                connections.prepare(settings, limit_s, holding)
        except BaseException:
            self._return_to_pool(connections, is_healthy=False)
            raise
        return connections

    def _pop_idle(self, holding: HolderTerms | None) -> Connections | None:
        with self._lock:
            reusable = next((idle for idle in reversed(self._idle) if idle.suits(holding)), None)
            if reusable is not None:
                self._idle.remove(reusable)
        return reusable

    def _return_to_pool(self, connections: Connections | None, is_healthy: bool) -> None:
        unwanted: list[Connections] = []
        with self._lock:
            self._sessions -= 1
            if connections is not None:
                (self._idle if is_healthy else unwanted).append(connections)
            max_idle = 0 if self._is_closed else _MIN_POOL_SIZE + _POOL_SIZE_PER_SESSION * self._sessions
            while len(self._idle) > max_idle:
                unwanted.append(self._idle.pop(0))
        for connections in unwanted:
            connections.close()

    def _make_session(
        self,
        connections: Connections,
        stop: Stop,
        watch: Watch,
        holding: HolderTerms | None,
        options: SessionOptions,
    ) -> Session:
        ledger = self._open_ledger(connections)
        if monotonic() >= self._refreshed_s + _CACHE_S:
            # Other processes may have found a rollback.
            self._add_serials(ledger.read(lambda own: own.known_serials(), {}))
            self._spellings = {}
            self._refreshed_s = monotonic()
        node = connections.node
        counts = connections.file_of("counts")
        keeps_to_own = options.keeps_to_own_cluster and ledger.read(
            lambda own: own.me().polity != NO_POLITY, False
        )
        voters = Broadcaster(
            connections.network,
            watch=watch,
            stop=stop,
            remembered=self._serials,
            ignores_other_clusters=holding is not None or keeps_to_own,
            waits_for_agent=options.waits_for_agent,
            caller_deadline_s=options.caller_deadline_s,
            stale_nodes=StaleNodes(node, connections.ask_question),
            base_pace=holding.pace if holding else None,
            on_outcome=partial(outcomes.report, counts) if os.path.exists(counts) else None,
        )
        learned = self._voter_list
        is_reusable = holding is None and learned is not None and self._is_current(learned, ledger)
        records = VoterListRecords(
            voters,
            ledger,
            self.newest(holding.voter_list) if holding else None,
            node=node,
            send_to_agents=connections.send_to_agents,
            known=learned if is_reusable else None,
            samples_spares=self.dialer.samples_spares,
        )
        # A holder keeps the spelling under which it has won.
        spellings = {holding.role: holding.role} if holding and holding.role else self._spellings
        names = RoleNames(voters, records, ledger, node, spellings)
        return Session(connections, voters, ledger, records, names, options)

    def _open_ledger(self, connections: Connections) -> LedgerReader:
        if self._is_disk_hung:
            return LedgerReader(None, hung_disk(self.settings.state_dir))
        try:
            return LedgerReader(connections.ledger.current() if self._uses_ledger else None)
        except UnreadableLedger as error:
            return LedgerReader(None, error)

    def _note_ledger_fault(self, reader: LedgerReader) -> None:
        fault = reader.fault
        self._is_ledger_unreadable = fault is not None
        if isinstance(fault, UnreadableLedger) and not self._has_warned:
            self._has_warned = True
            self._warn(f"asking the other voters, because {fault}; {fault.hint}")

    def _is_current(self, learned: VoterList, ledger: LedgerReader) -> bool:
        me = ledger.read(lambda own: own.me(), None)  # much quicker than reading the record
        if me is None:
            return monotonic() < self._voter_list_seen_at_s + _CACHE_S
        return (me.polity, me.epoch) == (learned.polity, learned.epoch)

    def _cache_session_state(self, session: Session, *, is_holder: bool) -> None:
        if session.records.current is not None and session.voters.cluster_id_by_node:
            self._voter_list = session.records.current
            self._voter_list_seen_at_s = monotonic()
        self._learn_serials(session.voters.rollbacks.new_serials(), session.node, is_holder=is_holder)

    def _learn_serials(self, new: Mapping[Source, int], node: str, *, is_holder: bool) -> None:
        """Merge new serial numbers, and save them if due.

        Holders skip the periodic save, so that an idle service causes no disk writes.
        """
        now_s = monotonic()
        if new:
            self._add_serials(new)
            self._node_with_unsaved_serials = node
        may_save = not (is_holder and self._uses_ledger)
        is_due = may_save and self._node_with_unsaved_serials and now_s >= self._saved_s + _SAVE_EVERY_S
        if self._is_service and (is_due or ROLLED_BACK in new.values()):
            self._saved_s = now_s
            self.dialer.in_background("polity serials", partial(self._sync_serials, node))

    def _add_serials(self, seen: Mapping[Source, int]) -> None:
        with self._lock:  # sessions keep the old dictionary
            known = self._serials
            self._serials = known | {source: n for source, n in seen.items() if n > known.get(source, 0)}

    def _sync_serials(self, node: str) -> None:
        """Exchange serial numbers with the ledger. After a failure, only some rollbacks go undetected."""
        self._node_with_unsaved_serials = ""
        if self._is_disk_hung or self._is_ledger_unreadable:
            return
        with suppress(LedgerError), closing(self.dialer.ledger(self.settings, node, _SAVE_TIMEOUT_S)) as own:
            if ledger := own.current():
                self._add_serials(saved := ledger.known_serials())
                if new := {source: n for source, n in self._serials.items() if n > saved.get(source, 0)}:
                    ledger.remember(new)

    def _drop_inherited_connections(self) -> None:
        """Drop the inherited connections after a fork, because the parent is still using them."""
        for sources in self._sources.values():
            sources.news.close_inherited()
        _inherited.append((self._idle, self._sources, self._serf))
        self._serf = None
        self._given_serf = None
        self._node_with_unsaved_serials = ""
        self._reset_pool()


@contextmanager
def open_session(
    settings: Settings, limit_s: float = SERF_LIMIT_S, *, options: SessionOptions = DEFAULT_OPTIONS
) -> Iterator[Session]:
    """Open a session on a new client, for a command that needs only one session."""
    with Client(settings) as client, client.session(limit_s=limit_s, options=options) as session:
        yield session


def _after_fork() -> None:
    for client in _clients:
        client._drop_inherited_connections()


_clients: WeakSet[Client] = WeakSet()
_inherited: list[object] = []
after_fork(_after_fork)
