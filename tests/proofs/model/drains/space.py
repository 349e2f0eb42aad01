"""The states and steps of the drains' model. A mark is its term, which is odd while the mark is held."""

from enum import Enum
from typing import TYPE_CHECKING, NamedTuple

from tests.proofs.checkers.operation import Violation
from tests.proofs.model.search import Path, Result, Search, explore

if TYPE_CHECKING:
    from collections.abc import Iterator


class Bug(Enum):
    MARK_COMES_LAST = "a drain counts the voters before it marks"
    DRAINED_VOTER_COUNTS = "a drained voter counts while it answers"
    SILENT_VOTER_COUNTS = "a silent voter counts"
    ROLL_CALL_COMES_FIRST = "the roll call comes before the list of marks"
    UNGUARDED_STEP_BACK = "a drain steps back without the guard of its term"
    NO_NEW_TERM = "a second drain of a node takes no new term"
    ROLES_BEFORE_MARK = "a drain lists the roles before it marks"
    RUN_READS_FIRST = "a run reads the mark before it wins"
    RUN_READS_LEDGER = "a run reads the mark only from its ledger"
    VARIABLES_EXEMPT = "a nested run is exempt after the outer command has ended"
    EXEMPT_BEFORE_WIN = "a nested run looks for the outer command before it wins"
    ONE_LOOK = "a drain looks for work only once"


class Case(NamedTuple):
    """There is a drain for each of the `targets`. If `has_run`, node 0 runs a command again and again.

    If `has_nested`, node 0 also has a run with the variables of that command, which may come at any time.
    """

    name: str
    voters: int
    targets: tuple[int, ...]
    dead: tuple[int, ...] = ()
    has_run: bool = False
    has_nested: bool = False
    bug: Bug | None = None


MARK, READ, CALL, LIST, DECIDE, EXIT = "mark", "read", "call", "list", "decide", "exit"
LIST_NESTED = "list the nested role"
IDLE, HAS_READ, HAS_WON, WORKS = "idle", "has read", "has won", "works"


class Drain(NamedTuple):
    """`at` counts its steps. `term` is that of the mark it has made, and `out` the voters it cannot count."""

    at: int = 0
    term: int = 0
    out: frozenset[int] = frozenset()


class World(NamedTuple):
    marks: tuple[int, ...]
    drains: tuple[Drain | None, ...]
    off: frozenset[int]
    cleared: frozenset[int] = frozenset()
    """The nodes whose drains have succeeded."""
    may_undrain: bool = True
    run: str = IDLE
    nested: str = IDLE


def _put(items: tuple, index: int, value: object) -> tuple:
    return (*items[:index], value, *items[index + 1 :])


def _program(case: Case) -> list[tuple[str, int]]:
    """The steps of each drain, some with the node that they ask about."""
    marks = [(READ, node) for node in sorted(set(case.targets))]
    calls = [(CALL, node) for node in sorted({*case.targets, *case.dead})]
    count = calls + marks if case.bug is Bug.ROLL_CALL_COMES_FIRST else marks + calls
    roles = [(LIST, 0)] * case.has_run
    if case.has_nested:  # a list may read the roles in any order, and this is the worse one
        roles = [(LIST_NESTED, 0), *roles] * (1 if case.bug is Bug.ONE_LOOK else 2)
    if case.bug is Bug.MARK_COMES_LAST:
        return [*count, (DECIDE, 0), (MARK, 0), *roles, (EXIT, 0)]
    before, after = (roles, []) if case.bug is Bug.ROLES_BEFORE_MARK else ([], roles)
    return [*before, (MARK, 0), *count, (DECIDE, 0), *after, *count, (EXIT, 0)]


class DrainsSpace:
    def __init__(self, case: Case) -> None:
        self._case, self._bug = case, case.bug
        self._program = _program(case)
        self._decides_at = self._program.index((DECIDE, 0))
        self._may_fail = (case.voters - 1) // 2
        self._has_succeeded = False

    def start(self) -> World:
        case = self._case
        return World((0,) * case.voters, (Drain(),) * len(case.targets), frozenset(case.dead))

    def steps(self, world: World) -> Iterator[tuple[str, World]]:
        yield from self._steps_of_operator(world)
        if self._case.has_run:
            for step, stage in self._steps_of_run(world):
                yield f"the run {step}", world._replace(run=stage)
        if self._case.has_nested:
            for step, stage in self._steps_of_nested(world):
                yield f"the nested run {step}", world._replace(nested=stage)
        for number, (node, drain) in enumerate(zip(self._case.targets, world.drains, strict=True)):
            for step, after, later in self._steps_of_drain(world, node, drain) if drain else ():
                yield (
                    f"drain {number} of n{node} {step}",
                    after._replace(drains=_put(after.drains, number, later)),
                )

    def _steps_of_operator(self, world: World) -> Iterator[tuple[str, World]]:
        for node in sorted(world.cleared - world.off):
            yield f"n{node} is switched off", world._replace(off=world.off | {node})
        for node in sorted(world.off.difference(self._case.dead)):
            is_draining = any(
                it for it, of in zip(world.drains, self._case.targets, strict=True) if of == node
            )
            if world.marks[node] % 2 == 0:
                yield f"n{node} comes back", world._replace(off=world.off - {node})
            elif world.may_undrain and not is_draining:
                marks = _put(world.marks, node, world.marks[node] + 1)
                after = world._replace(marks=marks, cleared=world.cleared - {node}, may_undrain=False)
                yield f"n{node} is undrained", after

    def _steps_of_run(self, world: World) -> Iterator[tuple[str, str]]:
        is_marked = world.marks[0] % 2
        if world.run == IDLE and self._bug is not Bug.RUN_READS_FIRST:
            yield "wins its role", HAS_WON
        elif world.run == IDLE and not is_marked:
            yield "finds no mark", HAS_READ
        elif world.run == HAS_READ:
            yield "wins its role, and starts", WORKS
        elif world.run == HAS_WON and (not is_marked or self._bug is Bug.RUN_READS_LEDGER):
            yield "finds no mark, and starts", WORKS
        if world.run in (HAS_WON, WORKS):
            yield "gives its role back", IDLE

    def _steps_of_nested(self, world: World) -> Iterator[tuple[str, str]]:
        may_start = world.run == WORKS or world.marks[0] % 2 == 0 or self._bug is Bug.VARIABLES_EXEMPT
        if world.nested == IDLE:
            yield "wins its role", HAS_WON
            if world.run == WORKS and self._bug is Bug.EXEMPT_BEFORE_WIN:
                yield "finds the outer command", HAS_READ
        elif world.nested == HAS_READ:
            yield "wins its role, and starts", WORKS
        else:
            yield "gives its role back", IDLE
            if world.nested == HAS_WON and may_start:
                yield "finds the outer command or no mark, and starts", WORKS

    def _steps_of_drain(
        self, world: World, node: int, drain: Drain
    ) -> Iterator[tuple[str, World, Drain | None]]:
        yield "dies", world, None
        (step, other), term = self._program[drain.at], world.marks[node]
        later, has_room = drain._replace(at=drain.at + 1), len(drain.out | {node}) <= self._may_fail
        if step == MARK and term % 2 == 0:
            marked = world._replace(marks=_put(world.marks, node, term + 1))
            yield "makes the mark", marked, later._replace(term=term + 1)
        elif step == MARK:  # only the maker of a mark steps back
            marks = _put(world.marks, node, term + 2 * (self._bug is not Bug.NO_NEW_TERM))
            yield "takes the mark", world._replace(marks=marks), Drain(max(later.at, self._decides_at + 1))
        elif step == READ and world.marks[other] % 2:
            out = drain.out if self._bug is Bug.DRAINED_VOTER_COUNTS else drain.out | {other}
            yield f"finds n{other} drained", world, later._replace(out=out)
        elif step == READ and (other != node or drain.at < self._decides_at):
            yield f"finds n{other} undrained", world, later
        elif step == CALL:
            is_out = other in world.off and self._bug is not Bug.SILENT_VOTER_COUNTS
            yield f"calls n{other}", world, later._replace(out=drain.out | {other}) if is_out else later
        elif step == LIST and (node != 0 or world.run in (IDLE, HAS_READ)):
            yield "finds no role on its node", world, later
        elif step == LIST_NESTED and (node != 0 or world.nested in (IDLE, HAS_READ)):
            yield "finds no nested role on its node", world, later
        elif step == DECIDE and has_room:
            yield "goes on", world, Drain(later.at)
        elif step == DECIDE:
            is_recalled = term % 2 and (term == drain.term or self._bug is Bug.UNGUARDED_STEP_BACK)
            yield "steps back", world._replace(marks=_put(world.marks, node, term + is_recalled)), None
        elif step == EXIT and has_room:
            yield "succeeds", world._replace(cleared=world.cleared | {node}), None

    def check(self, world: World) -> None:
        self._has_succeeded |= bool(world.cleared)
        if WORKS in (world.run, world.nested) and 0 in world.cleared:
            raise Violation("D1: a command runs on a drained node")
        if len(world.off) > self._may_fail:
            raise Violation("D2: no quorum is left")

    def check_reached(self, search: Search) -> None:
        if not self._has_succeeded:
            raise Violation("L: no drain ever succeeds")

    def describe(self, path: Path) -> tuple[str, ...]:
        return tuple(step for _, step in path if step)

    def rename(self, text: str) -> str:
        return text


def check(case: Case) -> Result:
    """Explore a case, and record the way to each state."""
    return explore(DrainsSpace(case), traced=True, pack=lambda world: world)
