"""An operation on a role: what is wanted, its state while it runs, and its outcome."""

from enum import Enum
from typing import NamedTuple

from polity_cli.consensus import epochs
from polity_cli.consensus.ballot import ZERO, Ballot
from polity_cli.consensus.electorate import Electorate, Enrolled
from polity_cli.consensus.machine import Progress
from polity_cli.consensus.messages import Accept, Prepare, Read, Reply, RoleQuery, Stand, State
from polity_cli.consensus.slot import NO_SLOT
from polity_cli.consensus.tally import Chosen
from polity_cli.consensus.tenure import VACANT, Tenure


class Purpose(Enum):
    ELECT = "elect"
    RECALL = "recall"
    TRANSFER = "transfer"
    FORGET = "forget"
    QUERY = "who"
    USE = "use"
    """Use a slot in the tenure with the `claim` and `term` of the order, just before its command begins."""


class Phase(Enum):
    LOOK = "look"
    STAND = "stand"
    PREPARE = "prepare"
    ACCEPT = "accept"
    YIELD = "yield"
    DONE = "done"


class Verdict(Enum):
    WON = "won"
    HELD = "held"
    LOST = "lost"
    RECALLED = "recalled"
    TRANSFERRED = "transferred"
    FORGOTTEN = "forgotten"
    VACANT = "vacant"
    GUARD = "guard"
    TAKEN = "taken"
    """The wanted slot was already used, or a later one."""
    USED = "used"
    ANSWER = "answer"
    NO_QUORUM = "no_quorum"
    UNKNOWN = "unknown"


_SLACK = 1.5
_LONGEST_ASK_AGAIN_S = 2.0
_QUICK_ANSWER_S = 0.05


class Pace(NamedTuple):
    """How long to wait, in seconds, and how often to ask.

    The defaults follow from Serf's gossip tick of 0.2 s.

    `ask_again_s` is the wait for answers, `grace_s` the wait for slow voters once a quorum has answered.
    After `asks` questions an attempt yields, for a time between `yield_min_s` and `yield_max_s`. After
    `looks` reads that settled nothing an operation completes what is under way.
    """

    ask_again_s: float = 0.45
    grace_s: float = 0.22
    yield_min_s: float = 0.25
    yield_max_s: float = 0.6
    asks: int = 4
    looks: int = 3

    def for_answers_after(self, answer_s: float) -> "Pace":
        """The pace for voters that need `answer_s` to answer; 0 if that is not known.

        Each question costs a hook a process. Busy voters that are asked again too early only become busier.
        """
        if 0 < answer_s < _QUICK_ANSWER_S:  # directly; after a collision, rivals are done as quickly
            return self._replace(grace_s=0.03, yield_min_s=0.012, yield_max_s=0.03)
        factor = max(1.0, min(answer_s * _SLACK, _LONGEST_ASK_AGAIN_S) / self.ask_again_s)
        return self._replace(
            ask_again_s=factor * self.ask_again_s,
            grace_s=factor * self.grace_s,
            yield_min_s=factor * self.yield_min_s,
            yield_max_s=factor * self.yield_max_s,
        )


class Order(NamedTuple):
    """What is wanted.

    `node` is the candidate, or the node that asks; `claim` is the id of the operation in all its attempts.
    `holder` and `term` guard a recall or a transfer: it happens only if they match. `to` is the new holder of
    a transfer; with `anew` a new term begins even if `to` already holds the role. `released` says that the
    holder itself recalls and that none of its commands run for the role any more. `final` makes a recall end
    all that its node asked for earlier, so that nothing of it can take effect later. `reason` is kept with
    the tenure, for people. `at_least` asks for more votes than the electorate's rule does. `retry`
    operations keep asking while Serf shows too few voters alive.

    An election with a `slot` is won only if the slot comes after all that were used, and uses it, unless it
    `spares_slot`. A recall that `spares_slot` frees the slot that the tenure has used. Only the process that
    won that term may do so, and only if no command has begun, nor will.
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
    spares_slot: bool = False


class Outcome(NamedTuple):
    """What is known at the end.

    `tenure` is None if no tenure is known. `yes` and `no` are voter ids. `required` is the number of votes
    that decided, or that were missing. `silent` are the nodes of voters that did not answer the last message,
    if the operation is undecided. `chosen` is set if some voters have not heard of it and it should be
    announced. `may_take_effect` is True only for UNKNOWN.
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


class Proposer(NamedTuple):
    """The state of an operation on a role; see `proposer.py`.

    `alive` are the voters that Serf shows alive. `base` is the vacancy that the candidate stands on, `stood`
    its tenure in the fast round, `proposal` the tenure that was sent last, and `verdict` the one to report if
    `proposal` is chosen. `states` has the newest state of each voter that answered in this phase, sorted by
    voter. `pending` is the lowest and the highest term of earlier attempts that may still take effect.
    `unsettled` counts the reads that settled nothing. For the last three fields see `epochs.py`.
    """

    order: Order
    electorate: Electorate
    pace: Pace
    alive: frozenset[bytes]
    phase: Phase = Phase.YIELD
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
    learning: epochs.Learning | None = None
    fetches: int = 0

    @property
    def message(self) -> RoleQuery:
        """The message of the current phase. Asking again sends the same message."""
        head = (self.attempt, self.electorate.polity, self.electorate.epoch, self.order.role)
        match self.phase:
            case Phase.STAND:
                assert self.proposal is not None
                base, vacancy = self.base
                return Stand(*head, base, vacancy, self.proposal, self.ballot, self.order.reason)
            case Phase.PREPARE:
                return Prepare(*head, self.ballot)
            case Phase.ACCEPT:
                assert self.proposal is not None
                is_own = self.proposal.claim == self.order.claim
                return Accept(*head, self.ballot, self.proposal, self.order.reason if is_own else "")
            case _:
                return Read(*head)

    @property
    def voters(self) -> tuple[Enrolled, ...]:
        return self.electorate.voters

    @property
    def progress(self) -> Progress:
        answered = dict(self.states)
        silent = tuple(e.node for e in self.voters if e.voter not in answered)
        if self.phase is Phase.YIELD:
            silent = ()
        return Progress(self.phase.value, len(answered), self.electorate.current.q, silent)

    def counts(self, node: str, reply: Reply) -> bool:
        if self.learning is not None and reply.attempt == self.learning.attempt:
            return True
        return reply.attempt == self.attempt and self.electorate.node_of(reply.voter) == node
