"""Finds the electorate of a node's polity, founds the polity, and follows changes of the electorate.

A node whose voter has entered a record of the electorate finds it in its ledger. Other nodes ask the voters.
`session.py` adds the operations on roles.
"""

import os
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Self

from polity_cli.client.broadcast import Watch, deadline_of, left, two_polities
from polity_cli.client.explain import error_of_founding
from polity_cli.client.local import node_name
from polity_cli.client.operations import OperationRunner
from polity_cli.config.paths import file_of
from polity_cli.config.settings import namespace_words
from polity_cli.consensus import epochs
from polity_cli.consensus.bootstrap import BootstrapOutcome, BootstrapVerdict
from polity_cli.consensus.electorate import Electorate
from polity_cli.consensus.messages import NO_POLITY
from polity_cli.consensus.quorum import QuorumRule, SimpleMajority
from polity_cli.consensus.rollback import NO_CHECK
from polity_cli.errors import (
    BadInput,
    FoundingRefused,
    LedgerError,
    NoQuorum,
    NotFounded,
)
from polity_cli.serf.client import SerfClient
from polity_cli.transport.direct import connect
from polity_cli.transport.outcomes import report
from polity_cli.transport.port import Node
from polity_cli.voter.handler import handle
from polity_cli.voter.ledger import Ledger, ledger_path
from polity_cli.voter.schema import DiskFull
from polity_cli.wire import electorate_codec

DEFAULT_TIMEOUT_S = 15.0
_LEAST_VOTERS = 3
_REMEMBER_TIMEOUT_S = 0.5
_CHECK_TIMEOUT_S = 1.0


class LocalNode:
    """Access to the polity of a cluster through the local Serf agent.

    Not to be shared between threads; close it, or use `with`. `founded` is the record of the polity if it was
    founded through this object. `ledger` is None if this node has no ledger that this user can write. If an
    `electorate` is given, its polity is asked even if this node's voter belongs to another one by now.
    """

    def __init__(
        self,
        serf: SerfClient,
        *,
        namespace: str,
        state_dir: str,
        electorate: Electorate | None = None,
        watch: Watch = lambda event: None,
        should_stop: Callable[[], bool] = lambda: False,
    ) -> None:
        self.serf = serf
        self.namespace = namespace
        self.node = node_name(serf)
        self._electorate: Electorate | None = None
        self._learned: Electorate | None = None  # from the voters, and not yet offered to this node's own
        self.founded: Electorate | None = None
        self._names: dict[str, str] = {}
        """Names of roles as they were given, and as the voters know them; see `Session.name_of`."""
        self._elected: dict[str, str] = {}
        """If nodes have held a name in two forms: the form that is held, and the one to elect nodes into."""
        path = ledger_path(state_dir, namespace, self.node)
        readable = os.access(path, os.R_OK | os.W_OK)
        # Operations also work without the ledger, with more round trips.
        try:
            self.ledger = Ledger.open_existing(path, self.node, one_thread=False) if readable else None
        except DiskFull:
            self.ledger = None
        self._network = connect(serf, namespace, file_of(state_dir, namespace, self.node, "socket"))
        try:
            self.operations = OperationRunner(
                self._network,
                watch=watch,
                should_stop=should_stop,
                remembered=None if self.ledger is None else self.ledger.known_serials(),
            )
            self._network.serial_entries = self.operations.rollbacks.serial_entries
            if os.path.exists(counts := file_of(state_dir, namespace, self.node, "counts")):
                self.operations.on_outcome = partial(report, counts)
            self._is_bound = electorate is not None
            if electorate is not None:
                own = self._own_record()
                if own is None or own.polity != electorate.polity or own.epoch < electorate.epoch:
                    self._electorate = electorate
        except BaseException:
            self.close()  # a long-running process tries again and again, and must not leak descriptors
            raise

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        self.close()

    def close(self) -> None:
        self._network.close()
        if self.ledger is not None:
            self.ledger.close()

    @property
    def undecodable_answers(self) -> int:
        """The number of answers that could not be decoded, for example from another version of polity."""
        return self._network.undecodable

    @property
    def rolled_back(self) -> tuple[str, ...]:
        """The nodes whose voters were ignored because their ledgers were rolled back."""
        return tuple(sorted(self.operations.rollbacks.found))

    def remember_later(self) -> Callable[[], None]:
        """Return a function that saves the serials of other voters in this node's ledger.

        Call it after the outcome was reported, as it takes time. It also works after this object was closed.
        """
        serials = self.operations.rollbacks.new_serials()
        ledger, node = self.ledger, self.node

        def remember() -> None:
            if ledger is None or not serials:
                return
            with suppress(LedgerError):  # without the serials, some rollbacks may not be detected
                again = Ledger.open_existing(ledger.path, node, busy_timeout_s=_REMEMBER_TIMEOUT_S)
                if again is not None:
                    try:
                        again.remember(serials)
                    finally:
                        again.close()

        return remember

    def start_no_checks(self) -> None:
        """Tell the hooks to start no check of the electorate, because the caller changes it itself."""
        self._network.serial_entries = lambda: [NO_CHECK, *self.operations.rollbacks.serial_entries()]

    def keep_to_own_polity(self) -> None:
        """Ignore voters of another polity in the same Serf cluster, if this node belongs to a polity."""
        self.operations.passes_over_others = self.ledger is not None and self.ledger.me().polity != NO_POLITY

    def electorate(self, *, timeout_s: float = DEFAULT_TIMEOUT_S) -> Electorate:
        """Return the record of the electorate. Raises NotFounded if there is no polity."""
        found = self._known_electorate(timeout_s)
        if found is None:
            raise NotFounded(
                "nobody has founded a polity here",
                hint="found it with `polity found`; the first `polity elect ROLE` does so too",
            )
        return found

    def reread(self) -> Electorate:
        """Return the record of the electorate after another look at this node's own ledger.

        Raises NotFounded if there is no polity.
        """
        known = self.electorate()
        self._electorate = None
        own = self._own_record()
        if own is None or own.polity != known.polity or own.epoch < known.epoch:
            self._electorate = known
        return self._electorate or known

    def found(
        self,
        *,
        expect: int | None = None,
        rule: QuorumRule = SimpleMajority,
        timeout_s: float = DEFAULT_TIMEOUT_S,
    ) -> tuple[Electorate, bool]:
        """Found the polity with all members that have the voters' tag.

        Returns its record, and False if it was already founded. There must be at least `expect` voters; the
        default is the minimum of the rule, but at least 3. Raises FoundingRefused, which names the nodes that
        do not answer or are in the way, and OutcomeUnknown if the polity may be founded later.
        """
        deadline = deadline_of(timeout_s)
        known = self._own_record()
        if known is not None:
            return known, False
        members = self._network.members()
        candidates = [
            node for node in members if node.votes and node.status in ("alive", "failed", "leaving")
        ]
        # With one or two voters, none may ever fail. Such a polity must be asked for explicitly.
        expected = max(rule.min_votes, _LEAST_VOTERS) if expect is None else expect
        if len(candidates) < max(1, expected):
            names = ", ".join(node.name for node in candidates) or "none"
            raise FoundingRefused(
                f"founding needs at least {expected} voters, but Serf shows {len(candidates)}: {names}",
                hint="wait until `serf members` shows the others, each with the tag "
                f"{self.namespace}=voter (see `polity serf-config{namespace_words(self.namespace)}`). For a "
                "polity with fewer voters, give a lower --expect and --min-votes",
            )
        if len(candidates) > electorate_codec.MAX_VOTERS:
            raise BadInput(
                f"{len(candidates)} nodes have the voters' tag, {electorate_codec.MAX_VOTERS} can vote",
                hint="remove the tag from some nodes; they can still hold roles",
            )
        outcome = self.operations.found(
            [node.name for node in candidates],
            self.operations.rng.id(),
            rule,
            timeout_s=left(deadline),
        )
        return self._after_founding(outcome, {node.name: node for node in candidates}, deadline)

    def adopt(self, electorate: Electorate) -> None:
        """Continue with a newer record, which is known to be chosen, and offer it to this node's own voter.

        The voter enters it even if it is not enrolled, because a voter that has entered a record takes part
        in no other founding. Otherwise new nodes could found a second polity after the voters of the first
        one have died and Serf has forgotten them.
        """
        if self._electorate is not None and electorate.epoch < self._electorate.epoch:
            return
        self._electorate = electorate
        if self._is_bound:
            return  # this node's voter may have left that polity on purpose
        offers = epochs.offers(self.operations.rng.id(), electorate, electorate_codec, chosen=True)
        with suppress(LedgerError):  # the operation does not depend on it
            if self.ledger is not None and self.ledger.me().epoch < electorate.epoch:
                for offer in offers:
                    handle(self.ledger, offer)

    @property
    def last_members(self) -> tuple[Node, ...]:
        """The nodes as the last operation saw them."""
        return self._network.last_members

    def members(self) -> tuple[Node, ...]:
        """The nodes that Serf knows now."""
        return self._network.members()

    def _after_founding(
        self, outcome: BootstrapOutcome, nodes: dict[str, Node], deadline: float
    ) -> tuple[Electorate, bool]:
        match outcome.verdict:
            case BootstrapVerdict.FOUNDED:
                assert outcome.record is not None
                self._electorate = self.founded = outcome.record
                return outcome.record, True
            case BootstrapVerdict.ALREADY:
                known = self._known_electorate(left(deadline))
                if known is None:
                    raise NoQuorum(
                        "a voter of a founded polity answered, but its record could not be fetched",
                        hint="try again",
                    )
                return known, False
            case _:
                status = {node.name: node.status for node in nodes.values()}
                raise error_of_founding(outcome, status, self.namespace)

    def _own_record(self) -> Electorate | None:
        """The record that this node's voter has entered, unless a newer one is known."""
        if self._electorate is None and self.ledger is not None:
            me = self.ledger.me()
            data = self.ledger.record(me.digest) if me.polity != NO_POLITY else None
            self._electorate = electorate_codec.decode_record(data) if data else None
        return self._electorate

    def _known_electorate(self, timeout_s: float) -> Electorate | None:
        if self._own_record() is None:
            learned = self.operations.learn_electorate(timeout_s=timeout_s)
            if learned is not None:
                self._check_for_other_polities(learned, timeout_s)
                self._electorate = self._learned = learned
        return self._electorate

    def _check_for_other_polities(self, learned: Electorate, timeout_s: float) -> None:
        """Raise TwoPolities if there are several polities and this node's voter belongs to none yet.

        Otherwise it would join the one that answers first.
        """
        if self.ledger is None or self.ledger.me().polity != NO_POLITY:
            return
        wanted = {node.name for node in self._network.members() if node.votes and node.status == "alive"}
        pages = self.operations.roll_call(timeout_s=min(timeout_s, _CHECK_TIMEOUT_S), enough=wanted.issubset)
        found = {name: page.polity for name, page in pages.items()}
        if set(found.values()) - {NO_POLITY, learned.polity}:
            raise two_polities(learned.polity, found)

    def _adopt_newer(self, electorate: Electorate) -> None:
        """Adopt a record that an operation has learned. Call this only if no other polity has answered."""
        newest = self.operations.electorate or electorate
        if newest != electorate or self._learned is not None:
            self._learned = None
            self.adopt(newest)
