"""Finds the current voter list (the membership *record*), and tracks changes to it.

A node reads the list from its ledger if its voter has one. Otherwise it queries the voters.
"""

from collections.abc import Collection, Iterator
from contextlib import contextmanager, suppress
from typing import NamedTuple

from polity_cli.core.client import queries
from polity_cli.core.client.agent_records import SendToAgents
from polity_cli.core.client.broadcast import Broadcaster
from polity_cli.core.client.cluster_choice import choose_cluster, may_be_from_stale_node
from polity_cli.core.client.large_groups import (
    NoList,
    awaits_cluster,
    sample_of,
    sample_voter_list,
    skipped_newcomers,
)
from polity_cli.core.client.ledger_reader import LedgerReader
from polity_cli.core.client.local import entered_record
from polity_cli.core.client.presumed_spares import presumed_spares
from polity_cli.core.client.setup_hints import missing_voters_hint
from polity_cli.core.consensus import epochs
from polity_cli.core.consensus.messages import NO_POLITY
from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.core.transport.port import Node
from polity_cli.core.transport.spares import has_live_quorum, spares_in
from polity_cli.core.voter.handler import handle
from polity_cli.core.wire import voter_list_codec
from polity_cli.errors import LedgerError, NoQuorum, NotFounded
from polity_cli.serf.member_status import MemberStatus
from polity_cli.system.clock import Deadline


class _NoRecord(NamedTuple):
    """The session has no voter list. Each use looks for one again."""


class _FetchedRecord(NamedTuple):
    """A list from other nodes. The local voter gets it only after an operation has met no other cluster."""

    voter_list: VoterList


class _SettledRecord(NamedTuple):
    """A list that the local voter has, has been offered, or is not to be offered."""

    voter_list: VoterList


class VoterListRecords:
    """Keeps the newest voter list that a session on `node` knows.

        _NoRecord       -> _SettledRecord   `stored` finds a list in the ledger
        _NoRecord       -> _FetchedRecord   `find` gets one from other nodes
        _FetchedRecord  -> _SettledRecord   `follow` or `adopt` offers it to the local voter
        any state       -> _SettledRecord   `reread` or `adopt` switches to a list that is at least as new

    Only `adopt` writes to the ledger. With a `pinned` list it never does, and the session stays with that
    cluster even if the local voter has joined another. `known` is a list from an earlier session. For
    `samples_spares`, see `spares`.
    """

    def __init__(
        self,
        voters: Broadcaster,
        ledger: LedgerReader,
        pinned: VoterList | None = None,
        *,
        node: str,
        send_to_agents: SendToAgents,
        known: VoterList | None = None,
        samples_spares: bool = False,
    ) -> None:
        self._sample_start = voters.rng.jitter() if samples_spares else None
        self._voters = voters
        self._ledger = ledger
        self._node = node
        self._send_to_agents = send_to_agents
        self._is_pinned = pinned is not None
        self._state: _NoRecord | _FetchedRecord | _SettledRecord = _NoRecord()
        self._choice_inputs: object = None
        self._choice: set[str] = set()
        self.current = known
        if pinned is not None:
            self.reread(pinned)

    @property
    def current(self) -> VoterList | None:
        """The list in use. One that is assigned here is not offered to the local voter."""
        return None if isinstance(self._state, _NoRecord) else self._state.voter_list

    @current.setter
    def current(self, voter_list: VoterList | None) -> None:
        self._state = _NoRecord() if voter_list is None else _SettledRecord(voter_list)

    def stored(self) -> VoterList | None:
        """Return the current record without asking other nodes, or None if this node knows none."""
        if isinstance(self._state, _NoRecord):
            self.current = self._read_ledger()
        return self.current

    def _read_ledger(self) -> VoterList | None:
        return self._ledger.read(entered_record, None)

    def spares(self, members: Collection[Node]) -> set[str]:
        """Return the nodes that need no messages although they have the voter tag.

        Without a live quorum there are none, unless this session `samples_spares`.
        """
        if self.current is None:
            return set()
        if self._sample_start is None or has_live_quorum(members, self.current):
            return spares_in(members, self.current)
        others = [node for node in presumed_spares(members, self.current) if node != self._node]
        return set(others) - sample_of(others, self._sample_start)

    def is_sampling(self, members: Collection[Node]) -> bool:
        """Return whether there is no live quorum, and this session still leaves out some spares."""
        if self.current is None or self._sample_start is None or has_live_quorum(members, self.current):
            return False
        return bool(self.spares(members))

    def query_filter(self, members: Collection[Node]) -> set[str]:
        """Return the nodes that should answer a Serf query, or none if all should.

        Without a quorum every spare answers a query. The filter applies only once the sample has shown that
        it answers, because a closed port may leave the query as the only way to find newer voters.
        """
        if not self.is_sampling(members):
            return set()
        has_sample_answered = self._voters.cluster_id_by_node.keys() - self.known_voters() - {self._node}
        return self.choose_nodes(members) if has_sample_answered else set()

    def choose_nodes(self, members: Collection[Node]) -> set[str]:
        """Return the recipients of the current operation's messages, or none if the agent may choose.

        The agent must not choose if there are replaceable nodes: its voter list lags during a change, and it
        would mistake a new voter for a spare.
        """
        # The transport asks after every reply, and choosing takes several passes over all members.
        inputs = tuple(members), self.current, set(self._voters.recipients)
        if inputs != self._choice_inputs:
            self._choice_inputs, self._choice = inputs, self._choose_nodes(members)
        return set(self._choice)

    def _choose_nodes(self, members: Collection[Node]) -> set[str]:
        if not any(node.auto for node in members):
            return set()
        if self.current is None:
            # A late node that accepted a bootstrap which then failed could not join as a spare.
            return set(self._voters.recipients)
        tagged = {node.name for node in members if node.is_live_voter}
        listed = {entry.node for entry in self.current.voters}
        skipped = self.spares(members) | skipped_newcomers(self._node, members, self.current)
        return (tagged - skipped) | listed | self._voters.recipients

    def known_voters(self) -> set[str]:
        """Return the nodes that are on the voter list, or on one that the current operation has used."""
        listed = self.current.voters if self.current else ()
        return {entry.node for entry in listed} | self._voters.recipients

    def is_quorum(self, nodes: Collection[str]) -> bool | None:
        """Return whether the voters on these nodes are a quorum, or None if there is no voter list."""
        if self.current is None:
            return None
        return self.current.has_quorum_on(nodes)

    def find(self, deadline: Deadline) -> VoterList | None:
        """Return the current voter list, fetching it if necessary. Returns None before the bootstrap."""
        found = self.stored() or self._fetch(deadline)
        return found if isinstance(found, VoterList) else None

    def require(self, deadline: Deadline) -> VoterList:
        """Like `find`, but raise NotFounded before the bootstrap, or NoQuorum if that is uncertain."""
        found = self.stored() or self._fetch(deadline)
        if isinstance(found, VoterList):
            return found
        if isinstance(found, NotFounded):
            self._ledger.check_readable()  # this node may be the only one that knows the cluster
        raise found

    @contextmanager
    def tracking(self, deadline: Deadline) -> Iterator[VoterList]:
        """Yield the voter list for a request, and afterwards adopt any newer list that the request saw.

        Nothing is adopted after an error, because the replies may have come from two clusters.
        """
        voter_list = self.require(deadline)
        yield voter_list
        self.follow(voter_list)

    def _fetch(self, deadline: Deadline) -> VoterList | NotFounded | NoQuorum:
        """Switch to the voter list of the other nodes. If those that answer have none, return the error."""
        members = self._voters.network.members()
        sampled: VoterList | NoList = NoList.ASK_ALL
        # Otherwise this is another user's command, which the agent passes only to the voters on its list.
        if self._ledger.ledger is not None or any(map(awaits_cluster, members)):
            sampled = sample_voter_list(self._voters, self._send_to_agents, deadline)
        if sampled is NoList.NOT_BOOTSTRAPPED:
            return _not_bootstrapped_yet(members)
        found = sampled if isinstance(sampled, VoterList) else self._ask_all(deadline)
        if isinstance(found, VoterList):
            self._state = _FetchedRecord(found)
        return found

    def _ask_all(self, deadline: Deadline) -> VoterList | NotFounded | NoQuorum:
        without_record: set[str] = set()
        fetched = queries.learn_voter_list(self._voters, deadline=deadline, without_cluster=without_record)
        if fetched is None:
            return self._missing_record_error(without_record)
        would_join = self._ledger.read(lambda ledger: ledger.me().polity == NO_POLITY, False)
        if would_join or may_be_from_stale_node(self._voters, fetched):
            return choose_cluster(self._voters, fetched)
        return fetched

    def _missing_record_error(self, without_record: set[str]) -> NotFounded | NoQuorum:
        """Return the error for a missing voter list.

        A voter that lost its ledger replies like one that was never bootstrapped, so one reply is not enough.
        """
        members = self._voters.network.members()
        tagged = {
            node.name
            for node in members
            if node.votes and node.status in (MemberStatus.ALIVE, MemberStatus.FAILED)
        }
        answered = sorted(without_record)
        silent = sorted(tagged - without_record)
        if silent:
            return (NoQuorum if len(silent) >= len(answered) else NotFounded)(
                f"no cluster state was found on {', '.join(answered)}, and {', '.join(silent)} did not "
                "answer",
                hint="run `polity doctor` on the nodes that did not answer, and try again. A node that has "
                "lost its ledger (its record of votes) gets the voter list from them; use `polity "
                "found` only for a new cluster",
            )
        if any(node.expects for node in members):
            return _not_bootstrapped_yet(members)
        if len(answered) == 1:
            return NotFounded(
                f"no cluster state was found on {answered[0]}, and Serf shows no other voter",
                hint=missing_voters_hint(members),
            )
        return NotFounded(
            "no polity cluster has been bootstrapped on these nodes",
            hint="if this cluster has worked before, do not bootstrap it again: run `polity doctor` on "
            "each voter to check its state directory. For a new cluster, run `polity found`, or let "
            "the first `polity elect ROLE` bootstrap the cluster",
        )

    def reread(self, known: VoterList) -> VoterList:
        """Switch to the ledger's voter list, unless `known` is newer or belongs to another cluster."""
        own = self._read_ledger()
        if own is not None and own.polity == known.polity and own.epoch >= known.epoch:
            self._state = _SettledRecord(own)
            return own
        if known != self.current:
            self._state = _SettledRecord(known)
        return known

    def adopt(self, voter_list: VoterList) -> None:
        """Switch to a newer voter list that is known to be chosen, and offer it to the local voter.

        The voter adopts the list even if it is not on it, because that stops it from taking part in another
        bootstrap. Otherwise new nodes could bootstrap a second cluster after the original voters have died
        and Serf has forgotten them.
        """
        if self.current is not None and voter_list.epoch < self.current.epoch:
            return
        self._state = _SettledRecord(voter_list)
        if self._is_pinned:
            return  # the local voter may have left that cluster on purpose
        offers = epochs.offers(self._voters.rng.id(), voter_list, voter_list_codec, chosen=True)
        with suppress(LedgerError):  # the operation does not depend on the ledger
            ledger = self._ledger.ledger
            if ledger is not None and ledger.me().epoch < voter_list.epoch:
                for offer in offers:
                    handle(ledger, offer)

    def follow(self, asked: VoterList) -> None:
        """Adopt any newer voter list that the last operation saw. `asked` is the list it started with.

        Call this only if no other cluster has replied to the operation.
        """
        newest = self._voters.voter_list or asked
        if newest != asked or isinstance(self._state, _FetchedRecord):
            self.adopt(newest)


def _not_bootstrapped_yet(members: Collection[Node]) -> NotFounded:
    return NotFounded("the cluster is not bootstrapped yet", hint=missing_voters_hint(members))
