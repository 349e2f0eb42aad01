"""The cases of the take-over's model. The tests explore `SMALL` and `BUGS`, `scripts/prove` all."""

from __future__ import annotations

from tests.model.takeover.rules import Bug, Case

SMALL = {
    Case("two runs", terms=2): 4_062,
    Case("--keep, and users", keeps=True, by_hand=True): 13_054,
    Case("slots", slots=True, terms=2): 3_451,
    Case("a change", (1, 1), changes=True, terms=2): 8_907,
}
"""Each case with the number of its states. Fewer would mean that a step is missing."""

LARGE = {
    Case("a change, and users", changes=True, by_hand=True): 162_026,
    Case("slots, a change, and users", slots=True, changes=True, by_hand=True): 168_715,
    Case("three runs", (2, 1, 1)): 187_263,
    Case("three runs with slots", (2, 1, 1), slots=True): 174_237,
    Case("long leases, and users", (4, 3), by_hand=True): 205_743,
}


def _with(bug: Bug, *leases: int, terms: int = 2, **options: bool) -> Case:
    return Case(bug.value, leases or (2, 1), terms, bug=bug, **options)


BUGS = {
    _with(Bug.SHORT_LEASE): "T1",
    _with(Bug.STALE_LEASES): "T1",
    _with(Bug.NO_TERM_GUARD, terms=3, by_hand=True): "T2",
    _with(Bug.NO_SLOT_GUARD, slots=True): "T3",
    _with(Bug.EARLY_RENEWAL, 2, 1, 1, terms=3, is_calm=True): "T1",
    _with(Bug.REBOOT_FORGETS): "T1",
    _with(Bug.POLL_IGNORES_OLDER, slots=True, changes=True): "T3",
    _with(Bug.HANDOVER_IGNORES_OLDER, 1, 1, changes=True): "T1",
    _with(Bug.NO_MARK, keeps=True): "T2",
    _with(Bug.NEEDS_A_LEASE): "T4",
    _with(Bug.ONE_VOTER, slots=True): "T3",
    _with(Bug.CONFIRMS_FIRST): "T1",
    _with(Bug.DEADLINE_FROM_ANSWER): "T1",
}
"""For each bug a small case that finds it, and the promise that it breaks there."""
