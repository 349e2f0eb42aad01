"""Simulated service stops keep the invariants K1 to K8 of `stops.py`."""

import pytest

from polity_cli.services.units.supervisor.kill_log import KillLog
from tests.proofs.simulation.runs import stops

pytestmark = pytest.mark.slow
SEEDS = [1, *(pytest.param(seed, marks=pytest.mark.release) for seed in (0, 2, 3, 4, 5))]


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize(
    "draw",
    [
        stops.draw_failure,
        stops.draw_crash_of_another_unit,
        stops.draw_hang_behind_a_crash,
        stops.draw_crash_during_a_planned_stop,
        stops.draw_shared_failure,
        stops.draw_crash_of_a_needed_unit,
        stops.draw_planned_stop,
        stops.draw_stop_by_operator,
        stops.draw_restore,
        stops.draw_boot,
        stops.draw_backup,
        stops.draw_workers,
        stops.draw_bound_unit,
    ],
)
def test_services_stop_and_stay_stopped(draw, seed):
    assert not stops.play(draw(seed)).resets


@pytest.mark.parametrize("script", [stops.draw_bound_unit(2), stops.draw_workers(0)], ids=["unit", "workers"])
def test_a_kill_is_reported_although_the_role_stays(monkeypatch, script):
    kills = []
    monkeypatch.setattr(KillLog, "_save", lambda log: kills.append(log))
    stops.play(script._replace(incidents=script.incidents[:3]))
    assert len(kills) == 1
