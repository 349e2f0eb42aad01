"""A service that keeps losing its lease is a problem, with its likely cause."""

import pytest

from polity_cli.core.consensus import endings
from polity_cli.core.consensus.tenure import PAUSED
from polity_cli.roles.run import reasons
from tests.monitoring.status.facts import NOW, evaluate, held, service, vacated

SILENCE = "no quorum has confirmed it for 5 s"


def losses(nodes, reason="", ago_s=100, each_s=200):
    steps = []
    for number, node in enumerate(reversed(nodes.split())):
        end_s = ago_s + number * each_s
        steps[:0] = [held(node, end_s + each_s), vacated(reason or reasons.lease_over(node), end_s)]
    return [*steps, held("db1", ago_s)]


@pytest.mark.parametrize(
    ("steps", "cause"),
    [
        (losses("db1 db2 db1"), "the network"),
        (losses("db2 db2 db2"), "db2 probably has a bad link"),
        (losses("db1 db1 db1", SILENCE), "slow voters"),
        (losses("db1 db2 db1", endings.LOCK_LOST + SILENCE), "slow voters"),
        (losses("db1 db2 db1", ago_s=1700, each_s=1700), "the network"),
    ],
)
def test_three_lease_losses_are_a_warning(steps, cause):
    (problem,) = evaluate([service(*steps)], NOW).problems
    assert (problem.level, problem.kind) == ("warning", "flapping")
    assert cause in problem.hint


@pytest.mark.parametrize(
    "steps",
    [
        losses("db1 db2"),
        losses("db1 db2 db1", ago_s=1801),
        losses("db1 db2 db1", each_s=1801),
        losses("db1 db2 db1", endings.SHUTDOWN),
        losses("db1 db2 db1", reasons.drained("kernel")),
        [*losses("db1 db2 db1"), held(PAUSED, 5)],
    ],
)
def test_rare_old_and_planned_stops_are_not_reported(steps):
    assert evaluate([service(*steps)], NOW).problems == []


@pytest.mark.parametrize("cause", endings.Cause)
def test_each_cause_has_an_explanation(cause):
    ending = endings.Ending(cause)
    assert ending.is_failure or ending.calls_for_retry or ending.is_withdrawn
