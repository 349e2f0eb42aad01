"""With `--keep-on-failure`, runs take turns until one fails, and then wait for its node."""

import pytest

from polity_cli.roles.run.releasing.release import Releaser
from polity_cli.roles.run.waiting import holder_queries
from tests.proofs.simulation.runs.bugs import plan_of
from tests.proofs.simulation.runs.plan import RunPlan
from tests.proofs.simulation.runs.schedule import simulate

pytestmark = pytest.mark.slow


def restart(at_s, node, **options):
    return RunPlan(at_s, f"n{node}", 3, wait=True, keep=True, releases_on_success=True, **options)


def play(runs):
    return simulate(0, plan_of(*runs)._replace(ends_vacant=False, has_direct_way=True))


def order_of(runs):
    return [event.node for event in play(runs).events if event.kind == "start"]


def halted():
    """The first run fails by its time limit, and the operator repeats it while another node waits."""
    return [restart(1, 0, max_runtime_s=1), restart(1.5, 1), restart(20, 0)]


def test_overlapping_runs_all_get_a_turn_except_with_an_injected_bug(monkeypatch):
    runs = [restart(1 + index / 2, node) for index, node in enumerate((0, 1, 0, 1))]
    assert order_of(runs) == ["n0", "n1", "n0", "n1"]
    monkeypatch.setattr(Releaser, "_keeps_role", lambda *_: True)
    assert order_of(runs) == ["n0", "n0"]


def test_a_failure_halts_the_other_nodes_except_with_an_injected_bug(monkeypatch):
    assert order_of(halted()) == ["n0", "n0", "n1"]
    monkeypatch.setattr(Releaser, "_keeps_role", lambda *_: False)
    assert order_of(halted()) == ["n0", "n1", "n0"]


def test_a_repetition_reports_no_other_run_except_with_an_injected_bug(monkeypatch):
    def reports_another_run():
        return any("already running" in line for line in play(halted()).environment.lines)

    assert not reports_another_run()
    monkeypatch.setattr(holder_queries, "has_runner", lambda *_, **__: True)
    assert reports_another_run()
