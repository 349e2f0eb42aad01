"""Scripted schedules: a test says, step by step, which message reaches which voter.

    e0 = script.elect(0)             begin an election on node n0; its first message is under way
    script.reach(e0, 0, 1)           its newest message reaches voters 0 and 1, and their answers come back
    script.reach(e0, 2, back=False)  ... reaches voter 2, whose answer is lost
    script.reach(e0, 0, nth=0)       its first message reaches voter 0: late, or once more
    script.announce(e0, 1)           the announcement of its result reaches voter 1
    script.wake(e0)                  its wait is over
    script.finish(e0, 0, 1)          it goes on until it ends, and reaches these voters only
    script.talk(c0, (0, 1), until=)  ... until something is so; older messages to them arrive as well
    script.expect(e0, Verdict.WON)   its outcome, once all answers so far are judged to be true

Nothing else arrives. `script.transcript` is the conversation, for people.
"""

from collections.abc import Callable, Collection, Sequence
from random import Random
from typing import NamedTuple

from polity_cli.core.consensus import horizon
from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.ballot import Ballot
from polity_cli.core.consensus.operation import OperationPhase, Order, Purpose, RetryTiming, Verdict
from polity_cli.core.consensus.tenure import FORGOTTEN, VOTER_LIST
from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.core.voter import handler
from polity_cli.core.wire import codec
from tests.proofs.checkers.operation import Violation
from tests.proofs.simulation import lists
from tests.proofs.simulation.checker import Checker, describe
from tests.proofs.simulation.random_schedule import Ledgers, MemoryLedgers
from tests.proofs.simulator.faults import Parcel, Way
from tests.proofs.simulator.network import Answer, SimNet
from tests.proofs.simulator.operations import SimChange, SimOperation, SimProcess
from tests.proofs.simulator.voter_lists import (
    ROLE,
    enter,
    entered_record,
    first_voter_list,
    node_count,
    voter_id,
    voter_lists_of,
)


class Scenario(NamedTuple):
    """A script with the shape of its voter lists; `steps` raise Violation if a promise is broken."""

    shape: str
    steps: Callable[[Script], None]

    def run(self) -> Script:
        script = Script(self.shape)
        try:
            self.steps(script)
        except Violation as violation:
            violation.add_note("\n".join(script.transcript))
            raise
        return script


def scenario(shape: str) -> Callable[[Callable[[Script], None]], Scenario]:
    return lambda steps: Scenario(shape, steps)


TURNS = 12
"""How often `finish` and `talk` wake an operation that waits in vain."""


class _Randomness:
    """Ids rise as they are drawn: of two ballots of one round, the later one is higher."""

    def __init__(self) -> None:
        self.floor = 0
        self._drawn = 0

    def id(self) -> bytes:
        self._drawn += 1
        return self._drawn.to_bytes(3, "big") + b"\0" * 5

    def jitter(self) -> float:
        return 0.5

    def round_floor(self) -> int:
        return self.floor


class Script:
    """A cluster in which only those messages arrive that the test delivers.

    `shape` names its voter lists, see `tests/proofs/simulator/voter_lists.py`; the voters of the first one
    have entered it.
    """

    def __init__(self, shape: str, ledgers: Ledgers | None = None, answer: Answer | None = None) -> None:
        self.voter_lists = voter_lists_of(shape)
        self.first = first_voter_list(self.voter_lists[0])
        self.checker = Checker(self.first, self.voter_lists)
        self.net = self.checker.net = SimNet(
            answer or handler.answer, faults=[self._hold], observer=self.checker
        )
        for i in range(node_count(shape)):
            ledger = (ledgers or MemoryLedgers()).new(voter_id(i))
            if i in self.voter_lists[0].numbers:
                enter(ledger, self.first)
            self.net.add(f"n{i}", ledger)
            self.checker.check_all(f"n{i}")
        self.net.add(f"n{node_count(shape)}")
        self.transcript: list[str] = []
        self.checker.transcript = self.transcript
        self._node_count = node_count(shape)
        self._rng = _Randomness()
        self._under_way: list[Parcel] = []

    # Operations.

    def elect(self, home: int, *, local: m.Register | None = None, floor: int = 0) -> SimOperation:
        return self.begin(Purpose.ELECT, home, local=local, floor=floor)

    def recall(self, home: int, *, holder: str | None = None, term: int | None = None) -> SimOperation:
        return self.begin(Purpose.RECALL, home, holder=holder, term=term)

    def query(self, home: int) -> SimOperation:
        return self.begin(Purpose.QUERY, home)

    def begin(
        self,
        purpose: Purpose,
        home: int,
        *,
        local: m.Register | None = None,
        hint: bool = True,
        floor: int = 0,
        holder: str | None = None,
        term: int | None = None,
        role: str = ROLE,
    ) -> SimOperation:
        """Begin an operation, with a ballot of round `floor` at least.

        `local` is what it takes for its local ledger: the register of its node's voter if that is not given,
        or nothing without `hint`.
        """
        self._tick()
        has_voter = home < self._node_count
        if local is None and hint and has_voter:
            local = self.net.ledger(f"n{home}").view(role)[1]
        entered = entered_record(self.net.ledger(f"n{home}")) if has_voter else None
        self._rng.floor = floor
        claim = self._rng.id()
        if purpose is Purpose.FORGET:
            claim = FORGOTTEN + claim[: len(FORGOTTEN)]
        op = SimOperation(
            self.net,
            Order(purpose, role, f"n{home}", claim, holder, term, retry=True),
            entered or self.first,
            name=f"{purpose.value[0].upper()}{len(self.checker.operations)}",
            home=f"n{home}",
            rng=self._rng,
            on_step=self.checker.moved,
        )
        self.checker.began(op)
        op.begin(local=local, pace=RetryTiming(reads=1))
        self._rng.floor = 0
        return op

    def change(
        self,
        home: int,
        *,
        known: VoterList | None = None,
        target: int = 1,
        floor: int = 0,
        raises: bool = False,
    ) -> SimChange:
        """Begin to change the voters to the second voter list or another one, or finish the change under way
        in `known`. All ballots have a round of `floor` at least from then on. With `raises` the
        coordinator is that of commit 290e780."""
        self._rng.floor = floor
        op = SimChange(
            self.net,
            known or self.first,
            None if known else self.voter_lists[target].voter_set,
            name=f"C{len(self.checker.changes)}",
            home=f"n{home}",
            rng=self._rng,
            on_step=self.checker.change_moved,
            raises=raises,
        )
        self.checker.change_began(op)
        op.begin(retry=True)
        return op

    def set_clocks(self, floor: int) -> None:
        """Give the next ballots a round of `floor` at least, until another operation begins."""
        self._rng.floor = floor

    def list_roles(self, home: int, *voters: int) -> None:
        """List all roles, by the answers of these voters, and judge the list."""
        names = {f"n{i}" for i in (home, *voters)}
        self.net.clear()  # alarms: here operations wake only when the test says so
        self.net.faults = [lambda parcel, _: (parcel,) if parcel.target in names else ()]
        known = entered_record(self.net.ledger(f"n{home}")) or self.first
        lists.list_roles(self.checker, f"n{home}", known, self._rng)
        self.net.faults = [self._hold]

    def wake(self, op: SimProcess) -> None:
        """Tell an operation that its wait is over."""
        self._tick()
        if op.is_active:
            self.checker.say(lambda: f"{op.name}: has waited long enough")
            op.wake()

    def wake_until_it_yields(self, op: SimOperation) -> None:
        while op.is_active and op.state.phase is not OperationPhase.YIELD:
            self.wake(op)

    def give_up(self, op: SimProcess) -> None:
        """Tell an operation that its time limit is over."""
        self._tick()
        if op.is_active:
            self.checker.say(lambda: f"{op.name}: has no more time")
            op.give_up()

    # Messages.

    def reach(self, op: SimProcess, *voters: int, back: bool = True, nth: int = -1) -> None:
        """A message reaches these voters in this order. Their answers come `back` at once, or are lost."""
        if op.sent[-1] != op.sent[nth]:
            self.transcript.append(f"    (message {nth + 1} of {op.name}, late)")
        for voter in voters:
            answer = self.answer(op, voter, nth=nth)
            if back:
                self.deliver(answer)
            else:
                self.transcript[-1] += "   (the answer is lost)"

    def answer(self, op: SimProcess, voter: int, *, nth: int = -1) -> Parcel:
        """A message of an operation reaches a voter, whose answer is left to be delivered."""
        self.deliver(self._parcel(Way.ASK, op, voter, op.sent[nth]))
        return self._under_way.pop()

    def announce(self, op: SimOperation, *voters: int) -> None:
        self.transcript.append(f"    (announced to {', '.join(f'n{v}' for v in voters)})")
        assert op.news is not None
        for voter in voters:
            self.deliver(self._parcel(Way.NEWS, op, voter, op.news))

    def finish(self, op: SimOperation, *voters: int) -> SimOperation:
        """Let an operation go on until it ends; only its newest message arrives, at these voters."""
        for _ in range(TURNS):
            if op.state.phase is OperationPhase.YIELD:
                self.wake(op)
            known = len(op.sent)
            for voter in voters:
                if op.is_active and len(op.sent) == known:
                    self.reach(op, voter)
            if op.is_active and len(op.sent) == known:
                self.wake(op)
        return op

    def talk(self, op: SimProcess, nodes: Collection[int], until: Callable[[], bool] = lambda: False) -> None:
        """Deliver all messages between an operation and these nodes, until it ends or `until` is true."""
        names = {f"n{i}" for i in nodes}
        for _ in range(TURNS):
            while op.is_active and not until() and (parcel := self._next(op, names)) is not None:
                self._under_way.remove(parcel)
                self.deliver(parcel)
            if not op.is_active or until():
                return
            self.wake(op)

    def lose(self, op: SimProcess) -> None:
        """Lose everything under way between an operation and the voters."""
        self._under_way = [parcel for parcel in self._under_way if parcel.caller is not op]

    def deliver(self, parcel: Parcel) -> None:
        self._tick()
        self.net.deliver(parcel)

    # Checks.

    def register(self, voter: int) -> m.Register:
        return self.net.ledger(f"n{voter}").view(ROLE)[1]

    def horizons(self) -> list[Ballot]:
        """The horizon that each voter has accepted."""
        ledgers = [self.net.ledger(f"n{voter}") for voter in range(self._node_count)]
        return [horizon.accepted(ledger.register(VOTER_LIST)) for ledger in ledgers]

    def evaluate(self) -> None:
        """Raise Violation unless all answers so far are true."""
        self.checker.evaluate()

    def expect(self, op: SimOperation, verdict: Verdict, term: int | None = None) -> None:
        """All answers so far are true, and this operation ended with this verdict."""
        self.evaluate()
        assert op.outcome is not None, f"{op.name} has no outcome"
        assert op.outcome.verdict is verdict, describe(op.outcome)
        if term is not None:
            assert op.outcome.tenure is not None
            assert op.outcome.tenure.term == term

    def _next(self, op: SimProcess, names: Collection[str]) -> Parcel | None:
        def node(parcel: Parcel) -> str:
            return parcel.source if parcel.way is Way.ANSWER else parcel.target

        return next((p for p in self._under_way if p.caller is op and node(p) in names), None)

    def _parcel(self, way: Way, op: SimProcess, voter: int, message: m.Message) -> Parcel:
        data, now_s = codec.encode(message), self.net.now_s
        return Parcel(0, way, op, 0, op.home, f"n{voter}", data, now_s, now_s)

    def _hold(self, parcel: Parcel, chance: Random) -> Sequence[Parcel]:
        self._under_way.append(parcel)
        return ()

    def _tick(self) -> None:
        self.net.tick += 1
        self.net.now_s = float(self.net.tick)
