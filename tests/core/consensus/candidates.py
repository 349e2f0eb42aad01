"""`Candidate` plays one operation against registers that a test writes down; nothing else runs."""

from collections.abc import Collection
from itertools import count
from typing import Any

from polity_cli.core.consensus import proposer
from polity_cli.core.consensus.ballot import ZERO, Ballot
from polity_cli.core.consensus.machine import Step
from polity_cli.core.consensus.messages import Register, State
from polity_cli.core.consensus.operation import (
    OperationPhase,
    Order,
    Outcome,
    Proposer,
    Purpose,
    RetryTiming,
    Verdict,
)
from polity_cli.core.consensus.quorum import QuorumPercentage
from polity_cli.core.consensus.tenure import VACANT, Tenure
from polity_cli.core.consensus.voter_list import Enrolled, VoterList, first_record

POLITY = b"a polity"
ROLE = "leader"
MINE = b"claim-me"
PACE = RetryTiming()
FRESH = Register()

B1, B2, B3, B4 = (Ballot(number, b"proposer") for number in range(1, 5))
OTHERS = VACANT.filled_by("n1", b"claim-e1")
MY_OLD = VACANT.filled_by("n0", b"claim-e9")
EMPTIED = OTHERS.emptied(b"claim-r1")
MINE_EMPTIED = VACANT.filled_by("n0", MINE).emptied(b"claim-r1")
THIRD = EMPTIED.filled_by("n2", b"claim-e2")
UNSETTLED = (Register(B1, B1, OTHERS), FRESH, Register(B1, ZERO.fast, OTHERS))


def voters(*numbers: int) -> tuple[Enrolled, ...]:
    return tuple(Enrolled(b"voter%03d" % i, f"n{i}") for i in numbers)


def ids(*numbers: int) -> frozenset[bytes]:
    return frozenset(b"voter%03d" % i for i in numbers)


def accepted(b: Ballot, tenure: Tenure, promised: Ballot | None = None) -> Register:
    return Register(promised or b, b, tenure)


def known(b: Ballot, tenure: Tenure) -> Register:
    return Register(b, b, tenure, b, tenure)


class Randomness:
    """Ids in ascending order, and a fixed jitter."""

    def __init__(self, floor: int) -> None:
        self._numbers = count(1)
        self.jitter_value = 0.5
        self.floor = floor

    def id(self) -> bytes:
        return next(self._numbers).to_bytes(8, "big")

    def jitter(self) -> float:
        return self.jitter_value

    def round_floor(self) -> int:
        return self.floor


class Candidate:
    """An operation of n0, and the messages that it has sent."""

    def __init__(
        self,
        purpose: Purpose = Purpose.ELECT,
        *,
        n: int = 3,
        share: float = 0.5,
        local: Register | None = None,
        alive: Collection[int] | None = None,
        voter_list: VoterList | None = None,
        pace: RetryTiming = PACE,
        holder: str | None = None,
        term: int | None = None,
        at_least: int = 0,
        retry: bool = False,
        floor: int = 0,
        slot: str = "",
        to: str = "",
        anew: bool = False,
        reason: str = "",
        leaves_slot_free: bool = False,
    ) -> None:
        self.rng = Randomness(floor)
        self.now_s = 100.0
        self.sent: list[Any] = []
        self.voter_list = voter_list or first_record(POLITY, voters(*range(n)), QuorumPercentage(share, 1))
        order = Order(purpose, ROLE, "n0", MINE, holder, term, at_least, retry, slot, to)
        order = order._replace(anew=anew, reason=reason, leaves_slot_free=leaves_slot_free)
        self._take(
            proposer.start(
                order,
                self.voter_list,
                local=local,
                alive=None if alive is None else ids(*alive),
                now_s=self.now_s,
                rng=self.rng,
                pace=pace,
            )
        )

    def _take(self, move: Step[Proposer]) -> None:
        self.c: Proposer = move.state
        self.sent += move.send

    def answer(self, voter: int, register: Register) -> State:
        return State(self.c.attempt, b"voter%03d" % voter, POLITY, self.voter_list.epoch, *register)

    def on_state(self, state: State) -> None:
        self._take(proposer.on_state(self.c, state, self.now_s, self.rng))

    def on_reply(self, voter: int, register: Register) -> None:
        self.on_state(self.answer(voter, register))

    def hear_all(self, *registers: Register) -> None:
        for voter, register in enumerate(registers):
            self.on_reply(voter, register)

    def wake(self, alive: Collection[int] | None = None) -> None:
        self.now_s = max(self.now_s, self.c.wake_at_s)
        living = None if alive is None else ids(*alive)
        self._take(proposer.wake(self.c, self.now_s, self.rng, living))

    def give_up(self) -> None:
        self._take(proposer.give_up(self.c))

    def is_in(self, phase: OperationPhase) -> bool:
        return self.c.phase is phase

    @property
    def last(self) -> Any:
        return self.sent[-1]

    @property
    def ballot(self) -> Ballot:
        return self.c.ballot

    @property
    def outcome(self) -> Outcome:
        assert self.c.outcome is not None, self.c.phase
        return self.c.outcome

    @property
    def verdict(self) -> Verdict:
        return self.outcome.verdict

    def voted(self, *, promised: Ballot | None = None) -> Register:
        """A register that holds a vote for this candidate's stand."""
        assert self.c.stood is not None
        return Register(promised or self.ballot, self.c.base.ballot.fast, self.c.stood)

    def promised(self) -> Register:
        return Register(self.ballot, self.c.base.ballot, self.c.base.tenure)

    def settle(self, b: Ballot, tenure: Tenure) -> None:
        """Three voters' answers to a read, all alike."""
        for voter in range(self.voter_list.current.q):
            self.on_reply(voter, accepted(b, tenure))


def standing(**options: object) -> Candidate:
    """A candidate that has just stood on the vacancy of a fresh role."""
    c = Candidate(local=FRESH, **options)
    assert c.is_in(OperationPhase.STAND)
    return c


def yielded_after_a_stand(n: int = 3) -> Candidate:
    """A candidate whose stand in term 1 got one vote and may still take effect."""
    c = standing(n=n)
    c.on_reply(0, c.voted())
    while not c.is_in(OperationPhase.YIELD):
        c.wake()
    assert c.c.pending == (1, 1)
    return c


def recalling(**options: object) -> Candidate:
    return Candidate(Purpose.RECALL, local=accepted(B1, OTHERS), **options)


def giving(to: str = "n2", **options: object) -> Candidate:
    return Candidate(Purpose.TRANSFER, local=accepted(B1, OTHERS), to=to, **options)


GIVEN = OTHERS.transferred("n2", MINE)


def recall_again() -> Candidate:
    """A recall of term 1 whose accept was outbid, about to read."""
    c = recalling()
    c.hear_all(*[accepted(B1, OTHERS, c.ballot)] * 2)
    c.hear_all(*[Register(Ballot(9, b"x"), B1, OTHERS)] * 3)
    assert c.c.pending == (2, 2)
    c.wake()
    return c


HAD_7 = VACANT.filled_by("n1", b"claim-e1", "7").emptied(b"claim-r1")


IDLE = HAD_7.filled_by("n0", MINE)
"""A tenure of n0 that has used no slot yet."""


def using(slot: str = "8") -> Candidate:
    """An operation that uses a slot in that tenure, and has recovered the current one."""
    return Candidate(Purpose.USE, slot=slot, term=IDLE.term)
