"""Defines the interface that every transport to the voters implements.

A transport may lose, delay, reorder and duplicate messages. Operations repeat a message until they have
enough answers, and handling it twice does no harm. A transport may therefore send one message over two
paths and return the answers of both.
"""

from collections.abc import Collection
from typing import NamedTuple, Protocol

from polity_cli.core.consensus.messages import Announce, Query, Read, Reply
from polity_cli.serf.member_status import MemberStatus
from polity_cli.system.host_port import split_port

GOSSIP_TICK_S = 0.2
"""Serf's gossip interval. Each round trip through Serf takes up to this long."""
ANSWER_S = 2.0
"""A short timeout for non-essential queries. It allows for one hook reply and one lost query."""
LEAVING = "leaving"
"""The value of `Node.auto` after `polity leave`."""


class Received(NamedTuple):
    """An answer, and the node from which the transport received it."""

    node: str
    reply: Reply


class Node(NamedTuple):
    """A node as the failure detector knows it.

    `status` is a `MemberStatus` value. `votes` is True if the node has the voter tag.
    `address` is the node's gossip address, or empty if unknown. `expects` is the number of voters that
    `polity init` on that node expects for bootstrapping, or 0. `auto` is the value of the tag that marks a
    replaceable node (`spares.py`), and is empty for any other node. `zone` is from `polity agent --zone`.
    """

    name: str
    status: str
    votes: bool
    address: str = ""
    expects: int = 0
    auto: str = ""
    zone: str = ""
    is_retired: bool = False
    """Whether `polity leave` has succeeded on the node, so that it has neither work nor a vote."""
    leaving_since: int = 0
    """The Unix time at which the node began to leave, or 0 if that is unknown."""

    @property
    def host(self) -> str:
        """The IP address in `address`. Agents compare that text, so it cannot get brackets for IPv6."""
        return split_port(self.address, has_port=True)[0]

    @property
    def may_be_spare(self) -> bool:
        """Whether the node is available as a spare, unless it is on the voter list."""
        return bool(self.auto) and not self.is_leaving and self.status == MemberStatus.ALIVE

    @property
    def is_leaving(self) -> bool:
        """Whether `polity leave` has been run on the node."""
        return self.auto == LEAVING

    @property
    def is_live_voter(self) -> bool:
        """Whether the node is alive and has the voter tag. It may not be on the voter list yet."""
        return self.votes and self.status == MemberStatus.ALIVE


class Addressing:
    """Tells a transport whom to ask, and what to attach. This base class knows nothing about the voters."""

    def choose_nodes(self, members: Collection[Node]) -> set[str]:
        """Select the recipients of a message among Serf's members. With none, the agent chooses them."""
        return set()

    def query_filter(self, members: Collection[Node]) -> set[str]:
        """Select the nodes that should answer a Serf query. With none, all of them do."""
        return set()

    def known_voters(self) -> set[str]:
        """Return the nodes that the operation needs even if they lack the voter tag."""
        return set()

    def is_quorum(self, nodes: Collection[str]) -> bool | None:
        """Return whether the voters on these nodes are a quorum, or None if the voter list is unknown."""
        return None

    def serial_entries(self) -> list[bytes]:
        """Return the serial numbers to add to each query; see `consensus/rollback.py`."""
        return []


class Network(Protocol):
    """Sends messages to the voters and receives their answers.

    `undecodable` counts answers that could not be decoded.
    """

    undecodable: int

    @property
    def answer_s(self) -> float:
        """How long voters currently take to answer, in seconds; 0 if not known yet."""

    @property
    def agent_delay_s(self) -> float:
        """How long the local agent has kept this session waiting, in seconds."""

    @property
    def message_bytes(self) -> int:
        """The current size limit of a message to all voters."""

    @property
    def may_be_unsent(self) -> bool:
        """Whether a message may still be on this node, in which case missing replies prove nothing."""

    def can_wait_for_agent(self) -> bool:
        """Return whether a process that holds no role is using its agent in a large cluster."""

    def allow_slow_agent(self, deadline_s: float) -> None:
        """Until `forget`, wait longer for a silent local agent, if `can_wait_for_agent`."""

    def ask(self, message: Query, *, again: bool) -> None:
        """Send a message to all voters. `again` is True if it was sent before."""

    def listen(self, timeout_s: float) -> Received | None:
        """Return the next answer to any message sent, or None after `timeout_s`."""

    def forget(self) -> None:
        """Stop expecting answers to earlier messages, because their operation is over."""

    def announce(self, news: Announce | Read) -> None:
        """Announce a chosen tenure or voter list to all nodes. There is no answer, and it may get lost."""

    def members(self) -> tuple[Node, ...]:
        """Return the nodes that the failure detector knows. Their status may be wrong."""
