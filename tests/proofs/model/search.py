"""Breadth-first search through all states of a case; all model checkers use it.

The first violation that it finds has the fewest steps. A search that need not tell the way to a violation
keeps of each state only a few bytes: all of it, not a hash, so that no state is mistaken for another.
"""

import gc
import resource
import time
from array import array
from collections.abc import Callable, Hashable, Iterable, Iterator
from contextlib import contextmanager
from typing import Any, NamedTuple, Protocol

from tests.proofs.checkers.operation import Violation

State = tuple[int, ...]
"""A set of bits, two numbers, and a number for each voter; see the `space.py` of each checker."""

Path = list[tuple[State, Any]]
"""States with the steps that lead to the next one; the last step may be the one that breaks a promise."""


class StateSpace(Protocol):
    """The states of one case, with one order of its ballots."""

    def start(self) -> State: ...

    def steps(self, state: State) -> Iterable[tuple[Any, State]]:
        """Every step from a state, and the state behind it. Raises Violation, with the step as its `step`."""

    def check(self, state: State) -> None:
        """Raise Violation if a state that is reached for the first time breaks a promise."""

    def check_reached(self, search: Search) -> None:
        """Check what needs all states that were reached. Raises Violation."""

    def describe(self, path: Path) -> tuple[str, ...]:
        """The way to a violation, as a conversation."""

    def rename(self, text: str) -> str:
        """The text with ballots called by their operations."""


class Result(NamedTuple):
    """`violation` is empty if no promise was broken. `trace` tells the way there, of a traced exploration."""

    states: int
    transitions: int
    lone_runs: int
    """Operations run alone with a quorum, to check L1."""
    reads: int
    """Sets of answers that a read may hear, each checked."""
    seconds: float
    """Of one core."""
    megabytes: int
    violation: str = ""
    trace: tuple[str, ...] = ()


def _pack(state: State) -> bytes:
    bits = state[0]
    return array("I", state[1:]).tobytes() + bits.to_bytes((bits.bit_length() + 7) // 8, "little")


def explore(
    space: StateSpace,
    *,
    traced: bool = False,
    limit: int | None = None,
    pack: Callable[[Any], Hashable] = _pack,
) -> Result:
    """Reach every state, or `limit` of them, or a violation. `pack` gives what is kept of a state."""
    began = time.process_time()
    search = Search(space, traced=traced, pack=pack)
    violation, trace = "", tuple[str, ...]()
    with _without_garbage_collection():
        try:
            search.run(limit)
            space.check_reached(search)
        except Violation as broken:
            violation = space.rename(str(broken))
            trace = tuple(map(space.rename, space.describe(search.path(broken))))
    return Result(
        len(search.seen),
        search.transitions,
        search.lone_runs,
        search.reads,
        time.process_time() - began,
        resource.getrusage(resource.RUSAGE_SELF).ru_maxrss // 1024,
        violation,
        trace,
    )


class Search:
    """One exploration; `seen` are the states reached, packed."""

    def __init__(self, space: StateSpace, *, traced: bool, pack: Callable[[Any], Hashable] = _pack) -> None:
        self._pack = pack
        self.space = space
        self.transitions = self.lone_runs = self.reads = 0
        self.seen: set[Any] = set()
        self._before: dict[State, tuple[State, Any] | None] | None = {} if traced else None
        self._at: State = ()
        self._step: Any = None

    def run(self, limit: int | None = None) -> None:
        start = self.space.start()
        seen, before, steps, check = self.seen, self._before, self.space.steps, self.space.check
        pack = self._pack
        seen.add(pack(start))
        if before is not None:
            before[start] = None
        self._at = start
        check(start)
        frontier = [start]
        while frontier:
            ahead = []
            for state in frontier:
                if limit is not None and len(seen) >= limit:
                    return
                self._at, self._step = state, None
                for step, after in steps(state):
                    self.transitions += 1
                    key = pack(after)
                    if key not in seen:
                        seen.add(key)
                        ahead.append(after)
                        if before is not None:
                            before[after] = (state, step)
                        self._step = step
                        check(after)
            frontier = ahead

    def states(self) -> Iterable[State]:
        """Every state reached, if the exploration is traced."""
        return self._before or ()

    def voters(self, count: int) -> list[tuple[int, ...]]:
        """The voters of all states reached, each combination once; a state has `count` of them."""
        size = array("I").itemsize
        first, last = 2 * size, (2 + count) * size
        return sorted({tuple(array("I", key[first:last])) for key in self.seen})

    def end_at(self, voters: tuple[int, ...]) -> None:
        """A violation was found in a state with these voters, after the search."""
        self._at, self._step = next((state for state in self.states() if state[3:] == voters), ()), None

    def path(self, violation: Violation) -> Path:
        """The way to a violation; empty if it was not recorded."""
        if self._before is None or self._at not in self._before:
            return []
        back: Path = [(self._at, getattr(violation, "step", self._step))]
        while (before := self._before[back[-1][0]]) is not None:
            back.append(before)
        return back[::-1]


@contextmanager
def _without_garbage_collection() -> Iterator[None]:
    """There are millions of tuples and no cycles; looking for some would take half of the time."""
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if was_enabled:
            gc.enable()
