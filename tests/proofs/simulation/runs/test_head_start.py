"""A scheduled job stays on the node that ran it last, and moves without a missed run when it has to.

Every simulation also checks that no slot runs twice (`tests/proofs/checkers/runs.py`).
"""

from typing import NamedTuple

import pytest

from polity_cli.core.config.failover import FailoverPolicy
from polity_cli.core.config.settings import Settings
from polity_cli.core.election.timing import HEAD_START_S
from polity_cli.roles.run.slots.cron import slot_at
from polity_cli.roles.run.slots.runs import SlotRun
from polity_cli.roles.run.waiting import head_start
from tests.proofs.simulation.runs import call
from tests.proofs.simulation.runs.bugs import plan_of
from tests.proofs.simulation.runs.command import FakeRunner
from tests.proofs.simulation.runs.maintenance_plan import Order, Verb
from tests.proofs.simulation.runs.operators import Operator
from tests.proofs.simulation.runs.plan import Incident, Kind, RunPlan
from tests.proofs.simulation.runs.process import current
from tests.proofs.simulation.runs.retries import SLOT_AT
from tests.proofs.simulation.runs.schedule import Simulation
from tests.proofs.simulator.voter_lists import ROLE

MINUTE_S = 60
CRON_S = 1.0
"""How long after the full minute cron starts a job."""
LATE_S = 2.0
AT_ONCE_S = 1.0
"""A run that starts sooner than this after cron has not waited for a head start."""


class Start(NamedTuple):
    node: str
    after_s: float


class Minutes(Simulation):
    def order(self, order):
        name = f"{order.verb.value} at {order.at_s}"
        self._by_name[name] = Operator(self.environment, order, name, lambda _: None)
        self._helpers.append(self._by_name[name].process)

    def _finish(self):
        self._evaluate_events()


def minute(number, on_time, late="", **fields):
    """Return the runs that cron starts in a minute. `on_time` and `late` have the numbers of the nodes."""
    plan = RunPlan(0.0, "", slot=slot_at(SLOT_AT + MINUTE_S * number), takes_over=True, conflict_exit_code=0)
    delays = dict.fromkeys(on_time, 0.0) | dict.fromkeys(late, LATE_S)
    return [
        plan._replace(at_s=MINUTE_S * number + CRON_S + delay_s, node=f"n{node}", **fields)
        for node, delay_s in delays.items()
    ]


def off(node, from_s, until_s):
    return [Incident(from_s, node, Kind.CRASH), Incident(until_s, node, Kind.RESTART)]


@pytest.fixture(params=[False, True], ids=["hooks", "agents"])
def play(request, tmp_path, monkeypatch):
    """Plays lists of events for a job that runs every minute, and returns the start of each slot's run."""

    def play(*lists, failing=(), priorities=None, **options):
        execute, wait = call.execute, FakeRunner.wait

        def scheduled(spec, *arguments, **others):
            slot = spec.slot._replace(**{"line": "* * * * *", **options})
            spec = spec._replace(work=spec.command._replace(argv=("job",)), slot=slot)
            return execute(spec, *arguments, **others)

        def with_code(runner):
            ended = wait(runner)
            return ended._replace(code=1) if current().node in failing else ended

        monkeypatch.setenv("CRON_TZ", "UTC")
        monkeypatch.setattr(call, "execute", scheduled)
        monkeypatch.setattr(FakeRunner, "wait", with_code)
        if priorities:
            monkeypatch.setattr(
                Settings,
                "failover_of",
                lambda _, role: FailoverPolicy(role, priority=priorities[current().node]),
            )
        events = [event for events in lists for event in events]
        simulation = Minutes(plan_of(*events)._replace(has_direct_way=request.param), str(tmp_path))
        simulation.environment.started_at = SLOT_AT
        simulation.span_s = max(event.at_s for event in events) + MINUTE_S
        for order in (event for event in events if isinstance(event, Order)):
            simulation.environment.net.call_at(order.at_s, simulation.order, order)
        simulation.run()
        play.simulation = simulation
        starts = [event for event in simulation.events if event.kind == "start"]
        return [Start(start.node, start.at % MINUTE_S - CRON_S) for start in starts]

    return play


def nodes_of(starts):
    return " ".join(start.node for start in starts)


def with_a_late_last_node(play, **fields):
    return nodes_of(play(minute(0, "0"), minute(1, "12", "0", **fields), minute(2, "12", "0", **fields)))


@pytest.mark.parametrize("wait", [False, True])
@pytest.mark.parametrize("in_container", [False, True], ids=["ledger", "no ledger"])
def test_the_job_stays_on_its_node_although_the_others_ask_first(play, wait, in_container):
    assert with_a_late_last_node(play, wait=wait, in_container=in_container) == "n0 n0 n0"
    assert not play.simulation.environment.said


def test_the_job_moves_if_its_node_does_not_ask_and_then_stays_there(play):
    starts = play(minute(0, "0"), minute(1, "1"), minute(2, "02", "1"))
    assert nodes_of(starts) == "n0 n1 n1"
    assert HEAD_START_S < starts[1].after_s < HEAD_START_S + AT_ONCE_S


def test_the_last_node_does_not_wait_and_the_others_stop_waiting_once_it_has_won(play, monkeypatch):
    ends_s = []
    monkeypatch.setattr(Minutes, "_on_end", lambda it, _: ends_s.append(it.environment.net.now_s))
    starts = play(minute(0, "0"), minute(1, "012"))
    assert starts[1].node == "n0"
    assert starts[1].after_s < AT_ONCE_S
    assert max(ends_s) < MINUTE_S + HEAD_START_S


def after_an_outage(play):
    outage = off("n0", 30, 175)
    return nodes_of(play(minute(0, "0"), outage, minute(1, "1"), minute(2, "1"), minute(3, "0", "1")))


def test_a_node_that_returns_does_not_take_the_job_back(play):
    assert after_an_outage(play) == "n0 n1 n1 n1"


def after_a_failure(play):
    return play(minute(0, "0"), minute(1, "1", "0"), failing=["n0"])[1]


def test_a_node_whose_run_failed_gets_no_head_start(play):
    node, after_s = after_a_failure(play)
    assert node == "n1"
    assert after_s < AT_ONCE_S


def with_an_early_failing_node(play, wait=True, **options):
    later = (minute(number, "0", "1", wait=wait) for number in (1, 2))
    return nodes_of(play(minute(0, "0"), *later, failing=["n0"], **options))


@pytest.mark.parametrize("wait", [False, True])
def test_the_job_leaves_a_failing_node_that_always_asks_first(play, wait):
    assert with_an_early_failing_node(play, wait) == "n0 n1 n1"


def with_a_failing_preferred_node(play, on_time="0", late="1"):
    later = (minute(number, on_time, late, wait=True) for number in (1, 2, 3))
    return nodes_of(play(minute(0, "0"), *later, failing=["n0"], priorities={"n0": 0, "n1": 1}))


@pytest.mark.parametrize(("on_time", "late"), [("0", "1"), ("1", "0"), ("01", "")])
def test_a_failing_node_with_a_better_priority_alternates_with_another(play, on_time, late):
    assert with_a_failing_preferred_node(play, on_time, late) == "n0 n1 n0 n1"


def test_a_failing_node_runs_the_job_again_if_no_other_node_asks(play):
    starts = play(minute(0, "0"), minute(1, "0"), failing=["n0"])
    assert starts[1].after_s < HEAD_START_S + AT_ONCE_S


@pytest.mark.parametrize(
    "interruption", [[Incident(5, "n0", Kind.KILL_RUNNER)], off("n0", 5, 10)], ids=["kill", "reboot"]
)
def test_a_node_whose_run_was_interrupted_gets_no_head_start(play, interruption):
    starts = play(minute(0, "0", seconds=30), interruption, minute(1, "1", wait=True))
    assert starts[1].after_s < HEAD_START_S


def test_a_node_that_serf_shows_as_failed_gets_no_head_start(play):
    starts = play(minute(0, "0"), [Incident(30, "n0", Kind.REPORT_FAILED)], minute(1, "1"))
    assert starts[1].after_s < AT_ONCE_S


def test_a_drain_moves_the_job_without_a_missed_run(play):
    drain = Order(30, "n2", Verb.DRAIN, "n0", undo_s=60)
    assert nodes_of(play(minute(0, "0"), [drain], minute(1, "01"), minute(2, "0", "1"))) == "n0 n1 n1"


def test_pauses_do_not_move_the_job(play):
    pauses = [Order(at_s, "n2", Verb.PAUSE, ROLE) for at_s in (10, 30, 50)]
    resumes = [Order(at_s, "n2", Verb.RESUME, ROLE) for at_s in (20, 40, 100)]
    assert nodes_of(play(minute(0, "0"), pauses, resumes, minute(1, "012"), minute(2, "12", "0"))) == "n0 n0"


def with_priorities(play, **priorities):
    later = (minute(number, "1", "0", wait=True) for number in (1, 2))
    return play(minute(0, "0"), *later, priorities=priorities)


def test_a_better_priority_takes_the_job_back(play):
    starts = with_priorities(play, n0=1, n1=0)
    assert nodes_of(starts) == "n0 n1 n1"
    assert starts[1].after_s < HEAD_START_S


@pytest.mark.parametrize("other", [1, 2])
def test_an_equal_or_worse_priority_does_not(play, other):
    assert nodes_of(with_priorities(play, n0=1, n1=other)) == "n0 n0 n0"


@pytest.mark.parametrize(
    ("fields", "options"),
    [({"wait": True, "wait_for_s": 4}, {}), ({}, {"start_within_s": CRON_S + 4})],
    ids=str,
)
def test_the_head_start_takes_at_most_half_of_a_time_limit(play, fields, options):
    starts = play(minute(0, "0"), minute(1, "1", **fields), **options)
    assert 2 <= starts[1].after_s < 2 + AT_ONCE_S


@pytest.mark.parametrize("option", ["is_catch_up", "is_manual", "is_rerun", "line"])
def test_runs_that_cron_has_not_started_everywhere_do_not_wait(play, option):
    starts = play(minute(0, "0"), minute(1, "1"), **{option: "" if option == "line" else True})
    assert starts[1].after_s < AT_ONCE_S


def test_without_wait_nobody_waits_while_the_previous_run_is_active(play, monkeypatch):
    monkeypatch.setattr(head_start.HeadStart, "_wait", lambda *_: pytest.fail("the run waits"))
    assert nodes_of(play(minute(0, "0", seconds=62), minute(1, "1"))) == "n0"


def test_with_wait_the_job_stays_although_its_previous_run_is_active(play):
    assert nodes_of(play(minute(0, "0", seconds=80), minute(1, "12", "0", wait=True))) == "n0 n0"


def test_an_injected_bug_that_gives_no_head_start_is_found(play, monkeypatch):
    monkeypatch.setattr(head_start, "_favoured", lambda *_: None)
    assert with_a_late_last_node(play) != "n0 n0 n0"


def test_an_injected_bug_that_trusts_an_outdated_ledger_is_found(play, monkeypatch):
    monkeypatch.setattr(head_start, "_slot_before", lambda _: slot_at(SLOT_AT))
    assert after_an_outage(play) == "n0 n1 n1 n0"


def test_an_injected_bug_that_favours_a_failing_node_is_found(play, monkeypatch):
    monkeypatch.setattr(SlotRun, "is_good", True)
    assert after_a_failure(play).node == "n0"


def test_an_injected_bug_that_ignores_priorities_is_found(play, monkeypatch):
    monkeypatch.setattr(head_start, "_outranks", lambda *_: False)
    node, after_s = with_priorities(play, n0=1, n1=0)[1]
    assert node == "n0" or after_s >= HEAD_START_S


def test_an_injected_bug_that_keeps_the_priority_of_a_failing_node_is_found(play, monkeypatch):
    monkeypatch.setattr(head_start.HeadStart, "goes_last", property(lambda _: False, lambda *_: None), False)
    assert with_a_failing_preferred_node(play) == "n0 n0 n0 n0"
