"""Drains and pauses with the real code: scripted, under random faults, and with injected bugs."""

from math import inf

import pytest

from polity_cli.core.client.leases import Leases
from polity_cli.core.consensus import lease_list
from polity_cli.errors import NoQuorum, StillWorking
from polity_cli.roles.run.spec import Bounds, RunSpec
from polity_cli.roles.run.waiting import nesting
from tests.proofs.checkers.runs import spans
from tests.proofs.model.drains.space import Bug
from tests.proofs.simulation.runs.maintenance import simulate
from tests.proofs.simulation.runs.maintenance_bugs import (
    PLANTED,
    busy_lock,
    contended_lock,
    drain_of,
    is_found,
    nested,
    pause_of,
    second_seat_is_busy,
    short_wait_after_a_killed_pause,
)
from tests.proofs.simulation.runs.maintenance_plan import (
    ENDLESS_S,
    JOB,
    LOCK,
    SERVICE,
    STEP,
    Verb,
    job,
    lock,
    script_of,
    service,
    step,
)
from tests.proofs.simulation.runs.plan import Incident, Kind, Stall

pytestmark = pytest.mark.slow

both_ways = pytest.mark.parametrize("agents", [False, True], ids=["hooks", "agents"])
both_kinds = pytest.mark.parametrize("is_block", [False, True], ids=["commands", "blocks"])


def test_invariants_hold_under_random_faults() -> None:
    simulations = [simulate(seed) for seed in range(8)]
    for verb in (Verb.DRAIN, Verb.PAUSE):
        assert sum(len(it.successes(verb)) for it in simulations) >= 4, "too few to prove something"
    assert sum(len(it.removals) for it in simulations) >= 4


@pytest.mark.release
def test_invariants_hold_with_random_nested_runs() -> None:
    spared = refused = 0
    for seed in range(40):
        simulation = simulate(seed, nested=True)
        (drain,) = (it for it in simulation.operators if it.order.verb is Verb.DRAIN)
        started_s = {it.run: it.began for it in spans(simulation.events)}
        steps = [name for name, it in simulation.steps.items() if it.start.node == "n0"]
        spared += sum(drain.began_s + 1.0 < started_s.get(it, 0.0) < drain.ended_s for it in steps)
        refused += sum(started_s.get(it, inf) > drain.ended_s for it in steps) * drain.has_succeeded
    assert min(spared, refused) >= 8, "too few to prove something"


def test_the_same_seed_gives_the_same_schedule() -> None:
    assert simulate(2).environment.lines == simulate(2).environment.lines
    assert simulate(4, nested=True).environment.lines == simulate(4, nested=True).environment.lines


@pytest.mark.parametrize("name", PLANTED)
def test_an_injected_bug_is_found(name: str) -> None:
    assert is_found(name)


def test_every_bug_of_the_model_is_also_injected_into_the_real_code() -> None:
    assert {bug.value for bug in Bug} <= PLANTED.keys()


@pytest.mark.parametrize(("agents", "is_block"), [(False, False), (True, True)], ids=["commands", "blocks"])
def test_all_nodes_reboot_in_turn_while_the_service_runs(agents: bool, is_block: bool) -> None:
    nodes = ("n0", "n1", "n2")
    runs = (service(node, 1.0 + number, is_block=is_block) for number, node in enumerate(nodes))
    drains = (drain_of(node, 5.0, limit_s=90.0, reboot_s=5.0, undo_s=8.0) for node in nodes)
    simulation = simulate(script_of(*runs, *drains, agents=agents, span_s=70.0))
    assert sorted(it.order.target for it in simulation.successes(Verb.DRAIN)) == list(nodes)
    commands = [it for it in spans(simulation.events) if it.began < 70.0]
    assert len(commands) > 1
    assert all(commands[it].began - commands[it - 1].ended < 3.0 for it in range(1, len(commands)))


@both_ways
def test_a_drain_waits_for_a_job_and_leaves_the_next_slot_to_the_others(agents: bool) -> None:
    later = job("n0", 15.0, 1.0, "slot-1"), job("n1", 16.0, 1.0, "slot-1")
    simulation = simulate(script_of(job("n0", 1.0, 8.0), drain_of("n0", 3.0), *later, agents=agents))
    first, second = (it for it in spans(simulation.events) if it.role == JOB)
    assert first.ended - first.began == pytest.approx(8.0)
    assert first.ended < simulation.successes(Verb.DRAIN)[0].ended_s
    assert (second.node, second.slot) == ("n1", "slot-1")


@both_kinds
def test_a_drain_waits_for_a_nested_run_that_outlives_the_outer_one(is_block: bool) -> None:
    outer, inner = job("n0", 1.0, 4.0, is_block=is_block), step("n0", 3.0, 6.0, is_block=is_block)
    simulation = simulate(nested(outer, inner, drain_of("n0", 2.0)))
    first, second = (it for it in spans(simulation.events) if it.role in (JOB, STEP))
    assert first.ended + 4.0 < second.ended < simulation.successes(Verb.DRAIN)[0].ended_s


@both_kinds
def test_work_that_a_drain_stops_still_gets_a_lock_for_its_last_step(is_block: bool) -> None:
    outer, inner = service("n0", obeys_s=4.0, is_block=is_block), step("n0", 4.0, 0.5, is_block=is_block)
    simulation = simulate(nested(outer._replace(repeats=0), inner, drain_of("n0", 3.0, force=True)))
    last = next(it for it in spans(simulation.events) if it.role == STEP)
    (drain,) = simulation.successes(Verb.DRAIN)
    assert drain.began_s + 1.0 < last.began < last.ended < drain.ended_s


def test_nested_steps_of_an_older_outer_run_are_exempt_from_a_drain(monkeypatch) -> None:
    monkeypatch.setattr(nesting, "has_command", lambda *_, **__: False)
    drain = drain_of("n0", 3.0, limit_s=ENDLESS_S)
    assert simulate(nested(job("n0", 1.0, 1.0), step("n0", 4.0, 1.0), drain, is_awaited=True)).successes(
        Verb.DRAIN
    )
    for seed in range(12):
        simulate(seed, nested=True)


@pytest.mark.parametrize("death", [Kind.CRASH, Kind.KILL_BOTH])
@pytest.mark.parametrize(
    "order", [drain_of("n0", 12.0, node="n2"), pause_of(JOB, 12.0)], ids=["drain", "pause"]
)
def test_nobody_waits_long_for_a_job_that_died_before_its_first_lease(order, death: Kind) -> None:
    unlucky = job("n0", 1.0, 5.0, stalls=(Stall("elect", 3.0, is_after=True),))
    script = script_of(unlucky, Incident(2.0, "n0", death), order._replace(limit_s=20.0))
    assert simulate(script).operators[0].has_succeeded


@pytest.mark.parametrize(
    "order", [drain_of("n0", 30.0, node="n2"), pause_of(LOCK, 30.0)], ids=["drain", "pause"]
)
@pytest.mark.parametrize("waiters", [(), (service("n1", 2.0, role=LOCK),)], ids=["alone", "a service waits"])
def test_only_force_takes_a_dead_nodes_lock_that_forbids_a_take_over(order, waiters, monkeypatch) -> None:
    holder = lock("n0", 1.0, 60.0, takes_over=False, forbids_take_over=True)

    def operator_of(order):
        death = Incident(5.0, "n0", Kind.CRASH), Incident(10.0, "n0", Kind.REPORT_FAILED)
        return simulate(script_of(holder, *waiters, *death, order)).operators[0]

    assert "does not fail over" in str(operator_of(order).error)
    assert operator_of(order._replace(force=True)).has_succeeded
    monkeypatch.setattr(RunSpec, "mark", b"")
    assert operator_of(order).has_succeeded


def test_the_unused_seat_of_a_paused_service_delays_no_drain() -> None:
    runs = service("n0", seats=3), service("n1", 2.0, seats=3)
    orders = pause_of(SERVICE, 4.0), drain_of("n4", 12.0), drain_of("n1", 16.0, limit_s=10.0)
    assert all(it.has_succeeded for it in simulate(script_of(*runs, *orders, shape="5")).operators[:3])


def test_a_nested_service_does_not_start_on_a_drained_node() -> None:
    simulation = simulate(
        nested(job("n0", 1.0, 6.0), step("n0", 3.0, 1.0, wait_for_s=inf), drain_of("n0", 2.0))
    )
    ended_s = simulation.successes(Verb.DRAIN)[0].ended_s
    assert all(it.began > ended_s for it in spans(simulation.events) if it.role == STEP)


@pytest.mark.parametrize("fault", ["cut", "absent"])
def test_a_drain_finds_a_recalled_command_that_is_in_no_lease_list(fault: str, monkeypatch) -> None:
    def list_nothing(session, deadline):
        raise NoQuorum("voters of earlier versions list no leases")

    if fault == "cut":
        monkeypatch.setattr(lease_list, "_MAX_LEASES", 0)
    else:
        monkeypatch.setattr(Leases, "running", list_nothing)
    script = script_of(service("n0", obeys_s=10.0), Incident(3.0, "n1", Kind.RECALL), drain_of("n0", 3.5))
    simulation = simulate(script)
    assert 6.0 < spans(simulation.events)[0].ended < simulation.successes(Verb.DRAIN)[0].ended_s


def test_a_service_without_a_standby_keeps_its_node_from_being_drained() -> None:
    simulation = simulate(script_of(service("n0"), drain_of("n0", 3.0, limit_s=5.0)))
    assert isinstance(simulation.operators[0].error, StillWorking)
    assert not simulation.removals


def test_a_drain_of_a_partitioned_node_waits_for_its_lease() -> None:
    cut = Incident(3.0, "n0", Kind.PART, ("n0",))
    drain = drain_of("n0", 4.0, node="n1", limit_s=30.0)
    assert simulate(script_of(service("n0", obeys_s=10.0), cut, drain)).successes(Verb.DRAIN)


def test_a_drain_survives_the_replacement_of_all_voters() -> None:
    changes = (
        Incident(0.5, "n0", Kind.REPLACE, ("n0", "n1", "n2")),
        Incident(6.0, "n1", Kind.REPLACE, ("n2", "n3", "n4")),
    )
    runs = service("n0", 3.0, obeys_s=10.0), service("n1", 4.0)
    simulation = simulate(script_of(*changes, *runs, drain_of("n0", 5.9, limit_s=30.0), shape="5"))
    (drain,) = simulation.successes(Verb.DRAIN)
    assert {it.node for it in drain.voter_list.voters} == {"n2", "n3", "n4"}


def test_a_drain_waits_for_a_command_whose_role_a_user_recalls_meanwhile() -> None:
    steps = service("n0", obeys_s=10.0), drain_of("n0", 3.0), Incident(5.0, "n1", Kind.RECALL)
    assert simulate(script_of(*steps)).successes(Verb.DRAIN)


def test_a_drain_waits_for_the_command_if_its_recall_takes_effect_late() -> None:
    """Only n2 accepts the recall. The drain reads the role without n2, and then lists the roles with it."""
    stalls = Stall("recall", 2.0), Stall("holders", 22.0, from_s=19.0)
    simulation = simulate(
        script_of(
            service("n0", obeys_s=10.0, bounds=Bounds()),
            drain_of("n0", 3.0, node="n1", force=True, limit_s=120.0, stalls=stalls),
            Incident(4.0, "n1", Kind.REACH_FEW, ("n2",)),
            Incident(4.0, "n0", Kind.UNLINK, ("n2",)),
            Incident(5.5, "n2", Kind.PART, ("n2",)),
            Incident(47.0, "n0", Kind.CLEAR),
            Incident(47.0, "n0", Kind.PART, ("n0",)),
        )
    )
    assert simulation.successes(Verb.DRAIN)


@pytest.mark.parametrize(
    "order", [drain_of("n0", 4.0, node="n2"), pause_of(LOCK, 4.0)], ids=["drain", "pause"]
)
@pytest.mark.parametrize(
    ("options", "finishes", "succeeds"),
    [({"limit_s": 40.0}, True, True), ({"limit_s": 10.0}, True, False), ({"force": True}, False, True)],
    ids=["waits", "timeout", "force"],
)
@pytest.mark.parametrize(
    "fields",
    [{}, {"wait": False}, {"takes_over": False}, {"is_block": True}],
    ids=["wait-for", "plain", "wait", "hold"],
)
def test_a_lock_is_treated_like_a_job(order, options, finishes, succeeds, fields) -> None:
    fields = fields and {"wait_for_s": inf, **fields}
    simulation = simulate(contended_lock(order._replace(**options), **fields))
    first = spans(simulation.events)[0]
    assert (first.ended - first.began > 19.9) == finishes
    assert simulation.operators[0].has_succeeded == succeeds


@both_ways
def test_a_pause_waits_for_the_command_of_a_kept_lock_but_not_for_its_release(agents: bool) -> None:
    runs = lock("n0", 1.0, 20.0, keep=True), lock("n1", 2.0, 1.0)
    simulation = simulate(script_of(*runs, pause_of(LOCK, 4.0, limit_s=40.0), agents=agents))
    first = spans(simulation.events)[0]
    assert first.began + 19.9 < first.ended < simulation.successes(Verb.PAUSE)[0].ended_s < first.ended + 6.0


@pytest.mark.parametrize(("at_s", "state"), [(4.0, "is drained, but still"), (15.0, "is not drained: it")])
def test_a_drain_calls_a_kept_lock_a_lock_and_warns_of_its_waiters(at_s: float, state: str) -> None:
    error = simulate(script_of(lock("n0", 1.0, 8.0, keep=True), drain_of("n0", at_s))).operators[0].error
    assert str(error) == f"n0 {state} holds locks whose commands are no longer running: lock"
    assert "`polity who lock`" in error.hint
    assert "--force releases these roles, which lets the waiting nodes continue" in error.hint


@pytest.mark.parametrize("from_s", [0.0, 7.0], ids=["before-the-mark", "while-waiting"])
def test_a_drain_does_not_refuse_a_lock_that_is_released_while_it_looks(from_s: float) -> None:
    task = lock("n0", 1.0, 8.0, keep=True, releases_on_success=True)
    drain = drain_of("n0", 4.0, limit_s=40.0, stalls=(Stall("leases", 8.0, from_s),))
    assert simulate(script_of(task, drain)).operators[0].error is None


@pytest.mark.parametrize("order", [drain_of("n0", 8.0), pause_of(SERVICE, 8.0)], ids=["drain", "pause"])
def test_a_timeout_does_not_turn_a_recorded_service_into_a_lock(order) -> None:
    runs = service("n2", seconds=1.0, repeats=0), lock("n0", 4.0, inf, role=SERVICE), service("n1", 6.0)
    simulation = simulate(script_of(*runs, order))
    assert spans(simulation.events)[1].node == "n0"
    assert simulation.operators[0].has_succeeded


@pytest.mark.parametrize(
    "order", [drain_of("n0", 4.0, node="n2"), pause_of(LOCK, 4.0)], ids=["drain", "pause"]
)
def test_a_lock_is_not_awaited_after_its_node_has_crashed(order) -> None:
    steps = lock("n0", 1.0, inf), Incident(6.0, "n0", Kind.CRASH), order._replace(limit_s=30.0)
    assert simulate(script_of(*steps)).operators[0].has_succeeded


@both_ways
@both_kinds
def test_a_pause_goes_before_the_waiters_of_a_lock(agents: bool, is_block: bool) -> None:
    pause = pause_of(LOCK, 4.0, limit_s=40.0, stalls=(Stall("elect", 0.3),))
    simulation = simulate(busy_lock(pause, agents=agents, is_block=is_block))
    assert sum(it.began < simulation.successes(Verb.PAUSE)[0].ended_s for it in spans(simulation.events)) == 1


def test_a_pause_keeps_its_place_when_another_one_times_out() -> None:
    patient = pause_of(LOCK, 4.0, limit_s=40.0, stalls=(Stall("elect", 0.3),))
    simulation = simulate(busy_lock(patient, pause_of(LOCK, 5.0, limit_s=20.5)))
    assert [it.has_succeeded for it in simulation.operators[:2]] == [True, False]


@pytest.mark.parametrize(("is_killed", "delay_s"), [(False, 0.5), (True, 2.0)], ids=["timeout", "killed"])
def test_the_waiters_continue_after_a_failed_pause(is_killed: bool, delay_s: float) -> None:
    end = [Incident(20.0, "n2", Kind.CRASH)] if is_killed else []
    simulation = simulate(busy_lock(pause_of(LOCK, 4.0, limit_s=18.0), *end))
    first, second, *_ = spans(simulation.events)
    assert second.began - first.ended < delay_s


@both_kinds
@pytest.mark.parametrize("wait_s", [0.05, 1.0, 5.0])
def test_a_short_wait_gets_a_free_lock_after_a_killed_pause(wait_s: float, is_block: bool) -> None:
    simulation = simulate(short_wait_after_a_killed_pause(wait_s, is_block=is_block))
    assert [it.node for it in spans(simulation.events) if it.role == LOCK] == ["n0", "n1"]


@both_ways
@pytest.mark.parametrize("limits_s", [(8.0,), (6.0, 9.0), (9.0, 4.0)])
def test_pauses_that_time_out_leave_no_seat_paused(limits_s: tuple[float, ...], agents: bool) -> None:
    pauses = (pause_of(LOCK, 6.0 + number, limit_s=limit_s) for number, limit_s in enumerate(limits_s))
    script = second_seat_is_busy(*pauses, lock("n0", 8.0, 1.0, seats=2))
    simulation = simulate(script._replace(schedule=script.schedule._replace(has_direct_way=agents)))
    last = max(simulation.operators[: len(limits_s)], key=lambda it: it.ended_s)
    assert isinstance(last.error, StillWorking)
    assert "resume" not in last.error.hint
    assert any(it.role == LOCK and 8.0 < it.began < 20.0 for it in spans(simulation.events))


def test_two_pauses_that_wait_for_the_same_seat_both_succeed() -> None:
    pauses = (pause_of(LOCK, 5.0, node=node, limit_s=40.0) for node in ("n0", "n2"))
    assert len(simulate(second_seat_is_busy(*pauses)).successes(Verb.PAUSE)) == 2


def test_a_failed_pause_that_has_taken_a_kept_seat_stays_and_names_resume() -> None:
    runs = lock("n0", 1.0, 2.0, seats=2, keep=True), lock("n1", 2.0, 18.0, seats=2)
    simulation = simulate(script_of(*runs, pause_of(LOCK, 5.0, limit_s=5.0)))
    assert simulation.operators[0].error.hint.endswith("lock stays paused until you run `polity resume lock`")


def test_a_pause_that_times_out_while_a_service_stops_stays_and_names_resume() -> None:
    simulation = simulate(script_of(service("n0", obeys_s=10.0), pause_of(SERVICE, 3.0, limit_s=0.5)))
    assert f"stays paused until you run `polity resume {SERVICE}`" in simulation.operators[0].error.hint
