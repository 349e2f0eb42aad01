"""Shortens a random schedule that breaks a promise, to a short one that breaks the same promise.

The schedule runs once more, and the fate of each parcel is recorded. That makes it a list of decisions: the
operations, the events of nodes, and each delivery of a parcel. Delta debugging (ddmin of Zeller and
Hildebrandt, 2002) leaves out as many decisions as it can: whole operations first, then ever smaller pieces of
the rest. A parcel is lost if its delivery was left out.
"""

import time
from collections import Counter
from collections.abc import Callable, Sequence
from random import Random
from typing import NamedTuple

from tests.proofs.checkers.operation import Violation
from tests.proofs.simulation.plan import Plan, PlannedChange, PlannedEvent, PlannedOperation
from tests.proofs.simulation.random_schedule import Ledgers, RandomSchedule
from tests.proofs.simulator.faults import Caller, Fault, Parcel, Route, Way

WAIT_LIMIT_S = 20.0


class ParcelName(NamedTuple):
    """A parcel, as every run can find it: the n-th with this message between an operation and a node."""

    caller: str
    number: int
    way: Way
    route: Route
    node: str
    nth: int


class Delivery(NamedTuple):
    """A copy of a parcel arrives after so many seconds; an answer may go astray, to another `caller`."""

    parcel: ParcelName
    after_s: float
    caller: str


class QuietOperation(NamedTuple):
    """An operation of the quiet phase."""

    number: int


Decision = PlannedOperation | PlannedChange | PlannedEvent | Delivery | QuietOperation


class Shortened(NamedTuple):
    """The transcript of the short schedule, which has `kept` of `of` decisions."""

    violation: str
    transcript: list[str]
    kept: int
    of: int

    def __str__(self) -> str:
        head = f"shortened from {self.of} decisions to {self.kept}:"
        return "\n".join([head, *self.transcript, self.violation])


class _Names:
    def __init__(self) -> None:
        self._seen: Counter[tuple[str, int, Way, Route, str]] = Counter()

    def __call__(self, parcel: Parcel) -> ParcelName:
        node = parcel.source if parcel.way is Way.ANSWER else parcel.target
        name = (parcel.caller.name, parcel.number, parcel.way, parcel.route, node)
        self._seen[name] += 1
        return ParcelName(*name, self._seen[name])


class Recorder:
    """A fault that does what these faults do, and records each delivery."""

    def __init__(self, faults: Sequence[Fault]) -> None:
        self.deliveries: list[Delivery] = []
        self._faults = faults
        self._name = _Names()
        self._names: dict[int, ParcelName] = {}

    def __call__(self, parcel: Parcel, chance: Random) -> Sequence[Parcel]:
        self._names[parcel.serial] = self._name(parcel)
        passed = self._pass(parcel, 0, chance)
        for each in passed:
            # This may be another parcel than the one that came: a fault may hold one back until the next.
            delivery = Delivery(self._names[each.serial], each.due_s - each.sent_s, each.caller.name)
            self.deliveries.append(delivery)
        return passed

    def without_faults(self, parcel: Parcel, chance: Random) -> Sequence[Parcel]:
        """From the first call on, only record."""
        self._faults = ()
        return self(parcel, chance)

    def _pass(self, parcel: Parcel, at: int, chance: Random) -> list[Parcel]:
        if at == len(self._faults):
            return [parcel]
        return [
            last for each in self._faults[at](parcel, chance) for last in self._pass(each, at + 1, chance)
        ]


class Replay:
    """A fault that lets only these deliveries happen; `used` are those that did."""

    def __init__(self, deliveries: Sequence[Delivery], callers: Callable[[], Sequence[Caller]]) -> None:
        self.used: set[Delivery] = set()
        self._name = _Names()
        self._callers = callers
        self._planned: dict[ParcelName, list[Delivery]] = {}
        for delivery in deliveries:
            self._planned.setdefault(delivery.parcel, []).append(delivery)

    def __call__(self, parcel: Parcel, chance: Random) -> Sequence[Parcel]:
        planned = self._planned.get(self._name(parcel), ())
        self.used.update(planned)
        return [self._arriving(parcel, delivery) for delivery in planned]

    def _arriving(self, parcel: Parcel, delivery: Delivery) -> Parcel:
        parcel = parcel._replace(due_s=parcel.sent_s + delivery.after_s)
        if delivery.caller != parcel.caller.name:
            for caller in self._callers():
                if caller.name == delivery.caller:
                    return parcel._replace(caller=caller, target=caller.home)
        return parcel


def shorten(
    seed: int,
    shape: str,
    *,
    ledgers: Callable[[], Ledgers | None] = lambda: None,
    wait_limit_s: float = WAIT_LIMIT_S,
) -> Shortened:
    """The shortest schedule found that breaks the promise which this one breaks.

    The search takes `wait_limit_s` of processor time at most.
    """
    return _Shortener(seed, shape, ledgers, time.process_time() + wait_limit_s).run()


class _Shortener:
    def __init__(
        self, seed: int, shape: str, ledgers: Callable[[], Ledgers | None], deadline_s: float
    ) -> None:
        self._seed = seed
        self._shape = shape
        self._ledgers = ledgers
        self._deadline_s = deadline_s
        self._broken = ""
        self._quiet_numbers: frozenset[int] = frozenset()
        self._used: set[Delivery] = set()

    def run(self) -> Shortened:
        decisions = self._record()
        total = len(decisions)
        repeated = self._try(decisions)
        assert repeated is not None, "the schedule does not repeat itself"
        decisions = repeated
        for kind in (PlannedOperation, PlannedChange, QuietOperation, PlannedEvent):
            decisions = self._without_each(decisions, kind)
        decisions = self._minimized(decisions)
        for kind in (PlannedOperation, PlannedChange, QuietOperation):
            decisions = self._without_each(decisions, kind)
        schedule, error = self._perform(decisions, transcript=True)
        return Shortened(str(error), schedule.checker.transcript or [], len(decisions), total)

    def _record(self) -> list[Decision]:
        schedule = RandomSchedule(self._seed, self._shape, self._ledgers())
        plan = schedule.plan
        assert plan.quiet is not None
        recorder = Recorder(plan.faults)
        quiet = plan.quiet._replace(faults=(recorder.without_faults,))
        error = _run(schedule, plan._replace(faults=(recorder,), quiet=quiet))
        assert error is not None, "this schedule breaks nothing"
        self._broken = _promise_of(error)
        self._quiet_numbers = frozenset(schedule.quiet_numbers)
        quiet_operations = map(QuietOperation, schedule.quiet_numbers)
        return [*plan.operations, *plan.changes, *plan.events, *recorder.deliveries, *quiet_operations]

    def _perform(
        self, decisions: Sequence[Decision], *, transcript: bool = False
    ) -> tuple[RandomSchedule, Exception | None]:
        schedule = RandomSchedule(self._seed, self._shape, self._ledgers())
        if transcript:
            schedule.checker.transcript = []
        replay = Replay([d for d in decisions if isinstance(d, Delivery)], lambda: schedule.callers)
        plan = schedule.plan._replace(
            operations=tuple(d for d in decisions if isinstance(d, PlannedOperation)),
            changes=tuple(d for d in decisions if isinstance(d, PlannedChange)),
            events=tuple(d for d in decisions if isinstance(d, PlannedEvent)),
            faults=(replay,),
        )
        numbers = frozenset(d.number for d in decisions if isinstance(d, QuietOperation))
        assert plan.quiet is not None
        quiet = plan.quiet._replace(without=self._quiet_numbers - numbers)
        if not self._broken.endswith("L1:"):  # without its messages any operation is stuck
            quiet = quiet._replace(faults=(replay,))
        self._used = replay.used
        return schedule, _run(schedule, plan._replace(quiet=quiet if numbers else None))

    def _try(self, decisions: Sequence[Decision]) -> list[Decision] | None:
        """The decisions without unused deliveries, if they still break the promise."""
        _, error = self._perform(decisions)
        if error is None or _promise_of(error) != self._broken:
            return None
        return [d for d in decisions if not isinstance(d, Delivery) or d in self._used]

    def _without_each(self, decisions: list[Decision], kind: type) -> list[Decision]:
        for decision in [d for d in decisions if isinstance(d, kind)]:
            if time.process_time() < self._deadline_s:
                decisions = self._try([d for d in decisions if d is not decision]) or decisions
        return decisions

    def _minimized(self, decisions: list[Decision]) -> list[Decision]:
        pieces = 2
        while len(decisions) > 1 and time.process_time() < self._deadline_s:
            size = -(-len(decisions) // pieces)
            for start in range(0, len(decisions), size):
                fewer = self._try(decisions[:start] + decisions[start + size :])
                if fewer is not None and len(fewer) < len(decisions):
                    decisions, pieces = fewer, max(2, pieces - 1)
                    break
                if time.process_time() > self._deadline_s:
                    return decisions
            else:
                if size == 1:
                    return decisions
                pieces = min(2 * pieces, len(decisions))
        return decisions


def _run(schedule: RandomSchedule, plan: Plan) -> Exception | None:
    try:
        schedule.run(plan)
    except Exception as error:  # noqa: BLE001 - a broken protocol may raise anything
        return error
    return None


def _promise_of(error: Exception) -> str:
    """Which promise was broken, such as `Violation S1:`; of other exceptions the type."""
    return f"{type(error).__name__} {str(error)[:3] if isinstance(error, Violation) else ''}"
