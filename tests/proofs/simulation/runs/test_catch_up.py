"""A node that boots after a scheduled time runs the job only if that time was really missed."""

import pytest

from polity_cli.roles.run.slots import catch_up, retries
from tests.proofs.simulation.runs.bugs import plan_of
from tests.proofs.simulation.runs.maintenance_plan import Order, Verb
from tests.proofs.simulation.runs.operators import Operator
from tests.proofs.simulation.runs.plan import Incident, Kind, RunPlan
from tests.proofs.simulation.runs.retries import SLOT_AT, Retries, Script, line_on
from tests.proofs.simulator.voter_lists import ROLE

DUE_S = 100.0
"""The scheduled time, in the seconds of the simulation."""
NODES = ("n0", "n1", "n2")


class Boots(Retries):
    def order(self, order):
        name = f"{order.verb.value} at {order.at_s}"
        self._by_name[name] = Operator(self.environment, order, name, lambda _: None)
        self._helpers.append(self._by_name[name].process)


def boots(node, after_s, **fields):
    return line_on(node, DUE_S + after_s, wait=True, **fields)


def pause(from_s, until_s):
    return Order(DUE_S + from_s, "n0", Verb.PAUSE, ROLE), Order(DUE_S + until_s, "n0", Verb.RESUME, ROLE)


def off(node, from_s, until_s):
    return Incident(DUE_S + from_s, node, Kind.CRASH), Incident(DUE_S + until_s, node, Kind.RESTART)


@pytest.fixture
def play(tmp_path):
    def play(*events, codes=(0,), retries=0, shape="3", **options):
        earlier = RunPlan(1.0, "n0")  # only a known role can be paused
        schedule = plan_of(earlier, *events, shape=shape)._replace(has_direct_way=True)
        options = (("is_added", True), ("is_catch_up", True), *options.items())
        simulation = Boots(Script(schedule, codes, retries, line="0 3 * * *", options=options), str(tmp_path))
        simulation.environment.started_at = SLOT_AT - DUE_S
        simulation.span_s = DUE_S + 200
        for order in (event for event in events if isinstance(event, Order)):
            simulation.environment.net.call_at(order.at_s, simulation.order, order)
        # A4 expects a report if nothing has run, but a skipped slot is no news.
        simulation._succeeded.append(0)
        simulation.run()
        assert not [it.error for it in simulation._by_name.values() if isinstance(it, Operator) and it.error]
        return [start.node for start in simulation.starts], simulation.reports

    return play


def test_a_missed_slot_runs_once_when_a_quorum_is_back(play):
    outage = (*off("n0", -10, 20), *off("n1", -10, 60), *off("n2", -10, 120))
    nodes, reports = play(*outage, boots("n0", 21), boots("n1", 61), boots("n2", 121))
    assert (len(nodes), reports) == (1, {})


def test_nodes_that_boot_together_share_the_retries(play):
    nodes, _ = play(*(boots(node, 20) for node in NODES), codes=(7, 0), retries=1)
    assert len(set(nodes)) == 2


def test_nothing_starts_after_start_within(play):
    nodes, reports = play(boots("n0", 60), start_within_s=50)
    assert nodes == []
    assert "`polity job run " in reports["n0"][1]


def after_an_interrupted_run(play, retries):
    events = (boots("n0", 1, seconds=30), Incident(DUE_S + 5, "n0", Kind.CRASH), boots("n1", 90))
    return play(*events, retries=retries)


@pytest.mark.parametrize("retries", [0, 2])
def test_the_run_of_another_node_is_neither_repeated_nor_reported(play, retries):
    assert after_an_interrupted_run(play, retries) == (["n0"], {})


PAUSES = {
    "across the time": (*pause(-20, 20), boots("n1", 60)),
    "still in effect": (*pause(-20, 100), boots("n1", 60)),
    "before a late start": (*pause(70, 80), boots("n1", 90)),
    "many terms ago": (*pause(-20, 20), RunPlan(DUE_S + 30, "n2", 0.1, repeats=6), boots("n1", 90)),
    "unseen by a waiting run": (
        RunPlan(DUE_S + 5, "n0", 20),
        boots("n1", 10),
        Incident(DUE_S + 15, "n1", Kind.PAUSE),
        *pause(40, 50),
        Incident(DUE_S + 60, "n1", Kind.RESUME),
    ),
}


@pytest.mark.parametrize("case", PAUSES)
def test_a_slot_that_a_pause_skipped_is_never_caught_up(play, case):
    assert play(*PAUSES[case], retries=1) == ([], {})


def test_an_earlier_pause_does_not_count_even_if_most_voters_learn_late_of_its_end(play):
    late = (*off("n3", -40, 20), *off("n4", -40, 20))
    absent = (*off("n0", -10, 150), *off("n1", -10, 150))
    # Recalling a vacant role changes nothing, but announces the vacancy to the voters that have missed it.
    announcements = [Incident(DUE_S + at_s, "n2", Kind.RECALL) for at_s in (-25, -20, 30, 35, 40, 45)]
    events = (*pause(-60, -30), *late, *absent, *announcements, boots("n3", 60))
    assert play(*events, shape="5") == (["n3"], {})


def test_an_injected_bug_that_ignores_the_log_is_found(play, monkeypatch):
    monkeypatch.setattr(catch_up, "_log_since", lambda *_: [])
    assert play(*PAUSES["across the time"])[0] == ["n1"]


def test_an_injected_bug_that_checks_only_before_the_wait_is_found(play, monkeypatch):
    monkeypatch.setattr(catch_up.CatchUpCheck, "after_winning", lambda *_: None)
    assert play(*PAUSES["unseen by a waiting run"])[0] == ["n1"]


def test_an_injected_bug_that_joins_the_retries_of_an_earlier_run_is_found(play, monkeypatch):
    monkeypatch.setattr(retries, "NothingToCatchUp", KeyError)
    assert after_an_interrupted_run(play, 2)[0] == ["n0", "n1"]


def test_an_injected_bug_that_asks_no_voter_first_is_found(play, monkeypatch):
    monkeypatch.setattr(catch_up.CatchUpCheck, "before_waiting", lambda *_: None)
    assert "was interrupted" in after_an_interrupted_run(play, 0)[1]["n1"][1]
