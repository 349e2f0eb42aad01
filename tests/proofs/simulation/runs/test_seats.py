"""Runs with `--max`: never more commands at once than the highest N, and all runs get through."""

from itertools import accumulate
from random import Random
from tempfile import TemporaryDirectory
from unittest.mock import patch

import pytest

from polity_cli.roles.run.spec import Bounds
from polity_cli.roles.run.waiting import seat_choice
from tests.proofs.checkers.runs import check_runs
from tests.proofs.simulation.runs.plan import Incident, Kind, RunPlan, Schedule
from tests.proofs.simulation.runs.schedule import IN_MEMORY, Simulation
from tests.proofs.simulator.voter_lists import FIVE, FIXED, ROLE

pytestmark = pytest.mark.slow

TWENTY = FIVE._replace(numbers=tuple(range(20)), q=11, f=15)
KILLS = (Kind.KILL_RUNNER, Kind.KILL_BOTH, Kind.CRASH)


class Fleet(Simulation):
    """Plays a schedule until all runs are over. A killed run is started again, as systemd would."""

    def __init__(self, schedule, folder, kills):
        super().__init__(schedule, folder)
        self.span_s = max(run.at_s for run in schedule.runs) + 0.001
        self.killed = 0
        for at_s, kind in kills:
            self.environment.net.call_at(at_s, self._kill_a_holder, kind)

    def starts(self):
        return [event for event in self.events if event.kind == "start"]

    def most_at_once(self, from_s=0.0, until_s=1e9):
        counts = accumulate(1 if event.kind == "start" else -1 for event in self.events)
        return max(n for n, event in zip(counts, self.events, strict=True) if from_s <= event.at < until_s)

    def _kill_a_holder(self, kind):
        net = self.environment.net
        for node in self._holders()[:1]:
            self.killed += 1
            net.call_at(net.now_s + 12, self._call, self._on(node)[0].plan)
            self._plan_incident(Incident(net.now_s + 11, node, Kind.RESTART))
            self._apply_incident(Incident(0.0, node, kind))

    def _set_faults(self, *faults):
        self.environment.net.faults = faults

    def _finish(self):
        net = self.environment.net
        net.run(net.now_s + 200, done=lambda: all(call.is_over for call in self.calls))
        check_runs(self.events)


def play(runs, incidents=(), *, shape="5", kills=(), seed=0, has_agents=True):
    schedule = Schedule(seed, shape, tuple(runs), tuple(incidents), True, has_direct_way=has_agents)
    with TemporaryDirectory(dir=IN_MEMORY) as folder:
        with patch.dict(FIXED, {"20": TWENTY}):
            fleet = Fleet(schedule, folder, kills)
        fleet.run()
    return fleet


def waiter(at_s, node, seconds, seats=3, **options):
    return RunPlan(at_s, f"n{node}", seconds, seats=seats, **{"wait": True, **options})


def roll_out(seed):
    """Twenty nodes: first with 3 seats, from second 15 with 5, and from second 30 with 2."""
    chance = Random(seed)
    arrivals = [(1, 3)] * 9 + [(15, 5)] * 6 + [(30, 2)] * 5
    runs = [
        waiter(at_s + chance.random(), node, 5 + chance.random(), seats, bounds=Bounds.of_lease(10))
        for node, (at_s, seats) in enumerate(arrivals)
    ]
    runs = [run._replace(takes_over=True, in_container=chance.random() < 0.15) for run in runs]
    kills = [(chance.uniform(3, 24), kind) for kind in KILLS]
    return play(runs, shape="20", kills=kills, seed=seed, has_agents=seed % 2 == 0)


@pytest.mark.release
@pytest.mark.parametrize("seed", [0, 1], ids=["agents", "hooks"])
def test_twenty_nodes_all_get_a_turn_despite_kills_and_changing_seat_counts(seed):
    fleet = roll_out(seed)
    codes = fleet.environment.exit_codes
    assert {call.plan.node for call in fleet.calls if codes.get(call.name) == 0} == set(
        fleet.environment.nodes
    )
    assert fleet.killed == len(KILLS)
    assert fleet.most_at_once(until_s=15) == 3 < fleet.most_at_once() <= 5
    for event in fleet.starts():
        assert int(event.role.partition("#")[2] or 1) <= fleet._plan_of(event.run).seats


def test_a_seat_beyond_the_limit_is_noticed(monkeypatch):
    monkeypatch.setattr(seat_choice, "seat_name", lambda role, seat: f"{role}#{seat}-{next(names)}")
    names = iter(range(99))
    assert play([waiter(1 + n, n, 9, 2) for n in range(4)]).most_at_once() > 2


@pytest.mark.parametrize("ends", [(30, 9, 30), (10, 9, 8)], ids=["one seat", "all seats"])
def test_waiters_are_woken_for_each_seat_in_order_and_do_not_contend(ends):
    holders = [waiter(1 + n, n, seconds) for n, seconds in enumerate(ends)]
    fleet = play([*holders, waiter(4, 4, 1), waiter(5, 3, 1), waiter(6, 4, 1)])
    starts = fleet.starts()[3:]
    if ends[0] == 30:
        assert [(it.node, it.role) for it in starts] == [(node, f"{ROLE}#2") for node in ("n4", "n3", "n4")]
        assert [it.at for it in starts] == pytest.approx([11, 12, 13], abs=0.2)
    else:
        assert len({it.role for it in starts}) == 3
        assert max(it.at for it in starts) < 11.2


def test_waiters_get_a_turn_without_notifications():
    runs = [waiter(1, n, 3, 2, in_container=True) for n in range(3)]
    fleet = play(runs, shape="3")
    assert (len(fleet.starts()), fleet.most_at_once()) == (3, 2)


def test_with_two_seats_free_the_second_waiter_does_not_wait_for_the_first():
    runs = [waiter(1, 0, 9, 2), waiter(2, 1, 8, 2), waiter(3, 2, 1, 2), waiter(4, 3, 1, 2)]
    last = play(runs, [Incident(6, "n2", Kind.KILL_BOTH)]).starts()[-1]
    assert (last.node, last.role, last.at) == ("n3", f"{ROLE}#2", pytest.approx(10, abs=0.2))


def test_a_dead_waiter_delays_the_next_waiter_by_one_turn():
    runs = [waiter(1, 0, 30, 2), waiter(2, 1, 8, 2), waiter(3, 2, 1, 2), waiter(4, 3, 1, 2)]
    last = play(runs, [Incident(6, "n2", Kind.KILL_BOTH)]).starts()[-1]
    assert last.node == "n3"
    assert 11 < last.at < 13


@pytest.mark.parametrize("options", [{}, {"in_container": True}, {"wait": False}], ids=str)
def test_a_dead_holder_loses_its_seat_unless_it_is_kept(options):
    lease = {"bounds": Bounds.of_lease(5), "takes_over": True}
    runs = [waiter(1, 0, 0.1, keep=True, **lease), waiter(2, 1, 60, **lease), waiter(3, 2, 60, **lease)]
    crashes = [Incident(5, node, Kind.CRASH) for node in ("n0", "n2")]
    last = play([*runs, waiter(6, 3, 1, **lease, **options)], crashes).starts()[-1]
    assert (last.node, last.role) == ("n3", f"{ROLE}#3")
    assert last.at < 14


@pytest.mark.parametrize("takes_over", [False, True])
def test_without_waiting_as_many_runs_start_as_there_are_seats(takes_over):
    fleet = play([waiter(1, n, 30, wait=False, takes_over=takes_over) for n in (0, 0, 1, 2, 3)])
    assert sorted(fleet.environment.exit_codes.values()) == [0, 0, 0, 3, 3]
    assert fleet.most_at_once() == 3
    assert sum(f"all 3 seats of {ROLE} are taken: n" in line for line in fleet.environment.lines) == 2


@pytest.mark.parametrize("wait", [False, True])
def test_a_run_first_takes_the_idle_seat_of_its_node(wait):
    runs = [
        waiter(1, 0, 3),
        waiter(2, 1, 0.1, keep=True),
        waiter(9, 1, 5, wait=wait),
        waiter(10, 1, 1, wait=wait),
    ]
    assert [event.role for event in play(runs).starts()] == [ROLE, f"{ROLE}#2", f"{ROLE}#2", ROLE]


def test_a_run_says_once_that_others_use_more_seats_or_that_reboots_may_cost_the_quorum():
    said = play([*(waiter(1 + n, n, 30) for n in range(3)), waiter(5, 3, 1, 2)]).environment.said
    assert ["2 of 5 voters may fail" in line for line in said["run 1 on n0"]] == [True]
    assert (
        sum(f"n2 holds {ROLE}#3, so another process allows more" in line for line in said["run 4 on n3"]) == 1
    )
    assert not any("may fail" in line for line in said["run 4 on n3"])


def test_a_wait_that_times_out_lists_the_holders():
    fleet = play([waiter(1, 0, 30, 2), waiter(2, 1, 30, 2), waiter(3, 2, 1, 2, wait_for_s=4)])
    assert fleet.environment.exit_codes["run 3 on n2"] == 3
    assert f"polity: all 2 seats of {ROLE} are taken: n0, n1" in fleet.environment.said["run 3 on n2"]
