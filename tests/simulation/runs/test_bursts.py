"""Many jobs at the same second, with the shipped code and slow hooks."""

from __future__ import annotations

import pytest

from polity_cli.client import gate
from polity_cli.run.job import Bounds
from tests.simulation.runs.bursts import burst, crontab
from tests.simulation.runs.plan import Incident, Kind, RunPlan


@pytest.mark.parametrize(
    ("nodes", "hook_s", "jobs", "job_s"),
    [(3, 0.4, 10, 0.2), (3, 0.4, 10, 60), pytest.param(5, 0.1, 30, 60, marks=pytest.mark.slow)],
)
def test_each_job_runs_once_and_silently(nodes, hook_s, jobs, job_s):
    done = burst(nodes, hook_s, crontab(nodes, jobs, job_s))
    assert done.started == {f"job{job}": 1 for job in range(jobs)}
    assert not done.environment.said
    assert set(done.environment.exit_codes.values()) == {0}
    assert done.repeats < 2 * jobs


def test_a_late_loser_sends_no_message():
    first = RunPlan(1.0, "n0", slot="1")
    alone, both = burst(3, 0.1, [first]), burst(3, 0.1, [first, first._replace(at_s=20.0, node="n1")])
    assert both.environment.exit_codes["run 2 on n1"] == 3
    assert both.hooks == alone.hooks


def test_runs_with_an_agent_do_not_wait(monkeypatch):
    monkeypatch.delattr(gate, "_Gate")
    assert burst(3, 0.1, crontab(3, 5, 0.2), has_agents=True).started.total() == 5


def test_without_a_quorum_all_runs_of_a_node_fail_soon():
    runs = [run._replace(at_s=run.at_s + 10) for run in crontab(1, 6, 0.2)]
    done = burst(3, 0.1, runs, [Incident(0.5, node, Kind.CRASH) for node in ("n1", "n2")])
    assert list(done.environment.exit_codes.values()) == [5] * 6
    assert done.seconds < 25


@pytest.mark.parametrize("lease_s", [2, 3, 8])
def test_a_short_lease_has_no_time_to_wait(lease_s):
    assert Bounds.of_lease(lease_s).spare_s == 0
