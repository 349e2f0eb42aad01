"""The states and steps of the retries' model. A slot is the number of its attempt, and 0 is none."""

from enum import Enum
from typing import TYPE_CHECKING, NamedTuple

from tests.proofs.checkers.operation import Violation
from tests.proofs.model.search import Path, Result, Search, explore

if TYPE_CHECKING:
    from collections.abc import Iterator


class Bug(Enum):
    NO_SUCCESS_IS_FAILURE = "a missing success counts as a failure"
    LEASE_IS_PROOF = "a lease that is over counts as a failure"
    LOG_COUNTS = "the log counts the attempts"
    NO_OWN_SLOT = "a retry uses no slot of its own"
    NO_HAND_OVER = "a retry does not wait for the lease"
    ONE_TOO_MANY = "one retry too many"


class Case(NamedTuple):
    """Run 0 has no --retries, as on an earlier version. The role has one tenure more than `attempts`."""

    name: str
    runs: int
    attempts: int
    bug: Bug | None = None


STANDS, HAS_WON, HAS_USED, WORKS, WAITS, GONE = "stands", "has won", "has used", "works", "waits", "gone"
OK, FAILED, NOT_STARTED, MISSING = "a success", "a failure", "not started", "no reason"


class Run(NamedTuple):
    """`at` is one of the stages above, or how its command has ended."""

    at: str
    slot: int = 0
    term: int = 0


class Row(NamedTuple):
    """A tenure with a holder: the slot that the log shows, and the reason of the next tenure, if any."""

    slot: int = 0
    reason: str | None = None


class World(NamedTuple):
    runs: tuple[Run, ...]
    holder: int | None = None
    slot: int = 0
    slot_before: int = 0
    log: tuple[Row, ...] = ()
    starts: int = 0
    has_succeeded: bool = False
    """Whether a success was recorded, with or without its reason."""
    started_after: bool = False


def _put(items: tuple, index: int, value: object) -> tuple:
    return (*items[:index], value, *items[index + 1 :])


def _vacancies(world: World, reason: str) -> Iterator[tuple[str, World]]:
    """Another proposer may complete a recall, and then sends no reason."""
    slot = world.slot_before if reason == NOT_STARTED else world.slot
    after = world._replace(holder=None, slot=slot, slot_before=0)
    after = after._replace(has_succeeded=world.has_succeeded or reason == OK)
    for shown in (reason, MISSING):
        log = (*world.log[:-1], world.log[-1]._replace(reason=shown))
        yield f"for {reason}, and the log shows {shown}", after._replace(log=log)


class RetriesSpace:
    def __init__(self, case: Case) -> None:
        self._most, self._bug = case.attempts, case.bug
        self._start = World((Run(STANDS, 1),) * case.runs)
        self._has_last_succeeded = False

    def start(self) -> World:
        return self._start

    def steps(self, world: World) -> Iterator[tuple[str, World]]:
        if world.holder is not None:
            for how, after in _vacancies(world, FAILED):
                yield f"the role is recalled {how}", after
        for number in range(len(world.runs)):
            for step, after, run in self._steps_of(world, number):
                yield f"run {number} {step}", after._replace(runs=_put(after.runs, number, run))

    def _steps_of(self, world: World, number: int) -> Iterator[tuple[str, World, Run]]:
        run = world.runs[number]
        holds = (world.holder, len(world.log)) == (number, run.term)
        idle = Run(WAITS if number else GONE)
        if run.at in (HAS_USED, WORKS):  # elsewhere a death is the same as taking no more steps
            yield "dies with its command", world, Run(GONE)
        if (
            run.at == STANDS
            and world.slot >= run.slot
            and (run.slot == 1 or self._bug is not Bug.NO_OWN_SLOT)
        ):
            yield f"finds attempt {run.slot} used", world, idle
        elif run.at == STANDS and world.holder is None and len(world.log) <= self._most:
            won = world._replace(holder=number, slot_before=world.slot, log=(*world.log, Row()))
            yield "wins the role", won, Run(HAS_WON, run.slot, len(won.log))
        elif run.at == HAS_WON and not holds:
            yield "has lost the role", world, Run(STANDS, run.slot)
        elif run.at == HAS_WON:
            if self._bug is Bug.NO_HAND_OVER or all(it.at not in (HAS_USED, WORKS) for it in world.runs):
                logged = world._replace(log=_put(world.log, run.term - 1, Row(run.slot)))
                used = logged._replace(slot=max(world.slot, run.slot))
                yield f"uses attempt {run.slot}", used, run._replace(at=HAS_USED)
                yield f"has a minority accept attempt {run.slot}", logged, Run(STANDS, run.slot)
        elif run.at == HAS_USED:
            started = world._replace(starts=world.starts + 1, started_after=world.has_succeeded)
            yield "starts its command", started, run._replace(at=WORKS)
            for how, after in _vacancies(world, NOT_STARTED) if holds else ():
                yield f"frees its slot {how}", after, Run(GONE)
        elif run.at == WORKS:
            for end in (OK, FAILED):
                yield f"ends with {end}", world, run._replace(at=end)
        elif run.at in (OK, FAILED):
            for how, after in _vacancies(world, run.at) if holds else [("in vain", world)]:
                yield f"gives the role back {how}", after, idle if run.at == FAILED else Run(GONE)
        elif run.at == WAITS and (attempt := self._next_attempt(world)):
            yield f"stands for attempt {attempt}", world, Run(STANDS, attempt)

    def _next_attempt(self, world: World) -> int:
        """One step, because a run reads the log only up to the tenure that it has read."""
        rows = [row for row in world.log if row.slot and row.reason != NOT_STARTED]
        made = rows[-1].slot if rows and self._bug is Bug.LOG_COUNTS else world.slot
        if not made:
            return 1  # the winner has freed the slot
        reason = next((row.reason for row in reversed(rows) if row.slot == made), MISSING)
        has_failed = (
            reason == FAILED
            or (reason == MISSING and self._bug is Bug.NO_SUCCESS_IS_FAILURE)
            or (reason is None and self._bug is Bug.LEASE_IS_PROOF)
        )
        return made + 1 if has_failed and made < self._most + (self._bug is Bug.ONE_TOO_MANY) else 0

    def check(self, world: World) -> None:
        self._has_last_succeeded |= world.has_succeeded and world.starts == self._most
        if world.starts > self._most:
            raise Violation(f"A1: {world.starts} commands have started")
        if world.started_after:
            raise Violation("A2: a command has started after a recorded success")
        if sum(run.at == WORKS for run in world.runs) > 1:
            raise Violation("T1: two commands run at once")

    def check_reached(self, search: Search) -> None:
        if not self._has_last_succeeded:
            raise Violation("L: the last attempt never succeeds")

    def describe(self, path: Path) -> tuple[str, ...]:
        return tuple(step for _, step in path if step)

    def rename(self, text: str) -> str:
        return text


def check(case: Case) -> Result:
    """Explore a case, and record the way to each state."""
    return explore(RetriesSpace(case), traced=True, pack=lambda world: world)
