"""Reconnects nodes in the cases where Serf would leave the cluster partitioned.

Serf stops retrying a join after its first success, never contacts a node that has left, and forgets a failed
node after a day. Each node therefore stores the voters' addresses, and tells Serf to join those that it does
not show as alive:

- A voter that sees a quorum contacts the other voters, except replaceable ones that have left. Their
  addresses may belong to another Serf cluster by now, and a join would merge the two.
- A voter or a spare without a quorum tries every address that it knows, including those in Serf's own files.
- A non-voter does the same, but only while it sees no voter at all, because voters contact each other.

A join also exchanges both sides' recent user events, and only the joining side can ignore them. A Serf that
has restarted without a snapshot handles them all again if it is joined. So a node with a quorum first leaves
time for the other's own join. A node without one cannot afford to wait. Nor can a node that has not seen the
other since it connected to Serf: after a rescue by the other, both sides would hold elections meanwhile.

A node that joined while a voter was absent asks the other nodes for that voter's address, because the two may
one day be needed for a quorum. Reconnecting decides nothing, so no safety guarantee depends on it.
"""

import os
import socket
from collections.abc import Collection, Iterator, Mapping, Sequence
from concurrent import futures
from contextlib import suppress
from functools import cached_property, partial
from typing import NamedTuple

from polity_cli.core.client.local import find_agent, node_name, stored_voter_list
from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.core.membership.absences import VoterMemory
from polity_cli.core.transport import questions
from polity_cli.core.transport.departures import DEPARTURES, payloads
from polity_cli.core.transport.endpoint import peers_of
from polity_cli.core.transport.port import Node
from polity_cli.core.transport.serf_queries import VOTER_TAG, node_filter, node_of
from polity_cli.core.transport.spares import spares_in
from polity_cli.core.voter.address_book import AddressBook
from polity_cli.core.voter.departures import ASKS_ADDRESS, NO, query_name
from polity_cli.core.voter.identity import Identity
from polity_cli.core.voter.ledger import ledger_path
from polity_cli.errors import BadInput, SerfRequestError, SerfTimeout
from polity_cli.serf.client import SerfClient
from polity_cli.serf.config import GOSSIP_PORT, SerfConfig, read_serf_config
from polity_cli.serf.connection import format_address, parse_address
from polity_cli.serf.member_status import MemberStatus
from polity_cli.serf.snapshot import SerfSnapshot, read_snapshot
from polity_cli.serf.types import Member, Response
from polity_cli.system import locks
from polity_cli.system.clock import Deadline, monotonic, shuffled
from polity_cli.system.log import logger, occurrence
from polity_cli.system.threads import run_in_thread

RETRY_S = 2.0
"""The delay between rounds of connection attempts. `polity init` sets the same for Serf's own retries."""
OWN_JOIN_S = 60.0
"""How long a voter whose port is open gets to join by itself. By default, Serf retries every 30 s."""
_MAX_PROBES = 16
"""Each connection attempt needs a thread, so a round in a large cluster tries only a random sample."""
_ANSWER_S = 1.5
"""The time for a node to accept a connection or to answer a query. TCP repeats a lost SYN after 1 s."""
_JOIN_S = 45.0
"""The timeout of a join.

A join queues behind Serf's `retry_join`, which waits 10 s for each of three silent addresses.
"""
_ASK_EVERY_S = 60.0
"""The minimum interval between queries for an address. Each reaches every node, and none may know it."""
_LOCK_TIMEOUT_S = 0.1
"""Longer than the hook takes to probe the lock."""


class SerfView(NamedTuple):
    """The cluster as the Serf agent of `node` shows it. `voter_list` is None if the node knows none."""

    node: str
    members: Sequence[Member]
    namespace: str
    voter_list: VoterList | None

    @property
    def alive(self) -> dict[str, str]:
        """The address of each node that is alive, this node included."""
        return {
            m.name: format_address(m.addr, m.port) for m in self.members if m.status == MemberStatus.ALIVE
        }

    @property
    def listed_voters(self) -> set[str]:
        return {e.node for e in self.voter_list.voters} if self.voter_list else set()

    @property
    def voters(self) -> set[str]:
        """The nodes that are on the voter list, or that are alive and may be added soon."""
        tagged = {m.name for m in self.members if m.tags.get(self.namespace) == VOTER_TAG}
        return self.listed_voters | (tagged & self.alive.keys())

    @property
    def has_quorum(self) -> bool:
        return self.is_quorum(self.alive)

    def is_quorum(self, nodes: Collection[str]) -> bool:
        return self.voter_list is not None and self.voter_list.has_quorum_on(nodes)

    @property
    def nodes(self) -> list[Node]:
        return [node_of(member, self.namespace) for member in self.members]

    @property
    def should_reconnect(self) -> bool:
        """Whether this node contacts absent voters, according to the rules at the top of this file."""
        if self.node in spares_in(self.nodes, self.voter_list):
            return False
        return self.node in self.voters or self.voters.isdisjoint(self.alive)


def updated(book: Mapping[str, str], view: SerfView) -> dict[str, str]:
    """Return the address book, updated with the voters' addresses from Serf.

    A former voter is dropped, because its address may go to another cluster. But a node without a quorum
    drops nothing: its voter list may be out of date.
    """
    voters = view.voters
    new = {name: address for name, address in book.items() if name in voters or not view.has_quorum}
    for member in view.members:
        if member.name in voters and (member.status == MemberStatus.ALIVE or member.name not in new):
            new[member.name] = format_address(member.addr, member.port)
    return new


class Rejoiner:
    """Maintains the local address book, and reconnects to absent voters. Close it after use."""

    def __init__(self, serf: SerfClient, state_dir: str, namespace: str) -> None:
        self._serf = serf
        self._namespace = namespace
        self._node = node_name(serf)
        Identity(state_dir, namespace, self._node).refuse_copy()  # a clone would displace the original
        self._ledger_path = ledger_path(state_dir, namespace, self._node)
        self._file = AddressBook(state_dir, namespace, self._node)
        self._memory = VoterMemory(state_dir, namespace, self._node)
        self._agent = find_agent(serf, state_dir, namespace, self._node)
        self._lock: int | None = None
        self._book: dict[str, str] = {}
        self._asked_s: dict[str, float] = {}
        self._probes: dict[str, futures.Future[list[str]]] = {}
        self._refusals = 0
        self._open_since_s: dict[str, float] = {}
        """When each absent voter's address began to accept connections, while this node had a quorum."""
        self._seen_voters: set[str] = set()
        """The nodes in the address book that Serf has listed during this connection, in any state."""
        self._has_met_quorum = False
        """Whether this Serf process has ever listed a quorum. Its restart would end the connection."""

    @property
    def awaits_voter(self) -> bool:
        """Whether an absent voter's port is open, and it still has time to join by itself."""
        return bool(self._open_since_s)

    def close(self) -> None:
        if self._lock is not None:
            os.close(self._lock)

    def try_lock(self) -> bool:
        """Try to take the rejoin lock. Returns False if another process holds it. Raises OSError."""
        if self._lock is None:
            self._lock = locks.acquire(self._file.lock_path, _LOCK_TIMEOUT_S)
            self._book = self._file.read()
        return self._lock is not None

    def view(self) -> SerfView:
        """Return the current view of the cluster. Raises SerfError."""
        voter_list = stored_voter_list(self._ledger_path, self._node)
        return SerfView(self._node, self._serf.members(), self._namespace, voter_list)

    def reconnect_absent(self) -> bool:
        """Update the address book, and try once to reach absent nodes. Returns whether there were any.

        Raises SerfError if Serf itself does not answer.
        """
        view = self.view()
        listed = {member.name for member in view.members}
        self._has_met_quorum |= view.is_quorum(listed)
        self._book = updated(self._book, view)
        self._seen_voters = (self._seen_voters | listed) & self._book.keys()
        avoided = self._voters_to_avoid(view)
        if view.should_reconnect:
            for name in view.listed_voters - self._book.keys() - avoided:
                if address := self._ask_for_address(name, view) or self._snapshot.addresses.get(name):
                    self._book[name] = address
        if self._book != self._file.read():
            with suppress(OSError):  # on a full disk, the copy in memory is still usable
                self._file.write(self._book)
        absent = self._addresses_to_try(view, avoided)
        if absent:
            logger.debug(
                "voter list: reconnecting to %s, because Serf shows only %s alive", absent, sorted(view.alive)
            )
        reachable = self._probe(absent, view.alive.values())
        self._join(self._take_due(reachable, view), view)
        return bool(absent)

    def _voters_to_avoid(self, view: SerfView) -> set[str]:
        """Return the replaceable voters that have left on purpose, unless the quorum needs them."""
        members = view.nodes
        replaceable = self._memory.replaceable(members, view.listed_voters) & view.listed_voters
        departed = {
            node.name
            for node in self._memory.with_forgotten(members, replaceable)
            if node.is_leaving or node.status in (MemberStatus.LEAVING, MemberStatus.LEFT)
        }
        return departed & replaceable if view.has_quorum else set()

    def _addresses_to_try(self, view: SerfView, avoided: Collection[str]) -> list[str]:
        """Return the addresses to try.

        Each source is sampled separately, so that a long list of other nodes cannot crowd out the voters.
        """
        if not view.should_reconnect:
            return []
        alive = view.alive
        sources = [
            [address for name, address in self._book.items() if name not in alive and name not in avoided]
        ]
        if not view.has_quorum and (sources[0] or view.listed_voters or len(alive) == 1):
            # A seed may be a host name, which follows a node to a new address.
            sources += [
                self._config.entries("retry_join"),
                self._config.entries("start_join"),
                self._snapshot.alive,
            ]
        others = [sorted(set(source) - set(alive.values())) for source in sources]
        return [*shuffled(source)[:_MAX_PROBES] for source in others]

    @cached_property
    def _config(self) -> SerfConfig:
        return read_serf_config(self._serf.addr)

    @cached_property
    def _snapshot(self) -> SerfSnapshot:
        """Serf's snapshot, which has addresses from before polity kept an address book."""
        rejoins = bool(self._config.text("rejoin_after_leave"))
        return read_snapshot(self._config.text("snapshot_path"), rejoin_after_leave=rejoins)

    def _ask_for_address(self, name: str, view: SerfView) -> str:
        if len(view.alive) == 1 or monotonic() < self._asked_s.get(name, -_ASK_EVERY_S) + _ASK_EVERY_S:
            return ""
        self._asked_s[name] = monotonic()
        payload = ASKS_ADDRESS + name.encode(errors="surrogateescape")
        peers = peers_of(self._serf, self._namespace)
        others = view.alive.keys() - {self._node}
        agents = sorted(others & peers.keys(), key=lambda node: node not in view.listed_voters)[:_MAX_PROBES]
        question = questions.question(DEPARTURES, {"payload": payload})
        direct = payloads(questions.ask(self._agent, lambda: peers, agents, question, Deadline(_ANSWER_S)))
        answers = set(direct.values())

        # A query starts unfiltered handlers, so it is only for voters that cannot be asked directly.
        silent = (others & view.listed_voters) - direct.keys()
        if answers <= {NO} and (silent or not direct):
            nodes = node_filter(silent, len(payload)) if direct else []
            query = query_name(self._namespace)
            with self._serf.query(query, payload, filter_nodes=nodes, timeout_s=_ANSWER_S) as records:
                answers = {record.payload for record in records if isinstance(record, Response)}
        return min(answers - {NO, b""}, default=b"").decode(errors="replace")

    def _probe(self, addresses: Collection[str], alive: Collection[str]) -> set[str]:
        """Return the resolved addresses that accept a connection.

        Serf joins one address at a time and waits 10 s for each, so silent addresses would hold up the rest.
        """
        for address in set(addresses) - self._probes.keys():
            self._probes[address] = run_in_thread("probe", partial(_listening_addresses, address, alive))
        # A name may take half a minute to look up. Its probe then counts in a later round.
        done = futures.wait(self._probes.values(), _ANSWER_S).done
        self._probes = {address: probe for address, probe in self._probes.items() if probe not in done}
        return {*probe.result() for probe in done}.difference(alive)

    def _take_due(self, reachable: set[str], view: SerfView) -> set[str]:
        """Return the addresses to join now, and keep timing the others."""
        now_s = monotonic()
        delayed = reachable & self._addresses_left_to_serf(view)
        since_s = {address: self._open_since_s.get(address, now_s) for address in delayed}
        self._open_since_s = {address: at_s for address, at_s in since_s.items() if now_s < at_s + OWN_JOIN_S}
        return reachable - self._open_since_s.keys()

    def _addresses_left_to_serf(self, view: SerfView) -> set[str]:
        """Return the addresses of the voters that first get time to join by themselves."""
        return {self._book[name] for name in self._seen_voters} if view.has_quorum else set()

    def _should_replay(self, addresses: Collection[str], view: SerfView) -> bool:
        """Return whether the local Serf should handle the user events that a join brings.

        Without a replay, Serf discards all events up to now for good, including those that it has missed.
        That is right only if it has restarted, and does not know which ones it has handled. Listing other
        members does not rule that out, because they may have restarted too.
        """
        return (
            self._has_met_quorum
            # Serf's own reconnect to a member replays. This also covers a node that has no voter list.
            or any(format_address(member.addr, member.port) in addresses for member in view.members)
            or view.is_quorum(self._snapshot.shared_events_with)
            or bool(self._config.text("replay_on_join"))
        )

    def _join(self, addresses: Collection[str], view: SerfView) -> None:
        """Make Serf join these addresses, for as long as the reason for that in `view` holds."""
        for address in shuffled(sorted(addresses)):
            # The agent caches `members`, which may not show the previous join yet.
            current = view._replace(members=self._serf.members_filtered())
            if not current.should_reconnect or (current.has_quorum and not view.has_quorum):
                return
            if address in current.alive.values():
                continue
            try:
                self._serf.join([address], self._should_replay(addresses, view), timeout_s=_JOIN_S)
            except (SerfRequestError, SerfTimeout) as error:
                self._refusals += 1
                text = " ".join(str(error).split())
                logger.warning("cannot rejoin %s: %s", address, text, extra=occurrence(self._refusals))
            else:
                logger.info("rejoined the node at %s", address)


def _listening_addresses(address: str, alive: Collection[str]) -> list[str]:
    """Resolve `address`, and return the addresses that accept connections, except those in `alive`."""
    result = []
    for host, port in _resolved(address):
        if (text := format_address(host, port)) not in alive:
            with suppress(OSError), socket.create_connection((host, port), _ANSWER_S):
                result.append(text)
    return result


def _resolved(address: str) -> Iterator[tuple[str, int]]:
    with suppress(BadInput, OSError, UnicodeError):
        host, port = parse_address(address.rpartition("/")[2], GOSSIP_PORT)  # Serf allows NODE/ADDRESS
        for *_, resolved in socket.getaddrinfo(host, port, type=socket.SOCK_STREAM):
            yield str(resolved[0]), port
