"""Finds the other agents among Serf's members."""

from collections.abc import Callable, Collection, Mapping
from typing import NamedTuple

from polity_cli.core.transport.endpoint import Endpoint, Peer, events_tag, tag_name
from polity_cli.core.transport.serf_queries import VOTER_TAG
from polity_cli.core.transport.spares import auto_tag
from polity_cli.errors import SerfError
from polity_cli.serf.client import SerfClient
from polity_cli.serf.member_status import MemberStatus
from polity_cli.serf.types import Member

ASK_STATUS = b"status of "
"""This prefix and a node's name ask another agent for the status of that node in its Serf.

No message to a voter starts with the prefix.
"""


class ClusterView(NamedTuple):
    """The result of a poll."""

    address: str
    """This node's address in Serf."""
    peers: Mapping[str, Peer]
    """The other agents that accept direct connections, by node."""
    unlinked: frozenset[str]
    """The voters that run no agent, or an agent without direct connections."""
    non_voters: frozenset[str]
    """The agents that are not on the voter list, and are spares or lack the voter tag. Includes this one."""
    bound: str = ""
    """The address that this node's Serf binds; empty if unknown."""
    alive: frozenset[str] = frozenset()
    down: frozenset[str] = frozenset()
    """The members that are not alive."""
    retired: frozenset[str] = frozenset()
    """The replaceable nodes that have left. Their addresses may belong to other machines by now."""
    unlisted: frozenset[str] = frozenset()
    """The `unlinked` nodes that are not on the voter list, such as a new one whose agent is starting."""
    wants_events: bool = False
    """Whether a live node has the tag that asks for announcements as Serf events."""
    addresses: Mapping[str, str] = frozendict()
    """The `Node.address` of each member that is alive or leaving."""


class Directory:
    """Makes the exchange's calls to Serf, and reconnects after an error. Not thread-safe.

    `listed_voters` returns the nodes on the voter list, or None if this node does not know them. `find_bound`
    gets Serf's advertised port, and returns `ClusterView.bound`. Every method may raise SerfError.
    """

    def __init__(
        self,
        connect: Callable[[], SerfClient],
        namespace: str,
        node: str,
        listed_voters: Callable[[], Collection[str] | None] = lambda: None,
        find_bound: Callable[[int], str] = lambda port: "",
    ) -> None:
        self._find_bound = find_bound
        self._bound: str | None = None
        self._connect = connect
        self._namespace = namespace
        self._node = node
        self._serf: SerfClient | None = None
        self._listed_voters = listed_voters
        self._inputs: object = None
        self._view: ClusterView | None = None

    def close(self) -> None:
        if self._serf is not None:
            self._serf.close()
        self._serf = self._bound = self._inputs = None

    def poll(self, outdated: Collection[Endpoint] = ()) -> ClusterView | None:
        """Find the other agents.

        An agent with an `outdated` endpoint counts only while its node is alive. Returns None if this node is
        not among Serf's members.
        """
        members = self._call(lambda serf: serf.members())
        inputs = members, self._listed_voters(), set(outdated)
        if inputs != self._inputs:
            self._view = self._view_of(members, outdated)
            self._inputs = inputs
        return self._view

    def _view_of(self, members: Collection[Member], outdated: Collection[Endpoint]) -> ClusterView | None:
        me = next((member for member in members if member.name == self._node), None)
        if me is None:
            return None
        tag = tag_name(self._namespace)
        tagged = {member.name for member in members if member.tags.get(self._namespace) == VOTER_TAG}
        peers = {}
        unlinked = set()
        for member in members:
            endpoint = Endpoint.of(member.tags.get(tag, ""))
            if member is me or member.status == MemberStatus.LEFT:
                continue
            if endpoint is not None and (member.status == MemberStatus.ALIVE or endpoint not in outdated):
                # Serf may be down on a node whose agent still answers.
                peers[member.name] = Peer(endpoint.host or member.addr, endpoint)
            elif member.status == MemberStatus.ALIVE and member.name in tagged:
                unlinked.add(member.name)
        if self._bound is None:
            self._bound = self._find_bound(me.port)
        labels = {member.name: member.tags.get(auto_tag(self._namespace), "") for member in members}
        non_voters = self._non_voters({me.name, *peers}, tagged, labels)
        alive = {member.name: member for member in members if member.status == MemberStatus.ALIVE}
        left = {member.name for member in members if member.status == MemberStatus.LEFT}
        return ClusterView(
            me.addr,
            peers,
            frozenset(unlinked),
            non_voters,
            self._bound,
            alive=frozenset(alive),
            down=frozenset(labels.keys() - alive.keys()),
            retired=frozenset(node for node in left if labels[node]),
            unlisted=frozenset(unlinked and unlinked.difference(self._listed_voters() or unlinked)),
            wants_events=any(events_tag(self._namespace) in member.tags for member in alive.values()),
            addresses={
                member.name: f"{member.addr}:{member.port}"
                for member in members
                if member.status in (MemberStatus.ALIVE, MemberStatus.LEAVING)
            },
        )

    def _non_voters(self, agents: set[str], tagged: set[str], labels: Mapping[str, str]) -> frozenset[str]:
        """Return the agents that do not vote. `labels` has each node's `Node.auto`.

        A node votes until it is removed from the voter list. Without a list, any tagged node may be a voter.
        """
        untagged = agents - tagged
        replaceable = {node for node in agents if labels[node]}
        if not untagged and not replaceable:
            return frozenset()
        listed = self._listed_voters()
        if listed is None:
            # This keeps many new nodes from all connecting to each other before any message is sent.
            return frozenset(untagged | (replaceable & {self._node}))
        return frozenset((untagged | replaceable).difference(listed))

    def status_of(self, node: bytes) -> bytes:
        """Return the status and address that Serf shows for a node."""
        name = node.decode(errors="replace")
        for member in self._call(lambda serf: serf.members()):
            if member.name == name:
                return f"{member.status} at {member.addr}".encode()
        return b"nowhere"

    def announce(self, message: bytes) -> None:
        """Send a user event, which also reaches hooks, watchers and nodes without a voter."""
        self._call(lambda serf: serf.event(self._namespace, message))

    def _call[T](self, request: Callable[[SerfClient], T]) -> T:
        self._serf = serf = self._serf or self._connect()
        try:
            return request(serf)
        except SerfError:
            self.close()
            raise
