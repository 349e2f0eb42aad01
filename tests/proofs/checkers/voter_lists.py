"""The judge of voter lists: what commands reported about voters must fit one history of records (S5).

- All commands that report an epoch report the same voters for it.
- Stable records have odd epochs. The joint record between two of them has the voters of both.
- A change that began after another one had ended is not in an older epoch.

A command that only shows the voter list may be behind, for example on a node that is cut off. So the order of
those commands is not judged.
"""

from collections.abc import Iterable, Mapping
from typing import Any, NamedTuple

from tests.proofs.checkers.operation import Violation
from tests.support.shapes import mismatches


class Seen(NamedTuple):
    """What a command reported about the voter list; `voters` is None if it reported only the epoch."""

    name: str
    node: str
    started: float
    ended: float
    epoch: int
    voters: frozenset[str] | None = None
    changed: bool = False

    def __str__(self) -> str:
        report = f"epoch {self.epoch}" + ("" if self.voters is None else f", {' '.join(sorted(self.voters))}")
        return f"{self.name} on {self.node} ({self.started:.3f}..{self.ended:.3f}): {report}"


def seen(
    name: str, node: str, started: float, ended: float, code: int, data: Mapping[str, Any]
) -> Seen | None:
    """What `polity voters ... --json` reported; None if nothing.

    Raises Violation for exit codes that are no answer, 1 (a bug) and 2 (wrong usage), and for JSON of another
    shape.
    """
    if code < 0 or not data:
        return None
    if wrong := mismatches(data):
        raise Violation(f"not the promised JSON ({'; '.join(wrong)}): {name} on {node}, {data}")
    if code in (1, 2):
        raise Violation(f"no answer at all: {name} on {node}, exit code {code}, {data}")
    if code:
        return None
    report = Seen(name, node, started, ended, data["epoch"])
    if data["command"] == "voters":
        return report._replace(voters=frozenset(row["voter"] for row in data["voters"] if row["enrolled"]))
    return report._replace(changed=data["outcome"] == "changed")


def check_voter_lists(history: Iterable[Seen]) -> None:
    """Raise Violation unless all reports fit one history."""
    reports = sorted(history, key=lambda one: one.started)
    voters: dict[int, Seen] = {}
    for one in reports:
        if one.voters is not None and voters.setdefault(one.epoch, one).voters != one.voters:
            raise Violation(f"S5: two records of one epoch: {voters[one.epoch]}; {one}")
    for epoch, joint in voters.items():
        sides = [voters[side].voters or frozenset() for side in (epoch - 1, epoch + 1) if side in voters]
        if epoch % 2 == 0 and (
            any(not side <= (joint.voters or frozenset()) for side in sides)
            or (len(sides) == 2 and sides[0] | sides[1] != joint.voters)
        ):
            raise Violation(f"S5: a joint record without some of the voters before or after it: {joint}")
    over: list[Seen] = []
    for one in reports:
        if not one.changed:
            continue
        if one.epoch % 2 == 0:
            raise Violation(f"S5: a change that ended in a joint epoch: {one}")
        before = [other for other in over if other.ended < one.started and other.epoch > one.epoch]
        if before:
            raise Violation(f"S5: a change to an older epoch: {one}, after {before[0]}")
        over.append(one)
