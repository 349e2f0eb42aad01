"""Implements the read-only request with which voters fetch each other's notification state and journal.

Without a quorum, spares notify too, because no voter may be left. In a large cluster, only the first few by
name join the voters in that. The others are *reserves*, so that no node has to poll all nodes.
"""

from collections.abc import Collection, Sequence
from typing import NamedTuple

from polity_cli.core.client.presumed_spares import presumed_spares
from polity_cli.core.client.session import Session
from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.core.transport.port import ANSWER_S, Node
from polity_cli.core.transport.questions import Body
from polity_cli.monitoring.notify.journal import Incident, Journal, incidents_in
from polity_cli.monitoring.notify.notifier import PeerState
from polity_cli.system.clock import Deadline, shuffled

TOPIC = "notify"
_STATE_KEY = "card"
"""The key of the `PeerState` in an answer, which other versions read too."""
EVEN_IF_IDLE = "even_if_idle"
"""Marks a request that non-voters and reserves answer too."""
_ACTIVE_SPARES = 3
"""How many spares notify without a quorum. With three, one can be down while another helps the leader."""
_ASKED_AT_ONCE = 8
"""How many nodes a reserve asks in each round of its search."""


class NotifyOrder(NamedTuple):
    """The live nodes with the voter tag. The `active` ones poll each other, and precede the `reserves`."""

    active: Sequence[str]
    reserves: Sequence[str] = ()

    @classmethod
    def of(cls, members: Collection[Node], voter_list: VoterList | None) -> NotifyOrder:
        reserves = [] if voter_list is None else presumed_spares(members, voter_list)[_ACTIVE_SPARES:]
        tagged = {node.name for node in members if node.is_live_voter}
        return cls(sorted(tagged.difference(reserves)), reserves)

    def ahead_of(self, reserve: str) -> list[str]:
        return [*self.active, *self.reserves[: self.reserves.index(reserve)]]


class Reserve:
    """Finds a node ahead of this one that has notifications, and copies its journal.

    If there is none, this node has to notify. The copy lets it send the all-clear if a rescue makes it a
    voter.
    """

    def __init__(self) -> None:
        self.source: str | None = None
        """The node that answered the latest request."""
        self._silent: set[str] = set()

    def is_first(self, ahead: Collection[str]) -> bool:
        """Return whether none of the nodes `ahead` has answered, although all of them were asked."""
        return self._silent.issuperset(ahead)

    def ask(
        self, session: Session, ahead: Sequence[str], digest: str
    ) -> tuple[dict[str, PeerState], list[Incident]]:
        """Ask the source, or else the next few nodes. The result is that of the function `ask`."""
        if self.source is not None and self.source in ahead:
            asked = [self.source]
        else:
            asked = shuffled(node for node in ahead if node not in self._silent)[:_ASKED_AT_ONCE]
        states, incidents = ask(session, asked, digest, even_if_idle=True)
        # The earliest node keeps the chain of copies short.
        self.source = next((node for node in ahead if node in states), None)
        self._silent = set() if states else self._silent.union(asked)
        return states, incidents


def living_voters(session: Session) -> list[str]:
    return [node.name for node in session.members() if node.is_live_voter]


def has_notifications(session: Session, node: str) -> bool:
    """Return whether a node's agent has read a [notify] table, even if other nodes send the messages."""
    states, _ = ask(session, [node], even_if_idle=True)
    return node in states


def answer(state: PeerState, journal: Journal, request: Body) -> Body:
    """Return the state, plus the journal if the request contains a digest that differs from ours."""
    is_known = request.get("digest") in (None, journal.digest)
    return {_STATE_KEY: state._asdict(), "incidents": [] if is_known else journal.data()}


def ask(
    session: Session, nodes: Collection[str], digest: str | None = None, *, even_if_idle: bool = False
) -> tuple[dict[str, PeerState], list[Incident]]:
    """Return the states of the nodes that notify, and the incidents of journals that differ from `digest`.

    Without a `digest`, return no incidents.
    """
    states = {}
    incidents: list[Incident] = []
    request = {"digest": digest, EVEN_IF_IDLE: even_if_idle}
    for node, body in session.ask_agents(nodes, TOPIC, request, Deadline(ANSWER_S)):
        fields = body.get(_STATE_KEY)
        if isinstance(fields, dict):
            states[node] = PeerState(*(fields.get(key) is True for key in PeerState._fields))
            incidents += incidents_in(body.get("incidents"))
    return states, incidents
