"""Failover and queueing in scripted schedules, with the real code. `test_runs.py` has random ones."""

from itertools import pairwise

import pytest

from polity_cli.roles.run.acquiring import candidacy
from polity_cli.roles.run.spec import Bounds
from tests.proofs.checkers.operation import Violation
from tests.proofs.checkers.runs import Span, spans
from tests.proofs.model.takeover.rules import Bug
from tests.proofs.simulation.runs.bugs import plan_of
from tests.proofs.simulation.runs.plan import Incident, Kind, RunPlan, Schedule
from tests.proofs.simulation.runs.schedule import simulate
from tests.proofs.simulation.runs.takeover_bugs import PLANTED, service

pytestmark = pytest.mark.slow

NODES = ("n0", "n1", "n2")


def commands(schedule: Schedule) -> list[Span]:
    return [span for span in spans(simulate(0, schedule).events) if span.run != "the last run"]


@pytest.mark.parametrize("bug", Bug, ids=lambda bug: bug.value)
def test_a_bug_of_the_model_is_found_in_the_real_code(bug: Bug, monkeypatch: pytest.MonkeyPatch) -> None:
    plant, promise, schedule = PLANTED[bug]
    simulate(0, schedule)
    plant(monkeypatch)
    with pytest.raises(Violation, match=f"^{promise}: "):
        simulate(0, schedule)


@pytest.mark.parametrize("fault", [Kind.CRASH, Kind.PART], ids=["power cut", "partition"])
def test_a_service_is_back_half_a_second_after_its_lease(fault: Kind) -> None:
    runs = (service(1.0 + i, node, 2, seconds=10.0) for i, node in enumerate(NODES))
    schedule = plan_of(*runs, Incident(8.0, "n0", fault, ("n0",)))
    second = commands(schedule._replace(has_direct_way=True))[1]
    assert second.node == "n1"
    assert second.began < 8.0 + 2.5


@pytest.mark.parametrize(("has_agents", "gap_s"), [(False, 0.5), (True, 0.04)], ids=["hooks", "agents"])
def test_waiters_are_woken_in_the_order_of_their_arrival(has_agents: bool, gap_s: float) -> None:
    nodes = ("n0", "n2", "n1", "n2", "n0", "n1")
    schedule = plan_of(*(RunPlan(1.0 + i / 2, node, 4.0, wait=True) for i, node in enumerate(nodes)))
    ran = commands(schedule._replace(has_direct_way=has_agents))
    assert [span.run for span in ran] == [f"run {i} on {node}" for i, node in enumerate(nodes, 1)]
    assert max(after.began - before.ended for before, after in pairwise(ran)) < gap_s


def test_a_lease_that_ran_when_all_voters_went_down_resumes_at_their_boot() -> None:
    ran = commands(
        plan_of(
            RunPlan(1.0, "n0", 60.0, slot="monday"),
            *(Incident(3.0, node, Kind.CRASH) for node in NODES),
            *(Incident(40.0, node, Kind.RESTART) for node in NODES[1:]),
            RunPlan(50.0, "n1", slot="tuesday", takes_over=True),
        )
    )
    assert 17.0 <= ran[1].began - 40.0 < 19.0


def test_a_short_lease_survives_voter_changes() -> None:
    schedule = plan_of(
        service(1.0, "n0", 2, seconds=20.0),
        RunPlan(2.0, "n3", wait=True, takes_over=True, bounds=Bounds.of_lease(2)),
        Incident(5.0, "n1", Kind.REPLACE, NODES),
        Incident(12.0, "n1", Kind.REPLACE, ("n2", "n3", "n4")),
        shape="5",
    )
    first, second = commands(schedule._replace(has_direct_way=True))
    assert first.ended - first.began == pytest.approx(20.0)
    assert second.began - first.ended < 1.0


def test_a_voter_that_reboots_does_not_make_a_dead_holder_seem_alive() -> None:
    ran = commands(
        plan_of(
            RunPlan(1.0, "n0", 60.0, slot="monday", bounds=Bounds()),
            Incident(3.0, "n0", Kind.CRASH),
            RunPlan(10.0, "n1", slot="tuesday", takes_over=True),
            Incident(16.0, "n2", Kind.CRASH),
            Incident(18.0, "n2", Kind.RESTART),
        )
    )
    assert [span.slot for span in ran] == ["monday", "tuesday"]


def test_a_slot_gives_way_to_a_holder_that_renews_although_serf_shows_it_failed() -> None:
    schedule = plan_of(
        RunPlan(1.0, "n0", 30.0, slot="monday"),
        Incident(3.0, "n0", Kind.REPORT_FAILED),
        RunPlan(4.0, "n1", slot="tuesday", takes_over=True),
    )
    assert simulate(0, schedule).environment.exit_codes["run 2 on n1"] == 3


def cron_on_all_nodes(**options: object) -> Schedule:
    """A lock without --wait, whose command finishes before its first renewal."""
    runs = (RunPlan(1.0 + i / 2, node, 3.0, takes_over=True, bounds=Bounds()) for i, node in enumerate(NODES))
    return plan_of(*(run._replace(**options) for run in runs))


@pytest.mark.parametrize("has_agents", [False, True], ids=["hooks", "agents"])
@pytest.mark.parametrize("seconds", [3.0, 30.0], ids=["finishes", "renews"])
@pytest.mark.parametrize("seats", [1, 2])
def test_a_command_that_finds_its_lock_taken_does_not_run(
    seats: int, seconds: float, has_agents: bool
) -> None:
    result = simulate(0, cron_on_all_nodes(seats=seats, seconds=seconds)._replace(has_direct_way=has_agents))
    codes = [result.environment.exit_codes[f"run {i} on {node}"] for i, node in enumerate(NODES, 1)]
    assert codes == [0] * seats + [3] * (3 - seats)


def test_the_injected_bug_of_treating_a_finished_holder_as_dead_is_found(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(candidacy, "_was_abandoned", lambda *_: True)
    assert len(commands(cron_on_all_nodes())) == 3


@pytest.mark.parametrize(
    "faults",
    [[Kind.CRASH], [Kind.CRASH, Kind.RESTART], [Kind.KILL_RUNNER]],
    ids=["power cut", "reboot", "killed"],
)
def test_only_one_of_two_commands_replaces_a_dead_holder(faults: list[Kind]) -> None:
    # A voter's reboot between two of its replies looks like a renewal, so start while it is down.
    start_s = 4.0 if Kind.RESTART in faults else 2.0
    schedule = plan_of(
        RunPlan(1.0, "n0", 60.0, bounds=Bounds()),
        *(RunPlan(start_s, node, takes_over=True) for node in NODES[1:]),
        *(Incident(3.0 + 5 * i, "n0", fault) for i, fault in enumerate(faults)),
    )
    assert len(commands(schedule._replace(has_direct_way=True))) == 2


def test_an_unused_slot_runs_after_the_previous_one_has_finished() -> None:
    schedule = plan_of(
        RunPlan(1.0, "n0", 3.0, slot="monday", bounds=Bounds()),
        RunPlan(2.0, "n1", slot="tuesday", takes_over=True),
    )
    assert [span.slot for span in commands(schedule)] == ["monday", "tuesday"]
