"""The state of a change. Phases, batches and outcomes have the shipped types."""

from enum import Enum
from typing import NamedTuple

from polity_cli.core.consensus import epochs
from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.ballot import ZERO, Ballot
from polity_cli.core.consensus.machine import Progress
from polity_cli.core.consensus.operation import RetryTiming
from polity_cli.core.consensus.reconfiguration_state import (
    ReconfigurationOutcome,
    ReconfigurationPhase,
    RoleCopyBatch,
)
from polity_cli.core.consensus.voter_list import Enrolled, VoterList, VoterSet
from tests.proofs.simulator.raising import inventory

Registers = dict[str, m.Register]
Waiting = tuple[tuple[int, str], ...]
"""Roles that are not carried over yet, as pairs of the role's highest known round and its name."""

_ASK_AGAIN_S = 0.5
_MANY = 50
"""With this many voters, requests are resent half as often, because one node has to process all replies."""
_MANY_ROLES_BYTES = 10_000
"""Only direct connections carry messages of this size. Serf's messages are much shorter."""


def ask_again_s(voters: int) -> float:
    """How long to wait for the replies of this many voters before resending a request."""
    return _ASK_AGAIN_S * (1 + voters / _MANY)


class OwnPhase(Enum):
    PROMISE = "promises for forgotten roles"


class Reconfiguration(NamedTuple):
    """The state of a change of the voter list; see `reconfiguration.py`.

    The records:

    - `voter_list` is the record of the current epoch.
    - `target` is the wanted roll. Without a target the operation only completes a change in progress.
    - `record` is the next record, proposed or chosen, and `digest` is its digest.
    - `found` has the records that were proposed or fetched, by digest.
    - `proposed` means that an accept for a joint record was sent.
    - `done_by` are the voters that have completed the current phase.

    The roles:

    - `is_ahead` marks the early pass, which carries roles over before the joint record is proposed.
    - `listed` are the roles that the voters list. Of these, `roles` wait to be carried over, `carries` are in
      flight, `apart` will be carried over later and one by one, and `carried` are done.
    - `paused_until_s` is the earliest start of the next batch.
    - `message_bytes` limits the size of a message about several roles; 0 means one message for each role.
    - `leased_s` is the longest time for which commands may still run on leases that the old voters know of.

    The horizon:

    - `horizon` represents the forgotten roles, and `raises_horizon` means that no voter knows this horizon
      yet.
    - `promise` is the ballot that the voters were asked to promise for the horizon.
    - `unheard` are the old voters whose lists were used, and that have not shown their horizons since.
    """

    voter_list: VoterList
    target: VoterSet | None
    claim: bytes
    node: str
    alive: frozenset[bytes]
    retry: bool = False
    phase: ReconfigurationPhase | OwnPhase = ReconfigurationPhase.PREPARE
    attempt: bytes = b""
    ballot: Ballot = ZERO
    states: tuple[tuple[bytes, m.State], ...] = ()
    done_by: frozenset[bytes] = frozenset()
    has_offered: bool = False
    record_fetch: epochs.RecordFetch | None = None
    found: tuple[tuple[bytes, VoterList], ...] = ()
    record: VoterList | None = None
    digest: bytes = b""
    proposed: bool = False
    lists: tuple[tuple[bytes, m.RoleList | m.BallotList], ...] = ()
    after: str = ""
    is_ahead: bool = False
    listed: inventory.Page = inventory.EMPTY
    horizon: Ballot = ZERO
    raises_horizon: bool = False
    promise: Ballot = ZERO
    unheard: frozenset[bytes] = frozenset()
    roles: Waiting = ()
    carries: tuple[RoleCopyBatch, ...] = ()
    apart: Waiting = ()
    paused_until_s: float = 0.0
    carried: tuple[str, ...] = ()
    message_bytes: int = 0
    pace: RetryTiming = RetryTiming()
    leased_s: int = 0
    highest_round: int = 0
    attempts: int = 0
    asks: int = 0
    round_trips: int = 0
    wake_at_s: float = 0.0
    outcome: ReconfigurationOutcome | None = None

    @property
    def successor(self) -> VoterList:
        """The record that is proposed, or known to be chosen."""
        assert self.record is not None
        return self.record

    @property
    def deciding(self) -> VoterList:
        """The record whose quorums carry roles over: the joint record, even before it is proposed."""
        if not self.is_ahead:
            return self.voter_list
        assert self.target is not None
        return self.voter_list.joint_with(self.target)

    @property
    def has_room(self) -> bool:
        """True if a message has room for hundreds of roles, as on direct connections between agents."""
        return self.message_bytes >= _MANY_ROLES_BYTES

    @property
    def is_as_wanted(self) -> bool:
        """True if the current voter list already has the wanted roll."""
        return self.target in (None, self.voter_list.current)

    def has_successor(self, state: m.State) -> bool:
        """True if this voter has accepted a record that follows the current record."""
        return state.accepted != ZERO and state.tenure.term == self.voter_list.epoch + 1

    @property
    def answered(self) -> frozenset[bytes]:
        """The voters that have completed the current phase."""
        if self.phase is ReconfigurationPhase.CARRY:
            return frozenset.intersection(*(frozenset(dict(carry.agreed)) for carry in self.carries))
        return self.done_by

    @property
    def wait_s(self) -> float:
        """How long to wait for replies before resending a request."""
        return max(ask_again_s(len(self.voters)), self.pace.ask_again_s)

    @property
    def proposal(self):
        """The client reads `proposal.record`, which this version has as a field of its own."""
        return self

    @property
    def voters(self) -> tuple[Enrolled, ...]:
        return self.voter_list.voters

    @property
    def progress(self) -> Progress:
        silent = tuple(e.node for e in self.voters if e.voter not in self.answered)
        if self.phase is ReconfigurationPhase.YIELD:
            silent = ()
        needed = max(voter_set.q for voter_set in self.voter_list.voter_sets)
        return Progress(self.phase.value, len(self.answered), needed, silent)

    def is_answered_by(self, reply: m.Reply) -> bool:
        """True if this is a reply to the current messages."""
        if self.phase is ReconfigurationPhase.CARRY:
            return any(reply.attempt == carry.attempt for carry in self.carries)
        return reply.attempt == self.attempt

    def counts(self, node: str, reply: m.Reply) -> bool:
        return self.is_answered_by(reply) and self.voter_list.node_of(reply.voter) == node
