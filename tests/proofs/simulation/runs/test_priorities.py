"""Among runs that wait and start together, the lowest `priority` wins."""

from itertools import permutations

import pytest

from polity_cli.core.config.failover import FailoverPolicy
from polity_cli.core.config.settings import Settings
from polity_cli.roles.run.waiting import seats
from polity_cli.roles.run.waiting.seats import Seats
from tests.proofs.simulation.runs.bugs import plan_of
from tests.proofs.simulation.runs.plan import Incident, Kind
from tests.proofs.simulation.runs.process import current
from tests.proofs.simulation.runs.retries import Script, line_on, simulate

NODES = ("n0", "n1", "n2")
START_S = 1.0


@pytest.fixture
def first_start(monkeypatch):
    """Starts a job on each node, `late_s` after the others, and returns who runs it, and after how long."""

    def play(priorities, *incidents, late_s=(0, 0, 0), agents=True, **options):
        def policy(_, role):
            return FailoverPolicy(role, priority=priorities[NODES.index(current().node)])

        monkeypatch.setattr(Settings, "failover_of", policy)
        options = {"wait": True, **options}
        runs = [line_on(node, START_S + late, **options) for node, late in zip(NODES, late_s, strict=True)]
        schedule = plan_of(*runs, *incidents)._replace(has_direct_way=agents)
        (start,) = simulate(Script(schedule, (0,), retries=0, line="0 3 * * *")).starts
        return start.node, start.at - START_S

    return play


@pytest.mark.parametrize("agents", [False, True], ids=["hooks", "agents"])
@pytest.mark.parametrize("numbers", [(0, 1, 2), (1, 2, 3)], ids=str)
def test_the_lowest_number_wins_even_if_its_timer_fires_last(first_start, numbers, agents):
    for priorities in permutations(numbers):
        best = priorities.index(numbers[0])
        late_s = [1.2 if index == best else 0 for index in range(3)]
        assert first_start(priorities, late_s=late_s, agents=agents)[0] == NODES[best]


def test_the_delay_does_not_grow_with_the_number(first_start):
    (node, low_s), (same, high_s) = first_start((3, 1, 2)), first_start((100, 98, 99))
    assert node == same == "n1"
    assert high_s == pytest.approx(low_s, abs=0.1)
    assert first_start((3, 0, 2))[1] < 0.5 < low_s < 2.5


def test_a_node_that_measures_a_slow_quorum_keeps_its_turn(first_start, monkeypatch):
    record = Seats._record_round_trip
    monkeypatch.setattr(
        Seats, "_record_round_trip", lambda it, took_s: record(it, 0.16 if it._node == "n1" else took_s)
    )
    assert first_start((3, 1, 2))[0] == "n1"


def test_the_next_number_takes_the_turn_of_a_killed_run(first_start):
    killed = Incident(START_S + 0.5, "n1", Kind.KILL_BOTH)
    node, after_s = first_start((3, 1, 2), killed)
    assert node == "n2"
    assert after_s < 8
    assert first_start((3, 1, 2), killed, wait_for_s=1.5)[0] == "n2", "a short wait must not cost the slot"


def test_runs_that_do_not_wait_ignore_the_priority(first_start):
    node, after_s = first_start((9, 0, 1), late_s=(0, 0.3, 0.3), wait=False)
    assert node == "n0"
    assert after_s < 0.3


def test_an_injected_bug_that_overlaps_both_delays_is_found(first_start, monkeypatch):
    shipped = Seats.await_better_priorities

    def overlapping(self, give_up_s):
        shipped(self, give_up_s)
        self.all[0].first_turn_ends_s = 0.0

    monkeypatch.setattr(Seats, "await_better_priorities", overlapping)
    assert first_start((3, 1, 2), late_s=(0, 0.5, 0))[0] != "n1"


def test_an_injected_bug_that_expects_timers_to_be_exact_is_found(first_start, monkeypatch):
    monkeypatch.setattr(seats, "_TIMER_SPREAD_S", 0.0)
    assert first_start((2, 0, 1), late_s=(0, 1.2, 0))[0] != "n1"
