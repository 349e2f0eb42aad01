"""Simulates `polity run` in random schedules: no two commands of a role run at once, and no slot is run
twice.

A failure prints its seed and log, and how to replay it. Run more schedules with
`pytest tests/proofs/simulation/runs --schedules 100000 --first-seed 1`, or
`python -m tests.proofs.simulation.runs --random 100000`.
"""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.proofs.checkers.operation import Violation
from tests.proofs.simulation.runs.bugs import BUGS, DIRECTED, RANDOM, SEEDS, UNUSED_SLOTS
from tests.proofs.simulation.runs.plan import Schedule
from tests.proofs.simulation.runs.schedule import simulate, simulate_many

ROOT = Path(__file__).parents[4]

SHARE = 10
"""One schedule of runs for this many of `--schedules`. Fewer would have too few take-overs."""


@pytest.mark.seeded
@pytest.mark.slow
def test_no_two_commands_run_at_once_and_no_slot_is_run_twice(
    request: pytest.FixtureRequest,
) -> None:
    first, count = (request.config.getoption(o) for o in ("--first-seed", "--schedules"))
    totals = simulate_many(range(first, first + count // SHARE))
    assert totals.commands >= 3 * totals.schedules, (
        "the schedules must have enough commands to prove something"
    )
    assert totals.handovers >= totals.schedules / 2
    assert totals.failovers >= totals.schedules / 25
    assert totals.takeovers >= totals.schedules / 5


@pytest.mark.slow
@pytest.mark.parametrize(("name", "promise"), RANDOM.items())
def test_random_schedules_find_injected_bugs(
    name: str, promise: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    BUGS[name](monkeypatch)
    seed, violation = _first_that_breaks(promise)
    assert f"replay: python -m tests.proofs.simulation.runs {seed}" in violation.__notes__


def _first_that_breaks(promise: str) -> tuple[int, Violation]:
    for seed in range(SEEDS):
        try:
            simulate(seed)
        except Violation as violation:
            if str(violation).startswith(f"{promise}: "):
                return seed, violation
    raise AssertionError("not caught")


@pytest.mark.parametrize("name", DIRECTED)
def test_a_directed_schedule_finds_its_injected_bug(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    simulate(0, DIRECTED[name])
    BUGS[name](monkeypatch)
    with pytest.raises(Violation, match=r"^(R2|R4|L): "):
        simulate(0, DIRECTED[name])


@pytest.mark.parametrize("schedule", UNUSED_SLOTS, ids=["interrupted", "without an answer", "in doubt"])
def test_a_slot_whose_command_never_began_is_run_by_the_next(schedule: Schedule) -> None:
    begun = [event for event in simulate(0, schedule).events if event.kind == "start"]
    assert [event.slot for event in begun].count("monday") == 1


def test_every_bug_has_a_directed_schedule() -> None:
    assert set(BUGS) == set(DIRECTED)


@pytest.mark.parametrize("schedule", ["1", "11"])
def test_the_same_seed_gives_the_same_schedule_in_every_process(schedule: str) -> None:
    def replay(seed: str) -> bytes:
        command = [sys.executable, "-m", "tests.proofs.simulation.runs", schedule]
        environment = {**os.environ, "PYTHONHASHSEED": seed}
        return subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, check=True).stdout

    first = replay("1")
    assert first.count(b"\n") > 30
    assert first == replay("2")
