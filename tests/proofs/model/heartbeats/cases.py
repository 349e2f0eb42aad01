"""The cases of the model of beats. The tests explore `SMALL` and `BUGS`, `scripts/prove` all."""

from tests.proofs.model.heartbeats.rules import Bug, Case

_ONE = Case("heartbeats/threads", has_threads=True)
_THREE = Case("heartbeats/three-voters", ("012",), is_steady=True)
_STAYS = Case("heartbeats/agent-stays", ("0", "0"))
_LEAVES = Case("heartbeats/agent-leaves", ("0", "1"), agents="0")
_JOINS = Case("heartbeats/agent-joins", ("0", "1"), agents="1")

SMALL = {_ONE: 1_578, _THREE: 7_143, _STAYS: 22_322}
"""Each case with the number of its states. Fewer would mean that a step is missing."""

LARGE = {
    _LEAVES._replace(has_threads=True): 286_399,
    _JOINS: 196_258,
    _STAYS._replace(name="heartbeats/two-coordinators", is_prompt=True, rivals=1): 48_032,
    Case("heartbeats/two-changes", ("0", "0", "0"), is_prompt=True): 54_551,
}

_CALM = {"is_steady": True, "is_prompt": True}


def _with(bug: Bug, case: Case, **options: object) -> Case:
    return case._replace(name=bug.value, bug=bug, **options)


BUGS = {
    _with(Bug.ONE_ROUND_TRIP, _THREE): "B1",
    _with(Bug.IGNORES_REGISTER, _ONE): "B1",
    _with(Bug.IGNORES_BOUND, _ONE): "B1",
    _with(Bug.IGNORES_EPOCH, _LEAVES, **_CALM): "B1",
    _with(Bug.NEEDS_NO_NOTE, _ONE): "B1",
    _with(Bug.READS_FIRST, _LEAVES, **_CALM, has_threads=True): "B1",
    _with(Bug.RECORDS_WHILE_ENDING, _ONE): "B1",
    _with(Bug.JOINT_HEARTBEATS, _STAYS, **_CALM): "B1",
    _with(Bug.END_LEAVES_NO_ROW, _ONE): "B1",
    _with(Bug.CUTS_EARLY, _ONE): "B1",
    _with(Bug.START_TRUSTS_ROW, _ONE): "B1",
    _with(Bug.HOOK_TRUSTS_ROW, _ONE): "B1",
    _with(Bug.LIST_IGNORES_NOTES, _LEAVES, **_CALM): "B1",
    _with(Bug.LISTS_EARLY, _LEAVES, is_steady=True): "B1",
    _with(Bug.BOUND_HIDES_CHANGE, _JOINS, **_CALM): "B1",
    _with(Bug.NAMES_CUT_BOUND, _STAYS, **_CALM): "B1",
    _with(Bug.RAISE_FORGETS_REAL, _ONE, is_cut_off=True): "B1",
    _with(Bug.CUT_FORGETS_REAL, _ONE, is_cut_off=True): "B1",
    _with(Bug.LIST_FORGETS_REAL, _LEAVES, is_cut_off=True, **_CALM): "B1",
    _with(Bug.START_TAKES_BOUND, _ONE): "B2",
    _with(Bug.HOOK_TAKES_BOUND, _ONE): "B2",
    _with(Bug.LISTS_BOUND, _STAYS): "B2",
}
"""For each bug a small case that finds it, and the promise that it breaks there."""
