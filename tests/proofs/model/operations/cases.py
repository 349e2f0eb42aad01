"""What is explored: which operations, how many voters, and what happened before.

An operation may read at any time, and has as many ballots as its `ballots` allow; without that bound, two
operations could outbid each other for ever. Everything else is unbounded: loss, copies, order and delay of
messages, crashes, and waits that may end at any time.

A round may grow with the clock, and of two ballots of one round that with the greater proposer id is higher,
which is random. So ballots may have any order, except that an operation outbids whatever it has seen. A case
is explored once for each order of its ballots.
"""

from collections.abc import Iterator
from enum import Enum
from itertools import permutations
from typing import NamedTuple

from polity_cli.core.consensus.operation import Purpose
from polity_cli.core.consensus.tenure import Tenure
from tests.proofs.model.ids import Order, distinct_orders, operation_of
from tests.proofs.model.ways import BOTH, DIRECT, NAMES, SERF, Ways


class Op(NamedTuple):
    """An operation of the node n<home>, with at most so many `ballots`; reads do not count."""

    name: str
    purpose: Purpose
    home: int
    ballots: int = 1
    holder: str | None = None
    term: int | None = None
    slot: str = ""
    to: str = ""
    hints: bool = True
    """Whether it may be given a register as its local ledger. Without one it reads or prepares first."""
    of: int | None = None
    """The operation, by its index, whose tenure uses a slot."""

    @property
    def node(self) -> str:
        return f"n{self.home}"


class Fate(Enum):
    ENDS = "ends"
    STAYS = "stays active"
    DIES = "dies"


class Past(NamedTuple):
    """An operation begun earlier: its first message reached these voters, its second message those, and so
    on.

    After the last of them it ends, undisturbed; or stays active, with the answers still to be heard; or dies.
    The first voter that it reached gives it its hint, if it may have one.
    """

    op: Op
    reached: tuple[tuple[int, ...], ...]
    fate: Fate = Fate.ENDS


class Case(NamedTuple):
    """`past` happens first, in this order; its messages stay under way. Then `ops`, in any way."""

    name: str
    n: int
    ops: tuple[Op, ...]
    past: tuple[Past, ...] = ()
    limit: int | None = None
    ways: Ways = SERF

    def by(self, ways: Ways) -> Case:
        """The same case with other ways to the voters."""
        return self._replace(name=f"{self.name}@{NAMES[ways]}", ways=ways)

    @property
    def all_ops(self) -> tuple[Op, ...]:
        return (*(past.op for past in self.past), *self.ops)

    @property
    def promises(self) -> str:
        """What is checked."""
        return f"S1-S3, L1: {self.name}, {self.n} voters"

    @property
    def bound(self) -> str:
        """What is bounded, in words."""
        words = ["one ballot each"] if all(op.ballots == 1 for op in self.all_ops) else []
        words += [f"{op.name} has no local ledger" for op in self.ops if not op.hints]
        words += [
            f"{past.op.name} {past.fate.value} after {len(past.reached)} message(s)"
            for past in self.past
            if past.fate is not Fate.ENDS
        ]
        return "".join(f"; {word}" for word in words)

    def orders(self) -> Iterator[Order]:
        """Each order of the ballots, up to like operations; first ballots of the past are the lowest."""
        first = len(self.past)
        before = tuple((i, 0) for i in range(first))
        rest = [(i, k) for i, op in enumerate(self.all_ops) for k in range(op.ballots) if i >= first or k]
        for order in distinct_orders(rest, self._exchanges()):
            yield (*before, *order)

    def _exchanges(self) -> Iterator[tuple[int, ...]]:
        """Every exchange of operations that differ in nothing but their names and nodes."""

        def kind(op: Op) -> Op:
            # A guard and the past name nodes: without them, any node is like any other.
            nodes_differ = self.past or any(o.holder is not None or o.to for o in self.ops)
            return op._replace(name="", home=op.home if nodes_differ else -1)

        homes = [op.home for op in self.ops]
        for exchange in permutations(range(len(self.ops))):
            alike = all(kind(self.ops[i]) == kind(self.ops[j]) for i, j in enumerate(exchange))
            nodes = len({(homes[i], homes[j]) for i, j in enumerate(exchange)}) == len(set(homes))
            if alike and nodes:
                first = len(self.past)
                yield (*range(first), *(first + j for j in exchange))

    def name_order(self, order: Order) -> str:
        """An order in words, such as "E < R": lowest first, a second ballot of E as "Eb"."""
        return " < ".join(f"{self.all_ops[i].name}{'abcd'[k] if k else ''}" for i, k in order)


def elect(name: str, home: int, ballots: int = 1, *, slot: str = "", hints: bool = True) -> Op:
    return Op(name, Purpose.ELECT, home, ballots, slot=slot, hints=hints)


def recall(
    name: str, ballots: int = 1, *, holder: str | None = None, term: int | None = None, hints: bool = True
) -> Op:
    return Op(name, Purpose.RECALL, 9, ballots, holder, term, hints=hints)


def transfer(name: str, to: int, ballots: int = 1, *, term: int | None = None) -> Op:
    return Op(name, Purpose.TRANSFER, 9, ballots, term=term, to=f"n{to}")


def use(name: str, of: int, slot: str) -> Op:
    """The step before a command begins, in term 1."""
    return Op(name, Purpose.USE, 9, term=1, slot=slot, of=of)


def maker(ops: tuple[Op, ...], tenure: Tenure) -> int | None:
    """The index of the operation that made a tenure, or that used a slot in it."""
    by = operation_of(tenure.claim)
    if by is None or tenure.slot == tenure.after_slot:
        return by
    return next((i for i, op in enumerate(ops) if (op.of, op.slot) == (by, tenure.slot)), by)


def forget(name: str, ballots: int = 1) -> Op:
    return Op(name, Purpose.FORGET, 9, ballots)


def query(name: str, ballots: int = 1) -> Op:
    return Op(name, Purpose.QUERY, 8, ballots)


def _begun(name: str, home: int, *voters: int) -> Past:
    """An election that has reached these voters and heard none."""
    return Past(elect(name, home), (voters,), Fate.STAYS)


_WON = Past(elect("P", 2), ((0, 1, 2),))
_RECALLED = Past(recall("S"), ((0, 1),))
_TWO = (elect("E0", 0), elect("E1", 1))
_ELECTIONS = Case("elect+elect", 3, _TWO)
_RACE = Case("elect+recall", 3, (elect("E", 0), recall("R")))
_STALE = Case("elect+recall-on-recalled", 3, (elect("E", 0), recall("R")), (_WON, _RECALLED))

_FOR_1 = Past(elect("P", 2, slot="1"), ((0, 1, 2),))

# Two candidates among five voters, once each voter has voted for one of them.
_SPLIT = (
    Case("split-vote-of-5", 5, (), (_begun("E0", 0, 0, 1, 2), _begun("E1", 1, 3, 4))),
    Case("lost-vote-of-5", 5, (), (_begun("E0", 0, 4), _begun("E1", 1, 0, 1, 2, 3))),
    Case("late-vote-of-5", 5, (), (Past(elect("E0", 0), ((0, 1, 2, 3),)), _begun("E1", 1, 4))),
)

CI = (
    _STALE,
    Case("recall+elect", 3, (recall("R"), elect("E", 0)), (_WON,)),
    Case("transfer+recall", 3, (transfer("T", 0), recall("R")), (_WON,)),
    Case("transfer+transfer", 3, (transfer("T", 0), transfer("U", 1)), (_WON,)),
    Case("use+recall", 3, (use("U", 0, "1"), recall("R")), (_WON,)),
    Case("slot+recall", 3, (elect("E", 0, slot="1"), recall("R")), (_FOR_1,)),
    Case("elect+elect-of-4", 4, _TWO),
    _ELECTIONS,
    _RACE,
    Case("elect+query", 3, (elect("E", 0), query("Q"))),
    *_SPLIT,
    _SPLIT[0].by(DIRECT),
    _ELECTIONS.by(BOTH),
    _RACE.by(BOTH),
)
"""These take a minute. The longest one is the first."""

FULL = (
    Case("elect+forget", 3, (elect("E", 0), forget("F")), (_WON, _RECALLED)),
    Case("elect+elect-of-5", 5, _TWO),
    Case(
        "elect-again-on-recalled",
        3,
        (elect("E", 2, 2),),
        (Past(elect("P", 1), ((0, 1),)), Past(recall("S"), ((0, 1),))),
    ),
    Case("slots-on-recalled", 3, (elect("E1", 0, slot="1"), elect("E2", 1, slot="2")), (_FOR_1, _RECALLED)),
    Case("use+elect-on-recalled", 3, (use("U", 0, "1"), elect("E", 0, slot="1")), (_WON, _RECALLED)),
    Case(
        "transfer-again+recall",
        3,
        (recall("R"),),
        (_WON, Past(transfer("T", 0, 2), ((0, 1), (0,)), Fate.STAYS)),
    ),
    Case("transfer-on-recalled", 3, (elect("E", 0), transfer("T", 1)), (_WON, _RECALLED)),
    Case("elect+elect+recall", 3, (*_TWO, recall("R"))),
    Case("elect+recall+query", 3, (elect("E", 0), recall("R"), query("Q"))),
    _STALE.by(BOTH),
)
"""These take minutes."""

FLOORS = {
    "elect+forget": 130_000,
    "elect+elect": 9_900,
    "split-vote-of-5@direct": 1_400,
    "elect+recall-on-recalled@both-ways": 133_000,
    "elect+elect@both-ways": 9_900,
    "elect+recall@both-ways": 9_100,
    "elect+elect-of-4": 15_900,
    "elect+elect-of-5": 393_000,
    "split-vote-of-5": 1_400,
    "lost-vote-of-5": 2_600,
    "late-vote-of-5": 600,
    "elect+recall": 9_100,
    "recall+elect": 18_500,
    "elect+query": 5_600,
    "elect+recall-on-recalled": 133_000,
    "slot+recall": 12_600,
    "use+recall": 3_900,
    "use+elect-on-recalled": 121_000,
    "transfer+recall": 4_500,
    "transfer+transfer": 4_900,
    "transfer-again+recall": 102_000,
    "transfer-on-recalled": 133_000,
    "slots-on-recalled": 344_000,
    "elect-again-on-recalled": 139_000,
    "elect+elect+recall": 1_000_000,
    "elect+recall+query": 910_000,
}
"""The states of each case in all orders of its ballots, rounded down."""
