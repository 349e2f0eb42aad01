"""Finds the current voter list (the membership *record*), and tracks changes to it.

A node reads the list from its ledger if its voter has one. Otherwise it queries the voters.
"""

from collections.abc import Collection
from contextlib import suppress

from polity_cli.client import queries
from polity_cli.client.broadcast import Broadcaster
from polity_cli.client.cluster_choice import choose_cluster, may_be_from_stale_node
from polity_cli.client.local import entered_record
from polity_cli.client.setup_hints import missing_voters_hint
from polity_cli.consensus import epochs
from polity_cli.consensus.electorate import Electorate
from polity_cli.consensus.messages import NO_POLITY
from polity_cli.errors import LedgerError, NoQuorum, NotFounded
from polity_cli.serf.member_status import MemberStatus
from polity_cli.system.clock import Deadline
from polity_cli.transport.port import Node
from polity_cli.transport.spares import spares_in
from polity_cli.voter.handler import handle
from polity_cli.voter.ledger import Ledger
from polity_cli.wire import electorate_codec


class ElectorateRecords:
    """Keeps the newest voter list that a session knows in `current`.

    With a `pinned` list, the session stays with that cluster even if the local voter has joined another.
    """

    def __init__(self, voters: Broadcaster, ledger: Ledger | None, pinned: Electorate | None = None) -> None:
        self._voters = voters
        self._ledger = ledger
        self._is_pinned = pinned is not None
        self._is_fetched = False
        """The record came from other voters, and this node's voter has not been offered it yet."""
        self._not_bootstrapped: set[str] = set()
        """The nodes that have answered the latest `find` without a record."""
        self.current: Electorate | None = None
        if pinned is not None:
            self.reread(pinned)

    def stored(self) -> Electorate | None:
        """Return the current record without asking other nodes, or None if this node knows none."""
        if self.current is None and self._ledger is not None:
            self.current = entered_record(self._ledger)
        return self.current

    def choose_nodes(self, members: Collection[Node]) -> set[str]:
        """Return the recipients of the current operation's messages, or none if the agent may choose.

        The agent must not choose if there are replaceable nodes: its voter list lags during a change, and it
        would mistake a new voter for a spare.
        """
        if self.current is None or not any(node.auto for node in members):
            return set()
        tagged = {node.name for node in members if node.is_live_voter}
        listed = {entry.node for entry in self.current.voters}
        return (tagged - spares_in(members, self.current)) | listed | self._voters.recipients

    def known_voters(self) -> set[str]:
        """Return the nodes that are on the voter list, or on one that the current operation has used."""
        listed = self.current.voters if self.current else ()
        return {entry.node for entry in listed} | self._voters.recipients

    def is_quorum(self, nodes: Collection[str]) -> bool | None:
        """Return whether the voters on these nodes are a quorum, or None if there is no voter list."""
        if self.current is None:
            return None
        return self.current.has_quorum_on(nodes)

    def find(self, deadline: Deadline) -> Electorate | None:
        """Return the current voter list, fetching it if necessary. Returns None before the bootstrap."""
        if self.stored() is None:
            self._not_bootstrapped = set()
            fetched = queries.learn_electorate(
                self._voters, deadline=deadline, unfounded=self._not_bootstrapped
            )
            if fetched is not None:
                would_join = self._ledger is not None and self._ledger.me().polity == NO_POLITY
                if would_join or may_be_from_stale_node(self._voters, fetched):
                    fetched = choose_cluster(self._voters, fetched)
                self.current = fetched
                self._is_fetched = True
        return self.current

    def require(self, deadline: Deadline) -> Electorate:
        """Like `find`, but raise NotFounded before the bootstrap, or NoQuorum if that is uncertain."""
        electorate = self.find(deadline)
        if electorate is None:
            raise self._missing_record_error()
        return electorate

    def _missing_record_error(self) -> NotFounded | NoQuorum:
        """Return the error for a missing voter list.

        A voter that lost its ledger replies like one that was never bootstrapped, so one reply is not enough.
        """
        members = self._voters.network.members()
        tagged = {
            node.name
            for node in members
            if node.votes and node.status in (MemberStatus.ALIVE, MemberStatus.FAILED)
        }
        answered = sorted(self._not_bootstrapped)
        silent = sorted(tagged - self._not_bootstrapped)
        if silent:
            return (NoQuorum if len(silent) >= len(answered) else NotFounded)(
                f"no cluster state was found on {', '.join(answered)}, and {', '.join(silent)} did not "
                "answer",
                hint="run `polity doctor` on the nodes that did not answer, and try again. A node that has "
                "lost its ledger (its record of votes) gets the voter list from them; use `polity "
                "found` only for a new cluster",
            )
        if any(node.expects for node in members):
            return NotFounded("the cluster is not bootstrapped yet", hint=missing_voters_hint(members))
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

    def reread(self, known: Electorate) -> Electorate:
        """Switch to the ledger's voter list, unless `known` is newer or belongs to another cluster."""
        self.current = None
        own = self.stored()
        if own is None or own.polity != known.polity or own.epoch < known.epoch:
            own = known
        self.current = own
        return own

    def adopt(self, electorate: Electorate) -> None:
        """Switch to a newer voter list that is known to be chosen, and offer it to the local voter.

        The voter adopts the list even if it is not on it, because that stops it from taking part in another
        bootstrap. Otherwise new nodes could bootstrap a second cluster after the original voters have died
        and Serf has forgotten them.
        """
        if self.current is not None and electorate.epoch < self.current.epoch:
            return
        self.current = electorate
        if self._is_pinned:
            return  # the local voter may have left that cluster on purpose
        offers = epochs.offers(self._voters.rng.id(), electorate, electorate_codec, chosen=True)
        with suppress(LedgerError):  # the operation does not depend on the ledger
            if self._ledger is not None and self._ledger.me().epoch < electorate.epoch:
                for offer in offers:
                    handle(self._ledger, offer)

    def follow(self, asked: Electorate) -> None:
        """Adopt any newer voter list that the last operation saw. `asked` is the list it started with.

        Call this only if no other cluster has replied to the operation.
        """
        newest = self._voters.electorate or asked
        if newest != asked or self._is_fetched:
            self._is_fetched = False
            self.adopt(newest)
