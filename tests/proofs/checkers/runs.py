"""The judge of runs: checks the events that commands under `polity run` recorded, all with one clock.

    start, beat, ..., end      of one command, with its role, term and node
    wrote                      a write to what the role protects, made under `polity guard`
    refused                    a write that the guard refused

There are four rules for each role:

    R1    terms grow from one command to the next, so no two commands run in one term
    R2    two commands never run at the same time
    R3    the guard never accepts a lower term after a higher one
    R4    a slot is run once, and never after a later one

R2 has the one exception of `guarantees.md`: a command that was paused together with its watchdog
may run for an instant after both wake up. The tests say which nodes they paused as a whole, and when. The
exception applies only to commands of these nodes, and only for that instant. R3 has no exception.
"""

import json
from collections.abc import Iterable, Sequence
from itertools import pairwise
from pathlib import Path
from typing import NamedTuple

from polity_cli.core.consensus.slot import is_after
from tests.proofs.checkers.operation import Violation

INSTANT_S = 1.0
"""A busy machine may take this long to run the watchdog after the command woke up."""


class Event(NamedTuple):
    """`run` identifies the command, `at` is in seconds since the machine started."""

    kind: str
    role: str
    term: int
    node: str
    run: str
    at: float
    slot: str = ""

    def __str__(self) -> str:
        return f"{self.at:.3f} {self.kind} of {self.role} in term {self.term} on {self.node} ({self.run})"


class Pause(NamedTuple):
    """A node was paused as a whole: each command together with its runner and its watchdog."""

    node: str
    began: float
    ended: float


class Span(NamedTuple):
    """One command, from the first to the last instant in which it is known to have run."""

    role: str
    term: int
    node: str
    run: str
    slot: str
    at: tuple[float, ...]

    @property
    def began(self) -> float:
        return self.at[0]

    @property
    def ended(self) -> float:
        return self.at[-1]

    def __str__(self) -> str:
        slot = f", slot {self.slot}" if self.slot else ""
        return f"term {self.term} on {self.node} ({self.run}{slot}, {self.began:.3f}..{self.ended:.3f})"


class Verdict(NamedTuple):
    """How much was judged; `excused` counts commands that ran for an instant after a pause."""

    runs: int
    handovers: int
    excused: int
    wrote: int
    refused: int

    def __str__(self) -> str:
        return (
            f"{self.runs} runs, {self.handovers} handed over, {self.wrote} guarded writes, "
            f"{self.refused} refused, {self.excused} excused"
        )


def read_events(path: Path) -> list[Event]:
    """The events in a file, in the order in which they were written.

    Each is a JSON object on a line of its own, with a line break on both sides, since a process that is
    killed may leave a part of a line.
    """
    lines = path.read_text().split("\n") if path.exists() else []
    return [Event(**json.loads(line)) for line in lines if line.endswith("}")]


def spans(events: Iterable[Event]) -> list[Span]:
    """The commands that ran, in the order in which they began."""
    found: dict[str, Span] = {}
    for event in events:
        if event.kind in ("wrote", "refused"):
            continue  # the guard may outlive the command that called it; see `_evaluate_writes`
        before = found.get(event.run)
        if before is None:
            found[event.run] = Span(event.role, event.term, event.node, event.run, event.slot, (event.at,))
            continue
        if (event.role, event.term, event.node) != (before.role, before.term, before.node):
            raise Violation(f"one command in two terms: {before} and {event}")
        found[event.run] = before._replace(at=tuple(sorted((*before.at, event.at))))
    return sorted(found.values(), key=lambda span: span.began)


def check_runs(
    events: Sequence[Event], pauses: Sequence[Pause] = (), *, instant_s: float = INSTANT_S
) -> Verdict:
    """How much was judged; raises Violation if a rule is broken. `events` are in the order of writing."""
    of_roles: dict[str, list[Event]] = {}
    for event in events:
        of_roles.setdefault(event.role, []).append(event)
    total = handovers = excused = 0
    for role, mine in of_roles.items():
        try:
            runs = spans(mine)
            excused += _evaluate_overlaps(runs, pauses, instant_s)
            _evaluate_terms(runs)
            _evaluate_writes(mine)
            _evaluate_slots(runs)
        except Violation as violation:
            violation.add_note(f"role {role!r}:\n" + "\n".join(f"    {span}" for span in spans(mine)))
            raise
        total += len(runs)
        handovers += sum(one.node != other.node for one, other in pairwise(runs))
    kinds = [event.kind for event in events]
    return Verdict(total, handovers, excused, kinds.count("wrote"), kinds.count("refused"))


def _evaluate_terms(runs: Sequence[Span]) -> None:
    for one, other in pairwise(runs):
        if other.term <= one.term:
            raise Violation(f"R1: {other} began after {one}")


def _evaluate_overlaps(runs: Sequence[Span], pauses: Sequence[Pause], instant_s: float) -> int:
    excused = set()
    for number, later in enumerate(runs):
        for earlier in runs[:number]:
            if earlier.ended < later.began:
                continue
            if earlier.term >= later.term or not _is_excused(earlier, later, pauses, instant_s):
                raise Violation(
                    f"R2: two ran at once, for {min(earlier.ended, later.ended) - later.began:.3f} s: "
                    f"{earlier} and {later}"
                )
            excused.add(earlier.run)
    return len(excused)


def _is_excused(earlier: Span, later: Span, pauses: Sequence[Pause], instant_s: float) -> bool:
    """True if all that the earlier one did since the later one began was just after one pause."""
    since = [at for at in earlier.at if at >= later.began]
    return any(
        pause.node == earlier.node
        and pause.began <= later.began
        and all(pause.ended <= at <= pause.ended + instant_s for at in since)
        for pause in pauses
    )


def _evaluate_writes(events: Sequence[Event]) -> None:
    wrote = [event for event in events if event.kind == "wrote"]
    for one, other in pairwise(wrote):
        if other.term < one.term:
            raise Violation(f"R3: accepted after a higher term: {other}, after {one}")


def _evaluate_slots(runs: Sequence[Span]) -> None:
    newest: Span | None = None
    for span in (run for run in runs if run.slot):
        if newest is not None and not is_after(span.slot, newest.slot):
            raise Violation(f"R4: a slot was run twice, or after a later one: {newest} and {span}")
        newest = span
