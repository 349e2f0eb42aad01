"""`--retries` with the real code: scripted, under random faults, and with injected bugs."""

from itertools import pairwise

import pytest

from tests.proofs.model.retries.space import Bug
from tests.proofs.simulation.runs.bugs import plan_of
from tests.proofs.simulation.runs.plan import Incident, Kind, RunPlan, Stall
from tests.proofs.simulation.runs.retries import SLOT, Retries, Script, line_on, simulate
from tests.proofs.simulation.runs.retry_bugs import is_found

NODES = ("n0", "n1", "n2")


def night(
    *more: RunPlan | Incident, codes: tuple[int | None, ...], seconds=2.0, agents=True, **fields
) -> Retries:
    """The line on three nodes, of which n0 comes first."""
    lines = [line_on(node, 1.0 + number / 2, seconds=seconds) for number, node in enumerate(NODES)]
    return simulate(Script(plan_of(*lines, *more)._replace(has_direct_way=agents), codes, **fields))


def nodes_of(simulation: Retries) -> list[str]:
    return [start.node for start in simulation.starts]


@pytest.mark.slow
def test_invariants_hold_under_random_faults() -> None:
    simulations = [simulate(seed) for seed in range(20)]
    assert sum(len(it.starts) > 1 for it in simulations) >= 5, "too few retries to prove something"


@pytest.mark.parametrize("bug", Bug, ids=lambda bug: bug.value)
def test_a_bug_of_the_model_is_found_in_the_real_code(bug: Bug) -> None:
    assert is_found(bug)


@pytest.mark.parametrize("agents", [False, True], ids=["hooks", "agents"])
def test_a_retry_that_succeeds_on_another_node_sends_no_mail(agents: bool) -> None:
    simulation = night(codes=(7, 0), agents=agents, delay_s=30.0)
    first, second = simulation.starts
    assert first.node != second.node
    assert 30.0 < second.at - (first.at + 2.0) < 40.0
    assert simulation.reports == {}


@pytest.mark.parametrize("agents", [False, True], ids=["hooks", "agents"])
def test_each_node_tries_once_and_the_last_one_reports(agents: bool) -> None:
    simulation = night(codes=(7,), agents=agents)
    nodes = nodes_of(simulation)
    assert sorted(nodes) == list(NODES)
    said = f"polity: attempt 3 of leader (run for {SLOT} on {nodes[-1]}) exited with status 7 after 2 s"
    assert simulation.reports == {nodes[-1]: (7, said)}


def test_a_lone_node_makes_all_attempts() -> None:
    simulation = simulate(Script(plan_of(line_on("n0")), (7, 7, 0), delay_s=20.0))
    assert nodes_of(simulation) == ["n0"] * 3
    assert all(after.at - before.at > 20.0 for before, after in pairwise(simulation.starts))
    assert simulation.reports == {}


@pytest.mark.parametrize(
    "kind", [Kind.CRASH, Kind.KILL_RUNNER, Kind.KILL_BOTH, Kind.KILL_WATCHDOG, Kind.STOP]
)
def test_an_interrupted_attempt_is_retried_on_another_node(kind: Kind) -> None:
    simulation = night(Incident(4.0, "n0", kind), codes=(0,), seconds=10.0)
    first, second = nodes_of(simulation)
    assert first == "n0" != second
    assert simulation.reports.keys() <= {"n0"}


def test_a_job_that_is_stopped_exits_immediately() -> None:
    simulation = night(Incident(10.0, "n0", Kind.STOP), codes=(7, 0), delay_s=30.0)
    assert simulation.reports == {"n0": (143, "polity: interrupted; this node will not make another attempt")}


def test_one_node_reports_that_the_node_of_the_last_attempt_has_died() -> None:
    simulation = night(Incident(20.0, "all", Kind.CRASH_HOLDER), codes=(7,), seconds=10.0, retries=1)
    ((code, said),) = simulation.reports.values()
    assert code == 3
    assert f"the lease of {nodes_of(simulation)[1]} was over" in said


def test_a_manual_recall_stops_the_retries() -> None:
    simulation = night(Incident(4.0, "n1", Kind.RECALL), codes=(0,), seconds=10.0)
    assert nodes_of(simulation) == ["n0"]
    assert {node: code for node, (code, _) in simulation.reports.items()} == {"n0": 122, "n1": 3, "n2": 3}


@pytest.mark.parametrize(("codes", "starts"), [((0,), 1), ((7, 0), 2)])
def test_a_job_without_retries_may_make_the_first_attempt(codes: tuple[int, ...], starts: int) -> None:
    assert len(night(codes=codes, plain=("n0",)).starts) == starts


def test_a_retry_survives_a_missing_quorum() -> None:
    outage = Incident(5.0, "all", Kind.SCATTER), Incident(80.0, "all", Kind.CLEAR)
    simulation = night(*outage, codes=(7, 0), delay_s=10.0)
    assert simulation.starts[1].at > 80.0
    assert [code for code, _ in simulation.reports.values() if code] == []


def test_ineligible_nodes_leave_the_retries_to_the_eligible_one() -> None:
    simulation = night(codes=(7, 7, 0), unfit=("n1", "n2"))
    assert (nodes_of(simulation), simulation.reports) == (["n0"] * 3, {})


def test_a_slot_that_its_winner_frees_is_run_by_a_node_that_was_told_it_is_used() -> None:
    simulation = simulate(
        Script(
            plan_of(line_on("n0", stalls=(Stall("use_slot", 3.0, is_after=True),)), line_on("n1", 2.0)),
            (None, 0),
        )
    )
    assert [start.slot for start in simulation.starts] == [SLOT]
    assert {node: code for node, (code, _) in simulation.reports.items()} == {"n0": 126}


@pytest.mark.parametrize(
    "limit",
    [{"line": "* * * * *"}, {"line": "0 3 * * *", "options": (("start_within_s", 60.0),)}],
    ids=["the next slot", "--start-within"],
)
def test_the_deadline_stops_the_retries_with_one_report(limit) -> None:
    simulation = night(codes=(7,), retries=9, delay_s=40.0, **limit)
    _, last = nodes_of(simulation)
    ((node, (code, said)),) = simulation.reports.items()
    assert (node, code) == (last, 7)
    assert "it is too late for another attempt" in said


def test_an_attempt_that_runs_into_the_next_slot_is_the_last() -> None:
    simulation = night(codes=(7,), seconds=70.0, line="* * * * *")
    assert nodes_of(simulation) == ["n0"]
    assert {node: code for node, (code, _) in simulation.reports.items()} == {"n0": 7}


def test_the_deadline_ends_the_wait_for_a_quorum() -> None:
    simulation = night(Incident(5.0, "all", Kind.SCATTER), codes=(7,), delay_s=10.0, line="* * * * *")
    assert {node: code for node, (code, _) in simulation.reports.items()} == {"n0": 7, "n1": 5, "n2": 5}


def test_a_later_slot_ends_the_attempts() -> None:
    simulation = night(line_on("n1", 10.0, slot="2026-11-24T03:05Z"), codes=(7,), delay_s=30.0)
    ((node, (code, said)),) = simulation.reports.items()
    assert (node, code) == ("n0", 7)
    assert "leader has already moved on to the run for 2026-11-24T03:05Z" in said
