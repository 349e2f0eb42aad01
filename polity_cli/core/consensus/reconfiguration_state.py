"""Defines the phases, the running state and the outcome of a membership change."""

from enum import Enum
from typing import Any, NamedTuple

from polity_cli.core.consensus import epochs, horizon
from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.ballot import ZERO, Ballot
from polity_cli.core.consensus.inventory import Waiting
from polity_cli.core.consensus.lease_list import LeasePage
from polity_cli.core.consensus.machine import Progress
from polity_cli.core.consensus.operation import RetryTiming
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.core.consensus.voter_list import Enrolled, VoterList, VoterSet

type Registers = dict[str, m.Register]

_ASK_AGAIN_S = 0.5
"""More than a round trip by Serf, with a gossip tick in each direction."""
_MANY_VOTERS = 50
"""With this many voters, requests are resent half as often, because one node has to process all replies."""
_MANY_ROLES_BYTES = 10_000
"""Only direct connections carry messages of this size. Serf's messages are much shorter."""


def ask_again_s(voters: int) -> float:
    """Return how long to wait for the replies of this many voters before resending a request."""
    return _ASK_AGAIN_S * (1 + voters / _MANY_VOTERS)


class ReconfigurationPhase(Enum):
    """The phases of a membership change. The values show the operator what the change is waiting for."""

    READ = "voters of this electorate"
    PREPARE = "promises for the electorate"
    LEARN = "the record of an earlier change"
    OFFER = "voters that hold the new record"
    ACCEPT = "acceptance of the new record"
    ENTER = "voters that enter it"
    LIST = "lists of roles"
    CARRY = "roles carried over"
    SURVEY = "lists of leases"
    LEASE = "voters that know how long something may run"
    YIELD = "another change"
    DONE = "done"


class ReconfigurationVerdict(Enum):
    CHANGED = "changed"
    """The membership record is newer than at the start, and no change is in progress any more."""
    NOTHING = "nothing to do"
    OVERTAKEN = "another change came first"
    """There is a newer record than the one that this change started from. Read it before retrying."""
    NO_QUORUM = "no quorum"
    """Nothing of this change can take effect later."""
    UNFINISHED = "unfinished"
    """A record is chosen, but too few voters are known to have entered it. Any node can finish the change."""
    UNKNOWN = "unknown"
    """The joint record may or may not be chosen."""


class ReconfigurationOutcome(NamedTuple):
    """The result of a membership change.

    `voter_list` is the newest record known to be chosen. `may_take_effect` means that a proposed record is or
    may be chosen, but is not known to be in force. `carried` are the roles that were decided again, without
    the forgotten ones, which `tombstones` counts. `silent` are the nodes whose voters did not reply to the
    last message.
    """

    verdict: ReconfigurationVerdict
    voter_list: VoterList
    may_take_effect: bool = False
    carried: tuple[str, ...] = ()
    silent: tuple[str, ...] = ()
    tombstones: int = 0


class RoleCopyBatch(NamedTuple):
    """A batch of roles that are carried over together, at one ballot.

    The batch first waits for promises. Once it has sent `tenures`, one for each role, it waits for
    acceptances. `agreed` has, for each voter, the registers that show its promise or acceptance.
    `highest_round` is the highest round that a voter has promised for any of these roles. A batch without an
    `attempt` is waiting: it backs off for another proposer, or pauses to leave the voters idle.
    """

    roles: tuple[str, ...]
    highest_round: int
    attempt: bytes = b""
    ballot: Ballot = ZERO
    tenures: tuple[Tenure, ...] = ()
    agreed: tuple[tuple[bytes, Registers], ...] = ()
    outbid: frozenset[str] = frozenset()
    asks: int = 0
    started_at_s: float = 0.0
    wake_at_s: float = 0.0


class PhaseRequest(NamedTuple):
    """The request of the current phase (`reconfiguration_steps.py`).

    `done_by` are the voters that have completed the phase, and `asks` counts how often the request was sent.
    `has_offered` means that a voter that lacks a record was offered that record during this wait.
    """

    attempt: bytes = b""
    done_by: frozenset[bytes] = frozenset()
    asks: int = 0
    has_offered: bool = False
    wake_at_s: float = 0.0


class Proposal(NamedTuple):
    """The decision about the next record (`next_record.py`).

    `ballot` is the latest of `attempts` ballots in this epoch, and `states` are the replies of the current
    phase. `record` is the next record, proposed or chosen, and `digest` is its digest. `found` has the
    records that were proposed or fetched, by digest. `is_sent` means that an accept for a joint record was
    sent.
    """

    ballot: Ballot = ZERO
    attempts: int = 0
    states: tuple[tuple[bytes, m.State], ...] = ()
    record_fetch: epochs.RecordFetch | None = None
    found: tuple[tuple[bytes, VoterList], ...] = ()
    record: VoterList | None = None
    digest: bytes = b""
    is_sent: bool = False


class Roles(NamedTuple):
    """The roles that are listed (`inventory.py`) and carried over (`carry_over.py`).

    - `is_ahead` marks the early pass, which carries roles over before the joint record is proposed.
    - `lists` are the voters' replies for the page that starts after the name `after`.
    - `leased_s` is the longest time for which commands may still run on leases that these voters know of.
    - `lease_lists` are the voters' lists of those leases (`lease_list.py`).
    - `leases` are what a quorum has listed; empty if the change passes on only `leased_s`. Both quorums have
      the `recorded_leases`, and `lease_page` is in flight.
    - Of the unsettled roles, `waiting` are next, `carries` are in flight, `apart` will be carried over later
      and one by one, and `carried` are done. `forgotten` are the tombstones among `carried`.
    - `paused_until_s` is the earliest start of the next batch.
    """

    is_ahead: bool = False
    after: str = ""
    lists: tuple[tuple[bytes, m.RoleList | m.BallotList], ...] = ()
    leased_s: int = 0
    lease_lists: tuple[m.LeaseList, ...] = ()
    leases: tuple[m.RunningLease, ...] = ()
    recorded_leases: frozenset[m.RunningLease] = frozenset()
    lease_page: LeasePage = LeasePage()
    waiting: Waiting = ()
    carries: tuple[RoleCopyBatch, ...] = ()
    apart: Waiting = ()
    carried: tuple[str, ...] = ()
    forgotten: tuple[str, ...] = ()
    paused_until_s: float = 0.0


class Reconfiguration(NamedTuple):
    """The state of a membership change; see `reconfiguration.py`.

    `voter_list` is the record of the current epoch. `target` is the wanted voter set; without a target the
    operation only completes a change in progress. `message_bytes` limits the size of a message about several
    roles; 0 means one message for each role. `highest_round` is the highest round that is known to be
    promised in the membership register.
    """

    voter_list: VoterList
    target: VoterSet | None
    claim: bytes
    node: str
    alive: frozenset[bytes]
    retry: bool = False
    message_bytes: int = 0
    pace: RetryTiming = RetryTiming()
    phase: ReconfigurationPhase = ReconfigurationPhase.PREPARE
    highest_round: int = 0
    asking: PhaseRequest = PhaseRequest()
    proposal: Proposal = Proposal()
    roles: Roles = Roles()
    inherited: horizon.NextHorizon = horizon.NextHorizon()
    outcome: ReconfigurationOutcome | None = None

    def with_asking(self, **fields: Any) -> Reconfiguration:
        return self._replace(asking=self.asking._replace(**fields))

    def with_proposal(self, **fields: Any) -> Reconfiguration:
        return self._replace(proposal=self.proposal._replace(**fields))

    def with_roles(self, **fields: Any) -> Reconfiguration:
        return self._replace(roles=self.roles._replace(**fields))

    def with_done(self, voter: bytes) -> Reconfiguration:
        """Return the state after this voter has completed the current phase."""
        return self.with_asking(done_by=self.asking.done_by | {voter})

    @property
    def attempt(self) -> bytes:
        return self.asking.attempt

    @property
    def wake_at_s(self) -> float:
        return self.asking.wake_at_s

    @property
    def carries(self) -> tuple[RoleCopyBatch, ...]:
        return self.roles.carries

    @property
    def successor(self) -> VoterList:
        """The record that is proposed, or known to be chosen."""
        assert self.proposal.record is not None
        return self.proposal.record

    @property
    def deciding(self) -> VoterList:
        """The record whose quorums carry roles over: the joint record, even before it is proposed."""
        if not self.roles.is_ahead:
            return self.voter_list
        assert self.target is not None
        return self.voter_list.joint_with(self.target)

    @property
    def has_room(self) -> bool:
        """True if a message has room for hundreds of roles, as on direct connections between agents."""
        return self.message_bytes >= _MANY_ROLES_BYTES

    @property
    def is_as_wanted(self) -> bool:
        """True if the current record already has the wanted voter set."""
        return self.target in (None, self.voter_list.current)

    def has_successor(self, state: m.State) -> bool:
        """Return whether this voter has accepted a record that follows the current record."""
        return state.accepted != ZERO and state.tenure.term == self.voter_list.epoch + 1

    @property
    def answered(self) -> frozenset[bytes]:
        """The voters that have completed the current phase."""
        if self.phase is ReconfigurationPhase.CARRY:
            return frozenset.intersection(*(frozenset(dict(carry.agreed)) for carry in self.carries))
        return self.asking.done_by

    @property
    def wait_s(self) -> float:
        """How long to wait for replies before resending a request."""
        return max(ask_again_s(len(self.voters)), self.pace.ask_again_s)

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
        """Return whether this is a reply to the current messages."""
        if self.phase is ReconfigurationPhase.CARRY:
            return any(reply.attempt == carry.attempt for carry in self.carries)
        return reply.attempt == self.attempt

    def counts(self, node: str, reply: m.Reply) -> bool:
        return self.is_answered_by(reply) and self.voter_list.node_of(reply.voter) == node
