"""Defines the request (`Order`), the running state and the outcome of an operation on a role."""

from enum import Enum
from typing import NamedTuple

from polity_cli.core.consensus import epochs
from polity_cli.core.consensus.ballot import ZERO, Ballot
from polity_cli.core.consensus.machine import Progress
from polity_cli.core.consensus.messages import Accept, Prepare, Read, Reply, RoleQuery, Stand, State
from polity_cli.core.consensus.slot import NO_SLOT
from polity_cli.core.consensus.tally import Chosen
from polity_cli.core.consensus.tenure import VACANT, Tenure
from polity_cli.core.consensus.voter_list import Enrolled, VoterList


class Purpose(Enum):
    """What an operation is meant to do."""

    ELECT = "elect"
    RECALL = "recall"
    TRANSFER = "transfer"
    FORGET = "forget"
    QUERY = "who"
    USE = "use"
    """Use a slot in the tenure with the `claim` and `term` of the order, just before its command starts."""


class OperationPhase(Enum):
    READ = "read"
    STAND = "stand"
    PREPARE = "prepare"
    ACCEPT = "accept"
    YIELD = "yield"
    DONE = "done"


class Verdict(Enum):
    """How an operation has ended."""

    WON = "won"
    HELD = "held"
    """The node already held the role."""
    LOST = "lost"
    RECALLED = "recalled"
    TRANSFERRED = "transferred"
    FORGOTTEN = "forgotten"
    VACANT = "vacant"
    GUARD = "guard"
    """Nothing was changed, because a precondition such as the expected holder or term did not hold."""
    TAKEN = "taken"
    """The wanted slot or a later slot was already used."""
    USED = "used"
    ANSWER = "answer"
    """A query has found the current tenure."""
    NO_QUORUM = "no_quorum"
    UNKNOWN = "unknown"


_LATENCY_FACTOR = 1.5
_LONGEST_ASK_AGAIN_S = 2.0
_QUICK_ANSWER_S = 0.05


class RetryTiming(NamedTuple):
    """Time-outs in seconds, and limits for retries. The defaults follow from Serf's gossip tick of 0.2 s.

    `ask_again_s` is the wait for replies before a request is resent. `grace_s` is the wait for slow voters
    once a quorum has replied. After `asks` requests an attempt backs off, for a time between `yield_min_s`
    and `yield_max_s`. After `reads` reads that found no settled tenure, an operation itself completes the
    proposal that is in flight.
    """

    ask_again_s: float = 0.45
    grace_s: float = 0.22
    yield_min_s: float = 0.25
    yield_max_s: float = 0.6
    asks: int = 4
    reads: int = 3

    def for_answers_after(self, answer_s: float) -> RetryTiming:
        """Return the timing for voters that need `answer_s` to reply. Pass 0 if that time is not known.

        A hook starts a process for each request, so resending too early only makes busy voters busier.
        """
        if 0 < answer_s < _QUICK_ANSWER_S:  # on direct connections, competing proposers finish quickly too
            return self._replace(grace_s=0.03, yield_min_s=0.012, yield_max_s=0.03)
        factor = max(1.0, min(answer_s * _LATENCY_FACTOR, _LONGEST_ASK_AGAIN_S) / self.ask_again_s)
        return self._replace(
            ask_again_s=factor * self.ask_again_s,
            grace_s=factor * self.grace_s,
            yield_min_s=factor * self.yield_min_s,
            yield_max_s=factor * self.yield_max_s,
        )


class Order(NamedTuple):
    """The parameters of an operation on a role.

    - `node` is the candidate, or the requesting node.
    - `claim` identifies the operation in all its attempts.
    - `holder` and `term` guard a recall or a transfer, which happens only if they match the current tenure.
      `if_slot` does the same for the newest slot that was used. With `keeps_pause`, a pause never matches.
    - `at_least` demands more votes than the cluster's quorum rule does.
    - With `retry`, the operation keeps trying while Serf shows too few voters alive.
    - `to` is the new holder in a transfer. With `anew`, a new term starts even if `to` already holds the
      role.
    - `released` means that the holder itself recalls, and that none of its commands for the role still run.
    - A `final` recall supersedes all earlier operations of its node, so that none can take effect later.
    - `reason` is a free-text comment, stored with the tenure.
    - Without `fills_vacancy`, an election proposes no new term, and ends as VACANT where it could have.

    An election with a `slot` is won only if that slot comes after all used slots. The election then uses the
    slot, unless `leaves_slot_free` is set. A recall with `leaves_slot_free` frees the slot that the tenure
    has used. Only the process that won that term may free the slot, and only if no command has started or
    ever will.
    """

    purpose: Purpose
    role: str
    node: str
    claim: bytes
    holder: str | None = None
    term: int | None = None
    at_least: int = 0
    retry: bool = False
    slot: str = NO_SLOT
    to: str = ""
    anew: bool = False
    released: bool = False
    final: bool = False
    reason: str = ""
    leaves_slot_free: bool = False
    if_slot: str | None = None
    fills_vacancy: bool = True
    keeps_pause: bool = False


class Outcome(NamedTuple):
    """The result of an operation.

    `tenure` is None if no tenure is known. `yes` and `no` are voter ids. `required` is the number of votes
    that the decision needed. If the operation is undecided, `silent` are the nodes whose voters did not reply
    to the last message. `chosen` is a decision that should be announced, because some voters do not know of
    it. `may_take_effect` is True only for UNKNOWN. `refusal` is set only by `election/take_over.py`, and says
    why a holder that is gone was not replaced.
    """

    verdict: Verdict
    tenure: Tenure | None
    previous_holder: str | None
    yes: frozenset[bytes]
    no: frozenset[bytes]
    required: int
    population: int
    round_trips: int
    silent: tuple[str, ...] = ()
    chosen: Chosen | None = None
    may_take_effect: bool = False
    refusal: str | None = None


class Proposer(NamedTuple):
    """The state of an operation on a role; see `proposer.py`.

    - `alive` are the voters that Serf shows alive.
    - `base` is the vacancy that the candidate wants to fill, and `stood` the candidate's tenure in the fast
      round.
    - `proposal` is the tenure that was sent last, and `verdict` is reported if `proposal` is chosen.
    - `states` has the newest state of each voter that replied in this phase, sorted by voter.
    - `pending` is the lowest and the highest term of earlier attempts that may still take effect.
    - `unsettled` counts the reads that found no settled tenure.
    - `has_offered`, `record_fetch` and `fetches` belong to `epochs.py`.
    """

    order: Order
    voter_list: VoterList
    pace: RetryTiming
    alive: frozenset[bytes]
    phase: OperationPhase = OperationPhase.YIELD
    attempt: bytes = b""
    ballot: Ballot = ZERO
    base: Chosen = Chosen(ZERO, VACANT)
    stood: Tenure | None = None
    proposal: Tenure | None = None
    verdict: Verdict | None = None
    previous_holder: str | None = None
    states: tuple[tuple[bytes, State], ...] = ()
    pending: tuple[int, int] | None = None
    highest_round: int = 0
    asks: int = 0
    unsettled: int = 0
    attempts: int = 0
    round_trips: int = 0
    wake_at_s: float = 0.0
    outcome: Outcome | None = None
    has_offered: bool = False
    record_fetch: epochs.RecordFetch | None = None
    fetches: int = 0

    @property
    def message(self) -> RoleQuery:
        """The message of the current phase. A retry sends the same message."""
        head = (self.attempt, self.voter_list.polity, self.voter_list.epoch, self.order.role)
        match self.phase:
            case OperationPhase.STAND:
                assert self.proposal is not None
                base, vacancy = self.base
                return Stand(*head, base, vacancy, self.proposal, self.ballot, self.order.reason)
            case OperationPhase.PREPARE:
                return Prepare(*head, self.ballot)
            case OperationPhase.ACCEPT:
                assert self.proposal is not None
                is_own = self.proposal.claim == self.order.claim
                return Accept(*head, self.ballot, self.proposal, self.order.reason if is_own else "")
            case _:
                return Read(*head)

    @property
    def voters(self) -> tuple[Enrolled, ...]:
        return self.voter_list.voters

    @property
    def progress(self) -> Progress:
        answered = dict(self.states)
        silent = tuple(e.node for e in self.voters if e.voter not in answered)
        if self.phase is OperationPhase.YIELD:
            silent = ()
        return Progress(self.phase.value, len(answered), self.voter_list.current.q, silent)

    def counts(self, node: str, reply: Reply) -> bool:
        if self.record_fetch is not None and reply.attempt == self.record_fetch.attempt:
            return True
        return reply.attempt == self.attempt and self.voter_list.node_of(reply.voter) == node
