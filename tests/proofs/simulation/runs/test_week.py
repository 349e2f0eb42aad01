"""Simulates hourly and nightly jobs. `python -m tests.proofs.simulation.runs --weeks --random 10` does so for
ten weeks."""

import pytest

from polity_cli.cli.common import terminal
from polity_cli.core.consensus import tenure
from polity_cli.roles.run.held_role import HeldRole
from tests.proofs.checkers.operation import Violation
from tests.proofs.simulation.runs import week
from tests.proofs.simulation.runs.plan import Incident, Kind
from tests.proofs.simulation.runs.week import HOUR_S, Report, simulate_week

pytestmark = pytest.mark.slow

HOURS = 15
"""With the night in which summer time ends."""


def test_each_slot_is_run_once_or_reported() -> None:
    report = simulate_week(0, HOURS).report
    assert report.slots == HOURS, "each hour but the first, and a night"


@pytest.mark.release
def test_all_slots_of_a_simulated_week_are_accounted_for() -> None:
    assert simulate_week(1).report.slots == 174


def _use_no_slot(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(HeldRole, "use_slot", HeldRole.confirm)


def _count_each_day_as_one_slot(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(tenure, "is_after", lambda slot, other: slot[:10] > other[:10])


def _forget_what_was_missed(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(week, "with_missed", lambda runs, due: runs)


def _write_no_errors(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(terminal, "print_error", lambda error: None)


OUTAGE = (Incident(7_000.0, "n0", Kind.SCATTER), Incident(9_000.0, "n0", Kind.CLEAR))
"""The second hour finds no quorum."""


def test_a_slot_without_a_quorum_is_reported() -> None:
    assert simulate_week(0, 4, OUTAGE).report.missed == 1


@pytest.mark.parametrize("is_back", [False, True], ids=["the node stays dead", "the node is back"])
@pytest.mark.parametrize("has_agents", [False, True], ids=["hooks", "agents"])
def test_a_job_runs_the_night_after_its_node_died(has_agents: bool, is_back: bool) -> None:
    """The first night's job runs from 12.5 hours after the start, for 20 minutes."""
    troubles = [Incident(12.6 * HOUR_S, "all", Kind.CRASH_HOLDER)]
    troubles += [Incident(20 * HOUR_S, f"n{i}", Kind.RESTART) for i in range(5) if is_back]
    simulation = simulate_week(0, 38, troubles, jobs=("nightly",), has_agents=has_agents, is_tended=False)
    assert simulation.report == Report(slots=2, unfinished=1, missed=0)


@pytest.mark.parametrize(
    ("bug", "rule"),
    [
        (_use_no_slot, "R4"),
        (_count_each_day_as_one_slot, "WK1"),
        (_forget_what_was_missed, "WK2"),
        (_write_no_errors, "WK2"),
    ],
)
def test_an_injected_bug_is_found(bug, rule: str, monkeypatch: pytest.MonkeyPatch) -> None:
    bug(monkeypatch)
    with pytest.raises(Violation, match=f"^{rule}: "):
        simulate_week(0, 4, OUTAGE)
