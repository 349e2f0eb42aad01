"""Runs many random schedules in several processes, and counts what happened in them.

A schedule fails if it breaks a promise, if any exception is raised (in a judge too), or if it does not end
within `LIMIT_S` of processor time, which a busy machine does not use up.
"""

import gc
import itertools
import multiprocessing
import signal
import time
from collections import Counter
from collections.abc import Callable, Iterator
from types import FrameType
from typing import Any, NamedTuple

from polity_cli.core.consensus.operation import Verdict
from polity_cli.core.consensus.reconfiguration_state import ReconfigurationVerdict as ChangeVerdict
from tests.proofs.simulation.random_schedule import RandomSchedule, run_schedule
from tests.proofs.simulation.shrink import shorten
from tests.proofs.simulator.faults import Route
from tests.proofs.simulator.voter_lists import CHANGING, FIXED

LIMIT_S = 60.0
_BATCH = 200

CHANGES = "changes"
"""Stands for all shapes with reconfiguration, in turns."""


class TooLong(Exception):
    """A schedule, or its judge, does not end."""


class Failure(NamedTuple):
    seed: int
    shape: str
    error: str


class Totals:
    """What happened in many schedules. An operation that died, or was stopped, has the verdict None."""

    def __init__(self) -> None:
        self.schedules = 0
        self.operations = 0
        self.messages: Counter[Route] = Counter()
        self.verdicts: Counter[Verdict | None] = Counter()
        self.events: Counter[str] = Counter()
        self.terms: Counter[int] = Counter()
        """Schedules by their highest term."""
        self.changes: Counter[ChangeVerdict | None] = Counter()
        self.epochs: Counter[int] = Counter()
        """Schedules by their highest epoch."""

    def count(self, schedule: RandomSchedule) -> None:
        checker = schedule.checker
        self.schedules += 1
        self.operations += len(schedule.operations)
        self.messages += checker.messages
        self.verdicts.update(op.outcome and op.outcome.verdict for op in schedule.operations)
        self.events.update(schedule.events)
        self.events["several roles"] += len(schedule.plan.roles) > 1
        self.changes.update(op.outcome and op.outcome.verdict for op in schedule.changes)
        self.epochs[checker.voter_lists.newest.epoch] += 1
        tenures = [tenure for monitor in checker.roles.values() for tenure in monitor.chosen.values()]
        self.terms[max((tenure.term for tenure in tenures), default=0)] += 1

    def add(self, other: Totals) -> None:
        for name, value in vars(other).items():
            setattr(self, name, getattr(self, name) + value)

    def __str__(self) -> str:
        lines = [
            f"{self.operations} operations; messages handled by voters: {_most_first(self.messages)}",
            f"verdicts: {_most_first(self.verdicts)}",
            f"faults: {_most_first(self.events)}",
            f"highest term of a schedule: {max(self.terms, default=0)}, "
            f"3 or more in {sum(n for term, n in self.terms.items() if term >= 3)}",
        ]
        if self.changes:
            lines.append(f"changes: {_most_first(self.changes)}; highest epoch {max(self.epochs)}")
        return "\n".join(lines)


def _most_first(counts: Counter[Any]) -> str:
    named = [(str(getattr(what, "value", what)).lower(), count) for what, count in counts.items()]
    return ", ".join(f"{what} {count}" for what, count in sorted(named, key=lambda c: (-c[1], c[0])))


def shape_of(seed: int, shape: str | None = None) -> str:
    """The shape for a seed: the shapes take turns if none is given, or `CHANGES`."""
    if shape is not None and shape != CHANGES:
        return shape
    shapes = list(FIXED if shape is None else CHANGING)
    return shapes[seed % len(shapes)]


def run(seeds: range, shape: str | None = None) -> tuple[Totals, Failure | None]:
    """Run the schedules of these seeds in this process, up to the first that fails."""
    totals = Totals()
    signal.signal(signal.SIGPROF, _stop)
    gc.disable()  # schedules leave cycles behind: collecting them after each batch is cheaper
    try:
        for seed in seeds:
            chosen = shape_of(seed, shape)
            signal.setitimer(signal.ITIMER_PROF, LIMIT_S)
            try:
                totals.count(run_schedule(seed, chosen))
            except Exception as error:  # noqa: BLE001 - any exception is a failure
                return totals, Failure(seed, chosen, f"{type(error).__name__}: {error}")
            finally:
                signal.setitimer(signal.ITIMER_PROF, 0)
    finally:
        gc.enable()
        gc.collect()
    return totals, None


def _stop(number: int, frame: FrameType | None) -> None:
    raise TooLong(f"no end after {LIMIT_S:g} s")


def campaign(
    first: int,
    count: int | None,
    *,
    jobs: int,
    minutes: float | None = None,
    shape: str | None = None,
    progress: Callable[[Totals, float], None] = lambda totals, seconds: None,
) -> tuple[Totals, Failure | None, float]:
    """Run `count` schedules, or as many as end within `minutes`. Also returns the seconds it took."""
    began = time.monotonic()
    totals = Totals()
    ends = began + 60 * minutes if minutes is not None else None
    with multiprocessing.get_context("fork").Pool(jobs) as pool:
        batches = ((seeds, shape) for seeds in _batches(first, count, ends))
        # In order, so that of several failures the one with the lowest seed is returned.
        for part, failure in pool.imap(_run, batches):
            totals.add(part)
            if failure is not None:
                pool.terminate()
                return totals, failure, time.monotonic() - began
            progress(totals, time.monotonic() - began)
            if ends is not None and time.monotonic() > ends:
                pool.terminate()
                break
    return totals, None, time.monotonic() - began


def _run(batch: tuple[range, str | None]) -> tuple[Totals, Failure | None]:
    return run(*batch)


def _batches(first: int, count: int | None, ends: float | None) -> Iterator[range]:
    end = None if count is None else first + count
    for start in itertools.count(first, _BATCH):
        if (end is not None and start >= end) or (ends is not None and time.monotonic() > ends):
            return
        yield range(start, start + _BATCH if end is None else min(end, start + _BATCH))


def explain(failure: Failure) -> str:
    """How to replay a schedule that fails, why it fails, and its short form."""
    replay = f"replay: python -m tests.proofs.simulation {failure.seed} {failure.shape}\n{failure.error}"
    if failure.error.startswith(TooLong.__name__):
        return replay
    return f"{replay}\n\n{shorten(failure.seed, failure.shape)}"
