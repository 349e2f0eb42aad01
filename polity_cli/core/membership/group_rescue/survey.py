"""Asks the surviving nodes for their ledgers, notes (`notes.py`) and clusters (`wire/affiliation.py`)."""

from collections.abc import Collection, Iterator
from contextlib import suppress
from typing import NamedTuple

from polity_cli.core.client.affiliations import AFFILIATION_S, read_affiliations
from polity_cli.core.client.client import Client
from polity_cli.core.client.local import entered_record
from polity_cli.core.client.lost_majority import replaceable_in
from polity_cli.core.client.session import Session
from polity_cli.core.client.sightings import is_quorum_heard
from polity_cli.core.config.duration import DEFAULT_TIMEOUT_S
from polity_cli.core.consensus.group_rescue import Census, RescueNotes, Survivor, replaced_clusters
from polity_cli.core.consensus.voter_list import Enrolled, VoterList
from polity_cli.core.membership.group_rescue.notes import NoteStore
from polity_cli.core.membership.rescue import SurvivorLogs, all_registers
from polity_cli.core.operations.ping import is_unreachable
from polity_cli.core.operations.remote_ledgers import (
    LedgerExtract,
    ask_repeatedly,
    identify_directly,
    identify_through_serf,
    is_rolled_back,
    read_ledger,
    read_logs,
)
from polity_cli.core.transport import questions
from polity_cli.core.transport.port import Node
from polity_cli.core.transport.questions import Body, decode, encode
from polity_cli.core.wire.affiliation import Affiliation
from polity_cli.core.wire.fields import Garbled, array
from polity_cli.core.wire.rescue_notes import RESCUE, decode_node, decode_notes
from polity_cli.serf.member_status import MemberStatus
from polity_cli.system.clock import Deadline


class NoteReply(NamedTuple):
    """A node's notes, and the voters that it remembers as replaceable."""

    notes: RescueNotes
    replaceable: frozenset[str]


class Surveyor:
    """Sends the requests of one node. That node answers from its files, so it needs no running agent.

    Without a session, as when Serf is down, no other node answers. Every method may raise PolityError.
    """

    def __init__(self, store: NoteStore, session: Session | None) -> None:
        self.store = store
        self.node = store.node
        self._session = session

    def members(self) -> tuple[Node, ...]:
        return self._session.members() if self._session else ()

    def alive(self) -> set[str]:
        return {member.name for member in self.members() if member.status == MemberStatus.ALIVE}

    def is_unreachable(self, node: str) -> bool:
        """Return whether a node's Serf agent ignores pings. A live node answers them even without polity."""
        return self._session is not None and is_unreachable(self._session, node, Deadline(DEFAULT_TIMEOUT_S))

    def has_permanent_voter(self) -> bool:
        """Return whether Serf shows a permanent voter that is on this node's voter list."""
        with self.store.open_ledger() as ledger:
            voter_list = entered_record(ledger)
        permanent = self.permanent_nodes()
        return voter_list is not None and any(entry.node in permanent for entry in voter_list.voters)

    def permanent_nodes(self) -> set[str]:
        return {member.name for member in self.members() if member.votes and not member.auto}

    def ask_notes(self, nodes: Collection[str], request: Body) -> dict[str, NoteReply]:
        """Send a request of `NoteStore.answer`, and return the valid replies."""
        answers: dict[str, Body] = {}
        if session := self._session:
            answers = ask_repeatedly(
                session,
                set(nodes) - {self.node},
                lambda rest: session.ask_agents(rest, RESCUE, request, Deadline(AFFILIATION_S)),
            )
        if self.node in nodes:
            answers[self.node] = _as_received(self.store.answer(_as_received(request)))
        replies = {}
        for node, answer in answers.items():
            with suppress(Garbled):
                replaceable = frozenset(map(decode_node, array(answer.get("replaceable"))))
                replies[node] = NoteReply(decode_notes(answer.get("notes")), replaceable)
        return replies

    def census(self, nodes: Collection[str]) -> tuple[Census, set[str]]:
        """Survey these nodes and this one. Also returns the nodes whose answers are incomplete."""
        survivors = self.identify(nodes)
        replies = self.ask_notes(survivors, {})
        affiliations = self._affiliations(set(survivors))
        incomplete = (replies.keys() ^ affiliations.keys()) - {self.node}
        for node, reply in replies.items():
            survivors[node] = survivors[node]._replace(notes=reply.notes)
        for node, state in affiliations.items():
            if state.polity != survivors[node].polity:
                incomplete.add(node)
            else:
                survivors[node] = survivors[node]._replace(
                    has_quorum=state.has_quorum,
                    has_work=state.has_work,
                    has_pin=state.has_pin,
                    held_roles=state.held_roles,
                )

        if self._session is not None:
            survivors |= identify_through_serf(self._session, set(nodes) - survivors.keys())
        remembered = {*reply.replaceable for reply in replies.values()}
        replaceable = replaceable_in(self.members(), remembered)
        silent = self.alive() - survivors.keys()
        census = Census(survivors, frozenset(silent), frozenset(replaceable))
        return census._replace(rolled_back=self._rolled_back(census)), incomplete

    def identify(self, nodes: Collection[str]) -> dict[str, Survivor]:
        """Return the voter ID and the voter list of this node, and of those `nodes` whose agents answer."""
        others = identify_directly(self._session, set(nodes) - {self.node}) if self._session else {}
        with self.store.open_ledger() as ledger, ledger.snapshot():
            return {self.node: Survivor(ledger.me().voter, entered_record(ledger))} | others

    def hears_quorum(self, census: Census, voter_list: VoterList) -> bool:
        """Return whether a quorum is alive. Asks the agents, as Serf ignores a voter with a new address."""
        answers = {node: survivor.voter for node, survivor in census.survivors.items()}
        answers |= {entry.node: b"" for entry in census.rolled_back}  # like a node that has lost its ledger
        return self._session is not None and is_quorum_heard(self._session, voter_list, answers)

    def extract(self, node: str, voter_list: VoterList) -> LedgerExtract | None:
        """Read a survivor's ledger. Returns None if it is silent, or no longer uses this voter list."""
        if self._session is None or node == self.node:
            with self.store.open_ledger() as ledger:
                return LedgerExtract(all_registers(ledger), ledger.running_leases())
        return read_ledger(self._session, node, voter_list)

    def logs(self, census: Census, roles: Collection[str], deadline: Deadline) -> SurvivorLogs:
        """Read the other survivors' logs of these roles, as far as the deadline allows."""
        logs: SurvivorLogs = {role: [] for role in roles}
        if self._session is None:
            return logs
        others = {node: each for node, each in census.survivors.items() if each.notes and node != self.node}
        for cluster_id in replaced_clusters(census):
            nodes = {node for node, each in others.items() if each.polity == cluster_id}
            for role, log in read_logs(self._session, nodes, cluster_id, roles, deadline):
                logs[role].append(log)
        return logs

    def _rolled_back(self, census: Census) -> frozenset[Enrolled]:
        """Return the rolled-back voters, except those whose nodes are down or have a new ledger."""
        if self._session is None:
            return frozenset()
        live = {Enrolled(survivor.voter, node) for node, survivor in census.survivors.items()}
        for voter_list in census.clusters.values():
            live.update(entry for entry in voter_list.voters if entry.node in census.silent)
        return frozenset(entry for entry in live if is_rolled_back(self._session, entry))

    def _affiliations(self, nodes: set[str]) -> dict[str, Affiliation]:
        if self._session is None:
            return read_affiliations(self._ask_own_agent, nodes, Deadline(AFFILIATION_S))
        ask = self._session.ask_agents
        return ask_repeatedly(
            self._session, nodes, lambda rest: read_affiliations(ask, rest, Deadline(AFFILIATION_S)).items()
        )

    def _ask_own_agent(
        self, nodes: Collection[str], topic: str, body: Body, deadline: Deadline
    ) -> Iterator[tuple[str, Body]]:
        """Ask without Serf. The agent keeps its direct connections, so it may still hear from a quorum."""
        agent = Client.dialer.agent(self.store.settings, self.node)
        # `dict` serves as a `find_peers` that finds none, because their addresses would come from Serf.
        return questions.ask(agent, dict, nodes, questions.question(topic, body), deadline)


def _as_received(body: Body) -> Body:
    """Convert tuples to lists as the network does, because `wire.fields.array` rejects tuples."""
    return decode(encode(body)) or {}
