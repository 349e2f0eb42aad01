"""Random schedules: a plan (`plan.py`) carried out on the simulated network, and checked at every step.

One seed makes one schedule, the same every time. After the faults of a schedule comes its quiet phase
(`quiet_phase.py`), in which operations must end with an answer. Then all answers are judged.
"""

from collections import Counter
from collections.abc import Callable, Sequence
from typing import Protocol

from polity_cli.core.consensus.operation import Order, Purpose, Verdict
from polity_cli.core.consensus.tenure import FORGOTTEN, Tenure, marked_claim
from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.core.voter import handler
from polity_cli.core.voter.ledger import Ledger
from tests.proofs.checkers.operation import Violation
from tests.proofs.simulation import lists, quiet_phase
from tests.proofs.simulation.checker import Checker
from tests.proofs.simulation.plan import (
    NodeEvent,
    Plan,
    PlannedChange,
    PlannedClock,
    PlannedEvent,
    PlannedOperation,
    draw_plan,
)
from tests.proofs.simulation.reconfiguration_plan import draw_reconfiguration_plan
from tests.proofs.simulator.crashes import Point
from tests.proofs.simulator.faults import hits
from tests.proofs.simulator.memory_ledger import MemoryLedger
from tests.proofs.simulator.network import Answer, Seeded, SimNet
from tests.proofs.simulator.operations import SimChange, SimOperation, SimProcess
from tests.proofs.simulator.voter_lists import (
    CHANGING,
    enter,
    entered_record,
    first_voter_list,
    node_count,
    replacement_id,
    voter_id,
    voter_lists_of,
)

FAULTS_S = 8.0
FAULTS_WITH_CHANGES_S = 14.0
"""How long the faults last: some seconds more than operations begin."""

FAILOVER_POLL_S = 0.1
FAILOVER_WAIT_LIMIT_S = 2.0


class Ledgers(Protocol):
    """Where the ledgers of a schedule come from."""

    def new(self, voter: bytes) -> Ledger: ...

    def reopened(self, ledger: Ledger) -> Ledger:
        """The ledger as the voter's next process opens it."""


class MemoryLedgers:
    def new(self, voter: bytes) -> Ledger:
        return MemoryLedger(voter)

    def reopened(self, ledger: Ledger) -> Ledger:
        return ledger


class RandomSchedule:
    """The schedule of a seed. `shape` names its voter lists, see `tests/proofs/simulator/voter_lists.py`."""

    def __init__(
        self, seed: int, shape: str, ledgers: Ledgers | None = None, answer: Answer | None = None
    ) -> None:
        self.voter_lists = voter_lists_of(shape)
        self.has_changes = shape in CHANGING
        self.node_count = node_count(shape)
        """Nodes with a voter; the next node, which has none, only asks."""
        self.ledgers = ledgers or MemoryLedgers()
        self.lost: set[int] = set()
        """The nodes that lost their ledger."""
        self.events: Counter[str] = Counter()
        self.quiet_numbers: list[int] = []
        """The numbers of the operations in the quiet phase."""
        self._ahead_s: dict[int, float] = {}
        self._first = first_voter_list(self.voter_lists[0])
        self.checker = Checker(self._first, self.voter_lists)
        self.net = self.checker.net = SimNet(answer or handler.answer, seed=seed, observer=self.checker)
        self.checker.clock = lambda: f"{self.net.now_s:7.3f}  "
        self.checker.shows_hearing = True
        draw = draw_reconfiguration_plan if self.has_changes else draw_plan
        self.plan = draw(seed, shape, lambda: self.callers)
        for i in range(self.node_count):
            ledger = self.ledgers.new(voter_id(i))
            if i in self.voter_lists[0].numbers and i != self.plan.unaware:
                enter(ledger, self._first)
            self.net.add(f"n{i}", ledger)
            self.checker.check_all(f"n{i}")
        self.net.add(f"n{self.node_count}")

    @property
    def operations(self) -> list[SimOperation]:
        return self.checker.operations

    @property
    def changes(self) -> list[SimChange]:
        return self.checker.changes

    @property
    def callers(self) -> Sequence[SimProcess]:
        return [*self.operations, *self.changes]

    def run(self, plan: Plan | None = None) -> None:
        """Carry out the plan, or another one. Raises Violation."""
        self.plan = plan = plan or self.plan
        self.net.faults = plan.faults
        for clock in plan.clocks:
            self.net.call_at(clock.at_s, self._set_clock, clock)
        for operation in plan.operations:
            self.net.call_at(operation.at_s, self.begin, operation, node=f"n{operation.home}")
        for event in plan.events:
            self.net.call_at(event.at_s, self._happen, event)
        for change in plan.changes:
            self.net.call_at(change.at_s, self._change, change, node=f"n{change.home}")
        for it in plan.lists:  # the shipped client waits for its answers, so lists come one after the other
            self.net.run(it.at_s)
            if self.operations:  # else there is nothing to list
                rng = Seeded(self.plan.seed * 64 + it.number)
                lists.list_roles(self.checker, f"n{it.home}", self.record_known_to(it.home), rng)
        self.net.run(FAULTS_WITH_CHANGES_S if self.has_changes else FAULTS_S)
        self.events = hits(plan.faults) + self.checker.events
        if plan.quiet is not None:
            quiet_phase.run(self, plan.quiet)
        self.checker.evaluate()

    def record_known_to(self, home: int) -> VoterList:
        """The voter list that a node's voter has entered; a node without a voter has learnt the first one."""
        entered = None if home == self.node_count else entered_record(self.net.ledger(f"n{home}"))
        return entered or self._first

    def begin(self, planned: PlannedOperation, won: Tenure | None = None) -> None:
        """Begin an operation; one that uses a slot does so in the tenure that was `won`."""
        if planned.failover:
            tenure = self.net.ledger(f"n{planned.home}").view(planned.role)[1].confirmed
            if tenure.is_vacant and self.net.now_s < planned.at_s + FAILOVER_WAIT_LIMIT_S:
                later_s = self.net.now_s + FAILOVER_POLL_S
                self.net.call_at(later_s, self.begin, planned, node=f"n{planned.home}")
                return
            planned = planned.recalling(tenure)
        hint = planned.home if planned.hint is None else planned.hint
        local = self.net.ledger(f"n{hint}").view(planned.role)[1] if hint < self.node_count else None
        alive = None if planned.alive is None else frozenset(voter_id(i) for i in planned.alive)
        rng = self._randomness(planned.number, planned.home)
        node = f"n{planned.home}"
        claim = rng.id()
        if planned.purpose is Purpose.FORGET:
            claim = marked_claim(claim, FORGOTTEN)
        if won is not None:
            claim = won.claim
            planned = planned._replace(term=won.term)
        op = SimOperation(
            self.net,
            Order(
                planned.purpose,
                planned.role,
                node,
                claim,
                planned.holder,
                planned.term,
                planned.at_least,
                slot=planned.slot,
                to=planned.to,
                leaves_slot_free=planned.leaves_slot_free and planned.purpose is Purpose.ELECT,
            ),
            self._first if planned.stale else self.record_known_to(planned.home),
            name=planned.name,
            home=node,
            rng=rng,
            rate=planned.rate,
            limit_s=planned.limit_s,
            dies_after=planned.dies_after,
            on_step=self.checker.moved,
        )
        self.checker.began(op)
        op.begin(local=local, alive=alive, pace=planned.pace)
        if planned.failover or (planned.leaves_slot_free and planned.purpose is Purpose.ELECT):
            self._go_on((op, planned))

    def _go_on(self, first: tuple[SimOperation, PlannedOperation]) -> None:
        """Begin the second part of a failover, or of an election that has spared its slot."""
        op, planned = first
        if op.is_active:
            later_s = self.net.now_s + FAILOVER_POLL_S
            self.net.call_at(later_s, self._go_on, first, node=op.home)
        elif op.outcome is not None and op.outcome.verdict is Verdict.RECALLED:
            self.begin(planned.electing())
        elif op.outcome is not None and op.outcome.verdict is Verdict.WON:
            self.begin(planned.using(), op.outcome.tenure)

    def _change(self, planned: PlannedChange) -> None:
        known = self._first if planned.stale else self.record_known_to(planned.home)
        self.begin_change(planned, known)

    def begin_change(self, planned: PlannedChange, known: VoterList) -> SimChange:
        op = SimChange(
            self.net,
            known,
            None if planned.target is None else self.voter_lists[planned.target].voter_set,
            name=planned.name,
            home=f"n{planned.home}",
            rng=self._randomness(planned.number, planned.home),
            rate=planned.rate,
            limit_s=planned.limit_s,
            dies_after=planned.dies_after,
            on_step=self.checker.change_moved,
            raises=self.raises(),
        )
        self.checker.change_began(op)
        op.begin(retry=True)
        return op

    def raises(self) -> bool:
        """True if the next coordinator is that of commit 290e780. See `earlier_version.mixed_schedule`."""
        return False

    def _randomness(self, number: int, home: int) -> Seeded:
        return Seeded(self.plan.seed * 64 + number, self._clock_of(home))

    def _clock_of(self, home: int) -> Callable[[], float]:
        """The time of day on a node; always 0 if the plan has no clocks."""
        return lambda: 0.0 if home not in self._ahead_s else self.net.now_s + self._ahead_s[home]

    def _set_clock(self, planned: PlannedClock) -> None:
        self._ahead_s[planned.node] = planned.time_s - self.net.now_s

    def _happen(self, planned: PlannedEvent) -> None:
        net, node = self.net, f"n{planned.node}"
        match planned.event:
            case NodeEvent.DIE_BEFORE_SAVE:
                net.arm(node, Point.BEFORE_SAVE)
            case NodeEvent.DIE_BEFORE_REPLY:
                net.arm(node, Point.BEFORE_REPLY)
            case NodeEvent.CRASH:
                net.crash(node)
            case NodeEvent.RESTART if not net.is_up(node):
                self.restart(node)
            case NodeEvent.LOSE_LEDGER if not net.is_up(node) and planned.node not in self.lost:
                self.lost.add(planned.node)
                net.restart(node, self.ledgers.new(replacement_id(planned.node)))
                if not self.has_changes:  # else the new voter waits until a reconfiguration enrols it
                    enter(net.ledger(node), self._first)
                self.checker.check_all(node)
            case NodeEvent.PAUSE:
                net.pause(node)
            case NodeEvent.RESUME:
                net.resume(node)
            case NodeEvent.START_AGENT:
                net.start_agent(node)
            case NodeEvent.STOP_AGENT:
                net.stop_agent(node)
            case NodeEvent.ENTER:
                enter(net.ledger(node), self._first)
                self.checker.check_all(node)

    def restart(self, node: str) -> None:
        self.net.restart(node, self.ledgers.reopened(self.net.ledger(node)))
        self.checker.check_all(node)


def run_schedule(
    seed: int, shape: str, *, transcript: bool = False, ledgers: Ledgers | None = None
) -> RandomSchedule:
    """Run the schedule of a seed. Raises Violation, with the command that replays it in a note."""
    schedule = RandomSchedule(seed, shape, ledgers)
    if transcript:
        schedule.checker.transcript = []
    try:
        schedule.run()
    except Violation as violation:
        violation.add_note(f"replay: python -m tests.proofs.simulation {seed} {shape}")
        if schedule.checker.transcript is not None:
            violation.add_note("\n".join(schedule.checker.transcript))
        raise
    return schedule
