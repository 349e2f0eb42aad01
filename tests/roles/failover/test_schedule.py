"""When a node asks a quorum about its roles."""

import pytest

from polity_cli.roles.failover.schedule import QuerySchedule
from tests.proofs.simulator.source import replace_source


@pytest.fixture(autouse=True)
def no_jitter(monkeypatch):
    replace_source(monkeypatch, uniform=lambda low, high: (low + high) / 2)


def next_query_s(schedule):
    return next(second for second in range(1000) if "r0" in schedule.due(second))


@pytest.mark.parametrize(
    ("roles", "nodes", "is_once", "pause_s"),
    [(1, 3, False, 20), (50, 3, False, 100), (1, 100, False, 400), (1, 3, True, 200)],
)
def test_the_pause_grows_with_roles_and_nodes_and_is_longer_for_hooks(roles, nodes, is_once, pause_s):
    schedule = QuerySchedule([f"r{number}" for number in range(roles)], 0)
    schedule.nodes, schedule.is_once = nodes, is_once
    schedule.query_answered("r0", 0)
    assert next_query_s(schedule) == pause_s


def test_the_pause_after_a_query_without_an_answer_doubles_up_to_the_usual_one():
    schedule, pauses = QuerySchedule(["r0"], 10), []
    for _ in range(4):
        schedule.query_sent("r0", 0)
        pauses.append(next_query_s(schedule))
    assert pauses == [2, 4, 8, 10]
    schedule.query_answered("r0", 0)
    assert not schedule.has_given_up("r0")
