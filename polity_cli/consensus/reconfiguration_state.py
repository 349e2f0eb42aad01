"""A change of the electorate: its phases, its state while it runs, and its outcome."""

from enum import Enum
from typing import NamedTuple

from polity_cli.consensus import epochs, inventory
from polity_cli.consensus import messages as m
from polity_cli.consensus.ballot import ZERO, Ballot
from polity_cli.consensus.electorate import Electorate, Enrolled, Roll
from polity_cli.consensus.machine import Progress
from polity_cli.consensus.operation import Pace
from polity_cli.consensus.tenure import Tenure

Registers = dict[str, m.Register]
Waiting = tuple[tuple[int, str], ...]
"""Roles that are not carried over yet, each behind the highest round that is known of it."""

_ASK_AGAIN_S = 0.5
_MANY = 50
"""With this many voters, questions are repeated half as often. One asker has to process all answers."""
_MANY_ROLES_BYTES = 10_000
"""Serf carries much shorter messages."""


def ask_again_s(voters: int) -> float:
    """How long to wait for the answers of so many voters before asking again."""
    return _ASK_AGAIN_S * (1 + voters / _MANY)


class ReconfigurationPhase(Enum):
    """The values tell an operator what the operation is waiting for."""

    READ = "voters of this electorate"
    PREPARE = "promises for the electorate"
    LEARN = "the record of an earlier change"
    OFFER = "voters that hold the new record"
    ACCEPT = "acceptance of the new record"
    ENTER = "voters that enter it"
    LIST = "lists of roles"
    PROMISE = "promises for forgotten roles"
    CARRY = "roles carried over"
    LEASE = "voters that know how long something may run"
    YIELD = "another change"
    DONE = "done"


class ReconfigurationVerdict(Enum):
    CHANGED = "changed"
    """The electorate is newer than at the beginning, and no change is under way any more."""
    NOTHING = "nothing to do"
    OVERTAKEN = "another change came first"
    """The electorate is newer than the one that this change began with. Look at it before a new attempt."""
    NO_QUORUM = "no quorum"
    """Nothing of this change can take effect later."""
    UNFINISHED = "unfinished"
    """A record is chosen, but too few voters are known to have entered it. Any node can finish that."""
    UNKNOWN = "unknown"
    """The joint record may be chosen, or not."""


class ReconfigurationOutcome(NamedTuple):
    """`electorate` is the newest record known to be chosen, and `carried` are the roles that were decided
    anew.

    `silent` are the nodes of voters that did not answer the last message. `may_take_effect` says that a
    proposed record is chosen, or may be, but is not known to be in force.
    """

    verdict: ReconfigurationVerdict
    electorate: Electorate
    may_take_effect: bool = False
    carried: tuple[str, ...] = ()
    silent: tuple[str, ...] = ()


class Carry(NamedTuple):
    """Roles that are carried over together, at one ballot.

    It first waits for promises, and when it has sent `tenures`, one for each role, for acceptances. `agreed`
    has the registers with which each voter has given them. `highest_round` is the highest that a voter has
    promised for one of these roles. Without an attempt, this waits: for another proposer, or to let the
    voters rest.
    """

    roles: tuple[str, ...]
    highest_round: int
    attempt: bytes = b""
    ballot: Ballot = ZERO
    tenures: tuple[Tenure, ...] = ()
    agreed: tuple[tuple[bytes, Registers], ...] = ()
    outbid: frozenset[str] = frozenset()
    asks: int = 0
    begun_at_s: float = 0.0
    wake_at_s: float = 0.0


class Reconfiguration(NamedTuple):
    """The state of a change of the electorate; see `reconfiguration.py`.

    `electorate` is the record of the current epoch, and `target` the roll that is wanted. Without a target
    the operation only finishes a change under way. `record` is the next record, proposed or chosen, and
    `digest` its digest. `found` has the records that were proposed or fetched, by digest. `proposed` says
    that a joint record was sent to be accepted. `done_by` are the voters that have done what the phase asks
    for. With `is_ahead`, roles are carried over before the joint record is proposed. `listed` are the roles
    that the voters list. Of these, `roles` are still to be carried over, `carries` are being carried over,
    `apart` are for later, by themselves, and `carried` are done. The next ones begin at `rests_until_s`.
    `message_bytes` is the length of messages about several roles, or 0 if there are none. `leased_s` is the
    longest time for which commands may still run by leases that the old voters know of. `horizon` stands for
    the roles that were forgotten, and `raises_horizon` says that no voter knows it yet. `promise` is the
    ballot that the voters were asked to promise for it. `unheard` are the old voters whose lists were used,
    and that have not shown their horizons since.
    """

    electorate: Electorate
    target: Roll | None
    claim: bytes
    node: str
    alive: frozenset[bytes]
    retry: bool = False
    phase: ReconfigurationPhase = ReconfigurationPhase.PREPARE
    attempt: bytes = b""
    ballot: Ballot = ZERO
    states: tuple[tuple[bytes, m.State], ...] = ()
    done_by: frozenset[bytes] = frozenset()
    has_offered: bool = False
    learning: epochs.Learning | None = None
    found: tuple[tuple[bytes, Electorate], ...] = ()
    record: Electorate | None = None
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
    carries: tuple[Carry, ...] = ()
    apart: Waiting = ()
    rests_until_s: float = 0.0
    carried: tuple[str, ...] = ()
    message_bytes: int = 0
    pace: Pace = Pace()
    leased_s: int = 0
    highest_round: int = 0
    attempts: int = 0
    asks: int = 0
    round_trips: int = 0
    wake_at_s: float = 0.0
    outcome: ReconfigurationOutcome | None = None

    @property
    def successor(self) -> Electorate:
        """The record that is proposed, or known to be chosen."""
        assert self.record is not None
        return self.record

    @property
    def deciding(self) -> Electorate:
        """The record whose quorums carry roles over: the joint one, even before it is proposed."""
        if not self.is_ahead:
            return self.electorate
        assert self.target is not None
        return self.electorate.joint_with(self.target)

    @property
    def has_room(self) -> bool:
        """True if a message may be about hundreds of roles, as between agents."""
        return self.message_bytes >= _MANY_ROLES_BYTES

    @property
    def is_as_wanted(self) -> bool:
        """True if the current electorate is the one that is wanted."""
        return self.target in (None, self.electorate.current)

    def has_successor(self, state: m.State) -> bool:
        """True if this voter has accepted a record that follows the current one."""
        return state.accepted != ZERO and state.tenure.term == self.electorate.epoch + 1

    @property
    def answered(self) -> frozenset[bytes]:
        """The voters that have done what the phase asks for."""
        if self.phase is ReconfigurationPhase.CARRY:
            return frozenset.intersection(*(frozenset(dict(carry.agreed)) for carry in self.carries))
        return self.done_by

    @property
    def wait_s(self) -> float:
        """How long to wait for answers before asking again."""
        return max(ask_again_s(len(self.voters)), self.pace.ask_again_s)

    @property
    def voters(self) -> tuple[Enrolled, ...]:
        return self.electorate.voters

    @property
    def progress(self) -> Progress:
        silent = tuple(e.node for e in self.voters if e.voter not in self.answered)
        if self.phase is ReconfigurationPhase.YIELD:
            silent = ()
        needed = max(roll.q for roll in self.electorate.rolls)
        return Progress(self.phase.value, len(self.answered), needed, silent)

    def is_answered_by(self, reply: m.Reply) -> bool:
        """True if this is an answer to the current messages."""
        if self.phase is ReconfigurationPhase.CARRY:
            return any(reply.attempt == carry.attempt for carry in self.carries)
        return reply.attempt == self.attempt

    def counts(self, node: str, reply: m.Reply) -> bool:
        return self.is_answered_by(reply) and self.electorate.node_of(reply.voter) == node
