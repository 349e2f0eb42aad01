"""Many jobs at the same second, with the real code and slow hooks."""

import pytest

from polity_cli.core.operations import gate
from polity_cli.roles.run.spec import Bounds
from tests.proofs.simulation.runs.bursts import burst, crontab
from tests.proofs.simulation.runs.plan import Incident, Kind, RunPlan, Stall

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(
    ("nodes", "hook_s", "jobs", "job_s"),
    [(3, 0.4, 10, 0.2), (3, 0.4, 10, 60), pytest.param(5, 0.1, 30, 60, marks=pytest.mark.release)],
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


def test_a_loser_that_missed_the_freeing_of_a_slot_runs_the_command():
    first = RunPlan(1.0, "n0", slot="1", stalls=(Stall("use_slot", 5.0, is_after=True),))
    incidents = [
        Incident(4.0, "n1", Kind.PART, ("n1",)),
        Incident(4.0, "n0", Kind.STOP),
        Incident(15.0, "all", Kind.CLEAR),
    ]
    done = burst(3, 0.1, [first, RunPlan(20.0, "n1", slot="1")], incidents)
    assert [event.node for event in done.events if event.kind == "start"] == ["n1"]


def test_a_late_loser_asks_a_quorum_about_an_interrupted_slot():
    first, recall = RunPlan(1.0, "n0", 60.0, slot="1"), [Incident(5.0, "n2", Kind.RECALL)]
    alone = burst(3, 0.1, [first], recall)
    both = burst(3, 0.1, [first, first._replace(at_s=30.0, node="n1")], recall)
    assert "was not completed: its command was interrupted" in both.environment.said["run 2 on n1"][0]
    assert both.hooks["n2"] > alone.hooks["n2"]
    assert both.started.total() == 1


def test_services_that_keep_the_holders_gate_busy_do_not_hold_up_jobs():
    services = [run._replace(slot="", role=f"service-{run.role}") for run in crontab(1, 12, 70)]
    jobs = [run._replace(at_s=run.at_s + 40) for run in crontab(1, 3, 0.2)]
    done = burst(3, 0.1, [*services, *jobs])
    first_end = next(i for i, e in enumerate(done.events) if e.kind == "end" and "service" in e.role)
    assert sum(event.kind == "start" for event in done.events[:first_end]) == 15
    assert not done.environment.said


def test_runs_with_an_agent_do_not_wait(monkeypatch):
    monkeypatch.delattr(gate, "_Gate")
    assert burst(3, 0.1, crontab(3, 5, 0.2), has_agents=True).started.total() == 5


def test_without_a_quorum_all_runs_of_a_node_fail_soon():
    runs = [run._replace(at_s=run.at_s + 10) for run in crontab(1, 6, 0.2)]
    done = burst(3, 0.1, runs, [Incident(0.5, node, Kind.CRASH) for node in ("n1", "n2")])
    assert list(done.environment.exit_codes.values()) == [5] * 6
    assert done.seconds < 25


@pytest.mark.parametrize("lease_s", [2, 3, 8])
def test_a_short_lease_does_not_wait_at_the_gate(lease_s):
    assert Bounds.of_lease(lease_s).slack_s == 0
