"""The checks that find planted bugs."""

import io
import tempfile
from collections.abc import Callable
from contextlib import redirect_stdout
from dataclasses import dataclass
from itertools import count
from pathlib import Path
from typing import ClassVar, NamedTuple

from polity_cli.services.units.storage.mirror.rules import Current
from tests.proofs.checkers.operation import Violation
from tests.proofs.mirror import model as mirror_model
from tests.proofs.mirror import simulation as mirror_simulation
from tests.proofs.model.ids import Order
from tests.proofs.model.operations.transitions import ALL, Assumptions
from tests.proofs.model.parallel import Case, space_of
from tests.proofs.model.search import explore
from tests.proofs.simulation.random_schedule import Ledgers, run_schedule
from tests.proofs.simulation.random_script import run_script
from tests.proofs.simulation.runs import double_mounts, managed_services, reserved, rollbacks, stops
from tests.proofs.simulation.runs.plan import Schedule
from tests.proofs.simulation.runs.resource_schedules import draw_resources
from tests.proofs.simulation.runs.schedule import simulate
from tests.proofs.simulation.scripted import Scenario
from tests.proofs.simulation.shrink import shorten
from tests.proofs.simulation.sqlite_ledgers import SqliteLedgers

WAIT_LIMIT_S = 3.0
"""For shortening a schedule."""


class Finding(NamedTuple):
    """How much a check did, and the promise that it found broken; an empty one if it found none."""

    effort: str
    violation: str = ""
    trace: tuple[str, ...] = ()


@dataclass(frozen=True)
class ModelCheck:
    """Explores a case, in each order of its ballots unless one is given, until a violation."""

    case: Case
    breaks: str
    """How the violation begins; empty if there must be none."""
    assume: Assumptions = ALL
    """What the reductions may rely on although this bug is planted."""
    order: Order = ()

    name: ClassVar = "model checker"

    def run(self, *, with_trace: bool = True) -> Finding:
        states, traced = 0, bool(self.breaks)
        for order in [self.order] if self.order else self.case.orders():
            result = explore(space_of(self.case, order, traced=traced, assume=self.assume), traced=traced)
            states += result.states
            if result.violation:
                effort = f"{result.states:,} states, {len(result.trace)} steps"
                return Finding(effort, result.violation, result.trace)
        return Finding(f"{states:,} states")


@dataclass(frozen=True)
class RandomSchedules:
    """Runs random schedules of a shape, until one breaks a promise."""

    shape: str
    most: int = 1500
    """Several times as many as any bug needs."""
    sqlite: bool = False

    name: ClassVar = "random schedules"
    breaks: ClassVar = ""

    def run(self, *, with_trace: bool = True) -> Finding:
        with tempfile.TemporaryDirectory() as folder:
            numbers = count()

            def ledgers() -> Ledgers | None:
                if not self.sqlite:
                    return None
                own = Path(folder, str(next(numbers)))
                own.mkdir()
                return SqliteLedgers(own)

            for seed in range(self.most):
                try:
                    run_schedule(seed, self.shape, ledgers=ledgers())
                except Violation as violation:
                    effort = f"{seed + 1:,} schedule{'s' if seed else ''}"
                    if not with_trace:
                        return Finding(effort, str(violation))
                    short = shorten(seed, self.shape, ledgers=ledgers, wait_limit_s=WAIT_LIMIT_S)
                    return Finding(effort, short.violation, tuple(short.transcript))
        return Finding(f"{self.most:,} schedules")


@dataclass(frozen=True)
class RandomScripts:
    """Runs random scripts about a forgotten role, until one breaks a promise."""

    most: int = 1500

    name: ClassVar = "random scripts"
    breaks: ClassVar = "S"

    def run(self, *, with_trace: bool = True) -> Finding:
        for seed in range(self.most):
            try:
                run_script(seed)
            except Violation as violation:
                return Finding(f"{seed + 1:,} scripts", str(violation), tuple(violation.__notes__))
        return Finding(f"{self.most:,} scripts")


@dataclass(frozen=True)
class Directed:
    """Runs a scripted schedule, or a function that is given an empty folder and prints what it does."""

    script: Scenario | Callable[[Path], None]

    name: ClassVar = "script"
    breaks: ClassVar = "S"

    def run(self, *, with_trace: bool = True) -> Finding:
        printed = io.StringIO()
        with tempfile.TemporaryDirectory() as folder, redirect_stdout(printed):
            try:
                if isinstance(self.script, Scenario):
                    self.script.run()
                else:
                    self.script(Path(folder))
            except Violation as violation:
                notes = "\n".join(getattr(violation, "__notes__", []))
                lines = tuple(f"{printed.getvalue()}{notes}".splitlines())
                return Finding(f"{len(lines)} steps", str(violation), lines)
        return Finding("one script")


@dataclass(frozen=True)
class Runs:
    """Simulates a written schedule of `polity run`."""

    schedule: Schedule
    breaks: str

    name: ClassVar = "simulated runs"

    def run(self, *, with_trace: bool = True) -> Finding:
        try:
            self.play()
        except Violation as violation:
            return Finding("one schedule", str(violation), tuple(violation.__notes__[0].splitlines()))
        return Finding("one schedule")

    def play(self) -> None:
        simulate(self.schedule.seed, self.schedule)


class ManagedRuns(Runs):
    """Simulates a written script of `polity service`."""

    def play(self) -> None:
        managed_services.play(self.schedule)


class StopRuns(Runs):
    """Simulates a script in which a service must stop, or must stay stopped."""

    def play(self) -> None:
        stops.play(self.schedule)


class RollbackRuns(Runs):
    """Simulates a script in which a running service is adopted or changed."""

    def play(self) -> None:
        rollbacks.play(self.schedule)


class DoubleMountRuns(Runs):
    """Simulates a written script in which a fence may fail."""

    def play(self) -> None:
        double_mounts.play(self.schedule)


class ReservedRuns(Runs):
    """Simulates a written scene of `--fence disk`."""

    def play(self) -> None:
        reserved.play(self.schedule)


@dataclass(frozen=True)
class RandomRuns:
    """Simulates the schedules of `polity run` that a function draws, until one breaks a promise."""

    draw: Callable[[int], Schedule]
    most: int = 400

    name: ClassVar = "random runs"
    breaks: ClassVar = ""

    def run(self, *, with_trace: bool = True) -> Finding:
        for seed in range(self.most):
            if (found := Runs(self.draw(seed), "").run()).violation:
                return found._replace(effort=f"{seed + 1:,} schedule{'s' if seed else ''}")
        return Finding(f"{self.most:,} schedules")


@dataclass(frozen=True)
class MirrorRuns(Runs):
    """Simulates these incidents on a mirrored disk."""

    seed: int = 0
    confused: tuple[str, ...] = ()

    def play(self) -> None:
        mirror_simulation.play(self.schedule, self.seed, self.confused)


@dataclass(frozen=True)
class MirrorModel:
    """Searches the rules of a mirror's mark, with these faults."""

    faults: tuple[str, ...]
    mark: Current = Current.BOTH
    """At the start. OWN is the moment after a resync."""

    name: ClassVar = "model of a mirror"
    breaks: ClassVar = ""

    def run(self, *, with_trace: bool = True) -> Finding:
        try:
            return Finding(f"{mirror_model.search(self.faults, self.mark):,} states")
        except Violation as violation:
            return Finding("one search", str(violation))


@dataclass(frozen=True)
class RandomServices:
    """Simulates random schedules of a tie's members, until one breaks this claim.

    The search begins at the seed `first`. That saves time if it is one that has found the bug before.
    """

    breaks: str
    first: int = 0
    most: int = 400
    draw: Callable = draw_resources

    name: ClassVar = "random ties"

    def run(self, *, with_trace: bool = True) -> Finding:
        for tried, seed in enumerate(range(self.first, self.first + self.most), 1):
            found = ManagedRuns(self.draw(seed), self.breaks).run()
            if found.violation.startswith(self.breaks):
                return found._replace(effort=f"{tried:,} schedule{'s' if tried > 1 else ''}")
        return Finding(f"{self.most:,} schedules")


Check = (
    ModelCheck | RandomSchedules | RandomScripts | Directed | Runs | RandomRuns | RandomServices | MirrorModel
)
