"""Checks the invariants of the real code in random schedules.

A failure names the command that replays its schedule, and shows a short one that fails in the same way. Run
more schedules with `pytest tests/proofs/simulation --schedules 100000 --first-seed 1`, or on all cores with
`python -m tests.proofs.simulation --random 100000`.
"""

import os
import subprocess
import sys
from collections import Counter
from pathlib import Path

import pytest

from polity_cli.core.consensus.operation import Purpose, Verdict
from tests.proofs.planted_bugs.registry import all_bugs
from tests.proofs.simulation import campaign
from tests.proofs.simulation.campaign import Totals, explain, shape_of
from tests.proofs.simulation.plan import SECOND, NodeEvent
from tests.proofs.simulation.random_schedule import run_schedule
from tests.proofs.simulation.sqlite_ledgers import SqliteLedgers
from tests.proofs.simulator.crashes import Point
from tests.proofs.simulator.faults import Route
from tests.proofs.simulator.voter_lists import CHANGING, FIXED

ROOT = Path(__file__).parents[3]

OTHER_SEEDS = range(50_000, 50_400)
"""Schedules that the tests above do not run."""

SHAPES = [*FIXED, *CHANGING]
FEW = 8


@pytest.mark.parametrize("shape", SHAPES)
def test_invariants_hold_in_a_few_random_schedules(shape):
    _, failure = campaign.run(range(FEW), shape)
    assert failure is None, explain(failure)


@pytest.mark.seeded
@pytest.mark.slow
@pytest.mark.parametrize("shape", SHAPES)
def test_invariants_hold_in_random_schedules(shape, request):
    first, count = (request.config.getoption(option) for option in ("--first-seed", "--schedules"))
    last = first + count // (1 if shape in FIXED else 35)
    _, failure = campaign.run(range(max(first, FEW), last), shape)
    assert failure is None, explain(failure)


FAULTS = {
    *("loss", "delay", "copy", "overtaking", "slow node", "stray answer", "one-way cut", "two-way cut"),
    *(f"dies {point.value}" for point in Point),
    *(NodeEvent.CRASH.value, NodeEvent.RESTART.value, "starts without its ledger"),
    *(NodeEvent.PAUSE.value, NodeEvent.RESUME.value, "refusal", "dies", "several roles"),
    *(NodeEvent.START_AGENT.value, NodeEvent.STOP_AGENT.value),
}
"""Everything that may go wrong in a schedule. Operations die, voters crash."""


@pytest.mark.slow
def test_schedules_reach_every_verdict_and_fault():
    totals = Totals()
    retried = recalled = not_recalled = elected = 0
    died = set()
    slots: Counter[Verdict | None] = Counter()
    for seed in OTHER_SEEDS:
        schedule = run_schedule(seed, shape_of(seed))
        totals.count(schedule)
        failovers = {planned.number for planned in schedule.plan.operations if planned.failover}
        for op in schedule.operations:
            number = int(op.name[1:])
            verdict = op.outcome.verdict if op.outcome is not None else None
            retried += op.state.attempts > 1
            if op.stopped:
                died.add(op.state.phase)
            if number in failovers and op.order.holder is not None and op.order.term is not None:
                recalled += verdict is Verdict.RECALLED
                not_recalled += verdict not in (None, Verdict.RECALLED)
            elected += number >= SECOND and op.order.purpose is Purpose.ELECT
            if op.order.slot:
                slots[verdict] += 1
    assert set(totals.verdicts) == {*Verdict, None}
    assert set(totals.events) == FAULTS
    assert min(totals.events.values()) >= 15
    assert all(totals.messages[route] > 3000 for route in Route)
    assert max(totals.terms) >= 4
    assert retried >= 40
    assert len(died) >= 5, "operations die in every phase but the last"
    assert min(recalled, elected, not_recalled) >= 5, "failovers recall, and elect"
    assert slots[Verdict.WON] >= 30
    assert slots[Verdict.TAKEN]


def test_the_same_seed_gives_the_same_schedule():
    transcripts = [run_schedule(11, "5", transcript=True).checker.transcript for _ in range(2)]
    assert transcripts[0]
    assert transcripts[0] == transcripts[1]
    assert transcripts[0] != run_schedule(12, "5", transcript=True).checker.transcript


def test_the_same_seed_gives_the_same_transcript_in_every_process():
    def replay(seed: str) -> bytes:
        command = [sys.executable, "-m", "tests.proofs.simulation", "14", "5"]
        environment = {**os.environ, "PYTHONHASHSEED": seed}
        return subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, check=True).stdout

    first = replay("1")
    assert first.count(b"\n") > 50
    assert first == replay("2")


def test_ledgers_in_memory_and_on_disk_make_the_same_schedule(tmp_path):
    wanted = {f"dies {point.value}" for point in Point} | {"starts again", "starts without its ledger"}
    for seed in range(500):
        in_memory = run_schedule(seed, shape_of(seed), transcript=True)
        if wanted & set(in_memory.events):
            wanted -= set(in_memory.events)
            folder = tmp_path / str(seed)
            folder.mkdir()
            ledgers = SqliteLedgers(folder)
            on_disk = run_schedule(seed, shape_of(seed), transcript=True, ledgers=ledgers)
            ledgers.close()
            assert on_disk.checker.transcript == in_memory.checker.transcript
        if not wanted:
            return
    pytest.fail(f"no schedule has {wanted}")


@pytest.mark.slow
def test_several_processes_count_the_same_as_one(monkeypatch):
    monkeypatch.setattr(campaign, "_BATCH", 20)
    alone, _ = campaign.run(range(50))
    shared, failure, _ = campaign.campaign(0, 50, jobs=2)
    assert failure is None
    assert shared.schedules == 50
    assert str(shared) == str(alone)


def test_the_first_failure_is_reported_with_the_command_that_replays_it(monkeypatch):
    all_bugs()["fast_quorum_is_the_classic_one"].plant(monkeypatch)
    totals, failure, _ = campaign.campaign(0, 600, jobs=2)
    assert failure is not None
    assert totals.schedules == failure.seed
    report = explain(failure)
    assert f"replay: python -m tests.proofs.simulation {failure.seed} {failure.shape}" in report
    assert "calls chosen what is not" in report


@pytest.mark.parametrize("error", [RuntimeError("the judge fails"), RecursionError()], ids=str)
def test_an_exception_in_the_checker_is_a_failure(error, monkeypatch):
    def evaluate(*_: object) -> None:
        raise error

    monkeypatch.setattr("tests.proofs.simulation.checker.evaluate", evaluate)
    _, failure = campaign.run(range(3))
    assert failure is not None
    assert type(error).__name__ in failure.error


def test_a_checker_that_does_not_finish_is_a_failure(monkeypatch):
    def evaluate(*_: object) -> None:
        while True:
            pass

    monkeypatch.setattr("tests.proofs.simulation.checker.evaluate", evaluate)
    monkeypatch.setattr(campaign, "LIMIT_S", 0.2)
    _, failure = campaign.run(range(3))
    assert failure is not None
    assert "TooLong" in failure.error
    assert "replay: " in explain(failure)
