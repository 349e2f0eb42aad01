"""The cases of the take-over's model. The tests explore `SMALL` and `BUGS`, `scripts/prove` all."""

from tests.proofs.model.takeover.rules import Bug, Case

SMALL = {
    Case("two runs", terms=2): 4_328,
    Case("--keep, and users", keeps=True, by_hand=True): 13_054,
    Case("slots", slots=True, terms=2): 3_576,
    Case("a change", (1, 1), changes=1, terms=2): 9_054,
    Case("two changes", (1, 1), changes=2, names=True, terms=2): 18_962,
    Case("leases age", terms=2, ages=True): 16_453,
}
"""Each case with the number of its states. Fewer would mean that a step is missing."""

LARGE = {
    Case("a change, and users", changes=1, by_hand=True): 166_621,
    Case("slots, a change, and users", slots=True, changes=1, by_hand=True): 171_764,
    Case("three runs", (2, 1, 1)): 215_043,
    Case("three runs with slots", (2, 1, 1), slots=True): 186_622,
    Case("long leases, and users", (4, 3), by_hand=True): 216_553,
    Case("leases age, and a change", (1, 1), changes=1, terms=2, ages=True): 66_192,
    Case("slots, and a lease is handed on", slots=True, changes=1, names=True, terms=2): 40_766,
    Case("leases age, and are handed on", (1, 1), changes=1, names=True, terms=2, ages=True): 66_197,
}


def _with(bug: Bug, *leases: int, terms: int = 2, **options: int) -> Case:
    return Case(bug.value, leases or (2, 1), terms, bug=bug, **options)


BUGS = {
    _with(Bug.SHORT_LEASE): "T1",
    _with(Bug.STALE_LEASES): "T1",
    _with(Bug.NO_TERM_GUARD, terms=3, by_hand=True): "T2",
    _with(Bug.NO_SLOT_GUARD, slots=True): "T3",
    _with(Bug.EARLY_RENEWAL, 2, 1, 1, terms=3, is_calm=True): "T1",
    _with(Bug.REBOOT_FORGETS): "T1",
    _with(Bug.POLL_IGNORES_OLDER, slots=True, changes=1): "T3",
    _with(Bug.HANDOVER_IGNORES_OLDER, 1, 1, changes=1): "T1",
    _with(Bug.NO_MARK, keeps=True): "T2",
    _with(Bug.NEEDS_A_LEASE): "T4",
    _with(Bug.ONE_VOTER, slots=True): "T3",
    _with(Bug.CONFIRMS_FIRST): "T1",
    _with(Bug.DEADLINE_FROM_ANSWER): "T1",
    _with(Bug.REBOOT_REVIVES, ages=True): "T5",
    _with(Bug.REBOOT_FORGETS_OLDER, 1, 1, changes=1, ages=True): "T1",
    _with(Bug.REBOOT_TAKES_TIME, 1, 1, ages=True): "T1",
    _with(Bug.AGES_TOO_FAST, ages=True): "T1",
    _with(Bug.ENDS_RECALLED, ages=True, by_hand=True): "T1",
    _with(Bug.EARLIEST_LEASE, slots=True): "T3",
    _with(Bug.CHANGE_ASKS_ONE, 1, 1, changes=1, names=True): "T1",
    _with(Bug.CHANGE_DROPS_OLDER, 1, 1, changes=2, names=True): "T1",
}
"""For each bug a small case that finds it, and the promise that it breaks there."""
