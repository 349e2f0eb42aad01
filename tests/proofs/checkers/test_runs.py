"""The checker of runs accepts good histories, and rejects bad ones for the right reason."""

import pytest

from tests.proofs.checkers.operation import Violation
from tests.proofs.checkers.runs import Event, Pause, check_runs, read_events


def ran(node: str, term: int, *at: float, role: str = "job", slot: str = "", run: str = "") -> list[Event]:
    """A command that was seen to run at these instants."""
    kinds = ["start", *["beat"] * (len(at) - 2), "end"]
    name = run or f"{node}-{term}-{at[0]:g}"
    return [Event(kind, role, term, node, name, when, slot) for kind, when in zip(kinds, at, strict=False)]


def wrote(node: str, term: int, at: float, *, run: str, kind: str = "wrote") -> Event:
    return Event(kind, "job", term, node, run, at)


ONE = ran("n1", 1, 1.0, 2.0, 3.0)
THREE = ran("n2", 3, 4.0, 5.0, 6.0)
SLEPT = ran("n1", 1, 1.0, 2.0, 20.1)
PAUSE = Pause("n1", 2.0, 20.0)

GOOD: dict[str, tuple[list[Event], list[Pause]]] = {
    "nothing at all": ([], []),
    "one after the other": ([*ONE, *THREE], []),
    "at once, in two roles": ([*ONE, *ran("n2", 3, 1.5, 2.5, role="other")], []),
    "again on the same node": ([*ONE, *ran("n1", 3, 4.0, 5.0)], []),
    "killed without a last word": ([*ONE[:2], *THREE], []),
    "woken for an instant, though another runs": ([*SLEPT, *THREE], [PAUSE]),
    "woken for an instant, and refused": (
        [*SLEPT, *THREE, wrote("n1", 1, 20.2, run="n1-1-1", kind="refused")],
        [PAUSE],
    ),
    "a pause in which nobody took over": ([*SLEPT, *ran("n2", 3, 21.0, 22.0)], [PAUSE]),
    "two slots": ([*ran("n1", 1, 1.0, 2.0, slot="7"), *ran("n2", 3, 3.0, 4.0, slot="8")], []),
}

BAD: dict[str, tuple[list[Event], list[Pause], str]] = {
    "two at once": ([*ONE, *ran("n2", 3, 2.5, 4.0)], [], "R2: two ran at once, for 0.500 s"),
    "at the same instant": ([*ONE, *ran("n2", 3, 3.0, 4.0)], [], "R2"),
    "one within another": ([*ran("n1", 1, 1.0, 9.0), *ran("n2", 3, 4.0, 5.0)], [], "R2"),
    "two at once on one node": ([*ONE, *ran("n1", 1, 2.0, 4.0)], [], "R2"),
    "with one that is not its neighbour": (
        [*ran("n1", 1, 1.0, 8.0), *ran("n1", 3, 9.0, 9.5), *ran("n2", 5, 9.4, 9.9)],
        [],
        "R2",
    ),
    "woken without a pause": ([*SLEPT, *THREE], [], "R2"),
    "another node's pause": ([*SLEPT, *THREE], [PAUSE._replace(node="n2")], "R2"),
    "running on long after it was woken": ([*ran("n1", 1, 1.0, 20.1, 21.5), *THREE], [PAUSE], "R2"),
    "running while it was paused, they say": ([*ran("n1", 1, 1.0, 5.0, 20.1), *THREE], [PAUSE], "R2"),
    "paused when the other had begun": ([*SLEPT, *THREE], [PAUSE._replace(began=4.5)], "R2"),
    "two pauses for one instant": (
        [*ran("n1", 1, 1.0, 9.9, 20.1), *THREE],
        [Pause("n1", 2.0, 9.8), Pause("n1", 10.0, 20.0)],
        "R2",
    ),
    "a successor that was there before": ([*ran("n1", 5, 1.0, 20.1), *THREE], [PAUSE], "R2"),
    "a lower term later": ([*THREE, *ran("n1", 1, 7.0, 8.0)], [], "R1: term 1 on n1"),
    "two nodes in one term": ([*ONE, *ran("n2", 1, 4.0, 5.0)], [], "R1: term 1 on n2"),
    "again in the same term": ([*ONE, *ran("n1", 1, 4.0, 5.0)], [], "R1: term 1 on n1"),
    "a command that changes its term": ([*ONE, *ran("n1", 2, 4.0, 5.0, run=ONE[0].run)], [], "in two terms"),
    "a write in an old term": (
        [*ONE, *THREE, wrote("n2", 3, 5.0, run="n2-3-4"), wrote("n1", 1, 2.5, run="n1-1-1")],
        [],
        "R3: accepted after a higher term",
    ),
    "a write on waking": (
        [*SLEPT, *THREE, wrote("n2", 3, 5.0, run="n2-3-4"), wrote("n1", 1, 20.2, run="n1-1-1")],
        [PAUSE],
        "R3",
    ),
    "a slot twice": (
        [*ran("n1", 1, 1.0, 2.0, slot="7"), *ran("n2", 3, 3.0, 4.0, slot="7")],
        [],
        "R4: a slot was run twice, or after a later one",
    ),
    "a slot twice with another in between": (
        [
            *ran("n1", 1, 1.0, 2.0, slot="7"),
            *ran("n2", 3, 3.0, 4.0, slot="8"),
            *ran("n1", 5, 5.0, 6.0, slot="7"),
        ],
        [],
        "R4",
    ),
}


@pytest.mark.parametrize("name", GOOD)
def test_good_histories_pass(name):
    check_runs(*GOOD[name])


@pytest.mark.parametrize("name", BAD)
def test_the_checker_reports_the_violation_in_each_invalid_run_history(name):
    events, pauses, why = BAD[name]
    with pytest.raises(Violation) as caught:
        check_runs(events, pauses)
    assert why in str(caught.value)


def test_the_verdict_counts_runs_handovers_and_writes():
    events, pauses = GOOD["woken for an instant, and refused"]
    verdict = check_runs([*events, wrote("n2", 3, 5.0, run="n2-3-4")], pauses)
    assert tuple(verdict) == (2, 1, 1, 1, 1)
    assert str(verdict) == "2 runs, 1 handed over, 1 guarded writes, 1 refused, 1 excused"


def test_an_incomplete_or_truncated_line_is_not_read(tmp_path):
    path = tmp_path / "history"
    assert read_events(path) == []
    line = '{"kind": "start", "role": "job", "term": 1, "node": "n1", "run": "a", "at": 1.5, "slot": ""}'
    path.write_text(f"\n{line[:30]}\n{line}\n\n{line}\n\n{line[:40]}")
    assert read_events(path) == [Event("start", "job", 1, "n1", "a", 1.5)] * 2
