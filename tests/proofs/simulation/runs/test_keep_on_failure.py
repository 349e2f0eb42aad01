"""With `--keep-on-failure`, runs take turns until one fails, and then wait for its node."""

import pytest

from polity_cli.roles.run.acquiring import winning
from polity_cli.roles.run.releasing.release import Releaser
from polity_cli.roles.run.run_locks import RunLock
from polity_cli.roles.run.spec import HealthCheck
from polity_cli.roles.run.waiting import holder_queries
from tests.proofs.simulation.runs.bugs import plan_of
from tests.proofs.simulation.runs.plan import Incident, Kind, RunPlan, Stall
from tests.proofs.simulation.runs.schedule import simulate

pytestmark = pytest.mark.slow


def restart(at_s, node, **options):
    plan = RunPlan(at_s, f"n{node}", 3, wait=True, keep=True, releases_on_success=True)
    return plan._replace(takes_over=True, takes_over_by_default=True, **options)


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
    monkeypatch.setattr(Releaser, "_why_halted", lambda *_: "it failed")
    assert order_of(runs) == ["n0", "n0"]


def test_a_failure_halts_the_other_nodes_except_with_an_injected_bug(monkeypatch):
    assert order_of(halted()) == ["n0", "n0", "n1"]
    monkeypatch.setattr(Releaser, "_why_halted", lambda *_: "")
    assert order_of(halted()) == ["n0", "n1", "n0"]


def test_a_repetition_reports_no_other_run_except_with_an_injected_bug(monkeypatch):
    def reports_another_run():
        return any("already running" in line for line in play(halted()).environment.lines)

    assert not reports_another_run()
    monkeypatch.setattr(holder_queries, "has_runner", lambda *_, **__: True)
    assert reports_another_run()


def test_a_plain_lock_on_the_halted_node_is_refused_except_with_an_injected_bug(monkeypatch):
    steps = [*halted()[:2], RunPlan(10, "n0", 1), restart(30, 0)]
    assert order_of(steps) == ["n0", "n0", "n1"]
    monkeypatch.setattr(winning, "_check_halt", lambda *_: None)
    assert order_of(steps) == ["n0", "n0", "n1", "n0"]


def at(at_s, kind, *to):
    return Incident(at_s, "n0", kind, to)


ENDINGS = {
    "unhealthy": (restart(1, 0, seconds=60, health=HealthCheck("false", 1, retries=1), sick_after_s=2),),
    "partition": (restart(1, 0, seconds=60), at(3, Kind.PART, "n0"), at(25, Kind.CLEAR)),
    "killed watchdog": (restart(1, 0, seconds=60), at(3, Kind.KILL_WATCHDOG)),
    "killed runner": (restart(1, 0, seconds=60), at(3, Kind.KILL_RUNNER)),
    "both killed": (restart(1, 0, seconds=60), at(3, Kind.KILL_BOTH)),
    "crash": (restart(1, 0, seconds=60), at(3, Kind.CRASH), at(10, Kind.RESTART)),
}


@pytest.mark.parametrize("agent", [(at(45, Kind.RELEASE),), ()], ids=["agent", "no agent"])
@pytest.mark.parametrize("ending", ENDINGS)
def test_no_ending_lets_the_others_continue_except_with_an_injected_bug(monkeypatch, ending, agent):
    # The delay gives the other node its chance, if the repetition releases the role before its election.
    steps = [*ENDINGS[ending], restart(1.5, 1), *agent, restart(60, 0, stalls=(Stall("elect", 8.0),))]
    assert order_of(steps) == ["n0", "n0", "n1"]
    monkeypatch.setattr(Releaser, "before_work", lambda *_: None)
    monkeypatch.setattr(Releaser, "_why_halted", lambda *_: "")
    assert order_of(steps) == ["n0", "n1", "n0"]


@pytest.mark.parametrize("kind", [Kind.STOP, Kind.KILL_BOTH], ids=["stopped", "killed"])
def test_a_repetition_that_never_starts_keeps_the_halt_except_with_an_injected_bug(monkeypatch, kind):
    unstarted = restart(20, 0, stalls=(Stall("transfer", 4.0, is_after=True),))
    steps = [*halted()[:2], unstarted, at(22, kind), at(45, Kind.RELEASE), restart(60, 0)]
    assert order_of(steps) == ["n0", "n0", "n1"]
    monkeypatch.setattr(winning, "_halt_in_force", lambda *_: None)
    assert order_of(steps) == ["n0", "n1", "n0"]


def test_a_success_without_a_quorum_is_released_later_except_with_an_injected_bug(monkeypatch):
    steps = [restart(1, 0, seconds=1), at(1.8, Kind.PART, "n0"), restart(1.5, 1), at(30, Kind.CLEAR)]
    steps += [at(45, Kind.RELEASE), restart(60, 0)]
    assert order_of(steps) == ["n0", "n1", "n0"]
    monkeypatch.setattr(RunLock, "note_release", lambda *_: None)
    assert order_of(steps) == ["n0", "n0", "n1"]
