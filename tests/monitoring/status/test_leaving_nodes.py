"""The status shows nodes that are leaving, and ignores those that have been terminated."""

import pytest

from polity_cli.monitoring.status.evaluation import evaluate
from polity_cli.monitoring.view.view import View
from tests.monitoring.status.facts import NOW

ALIVE = {"n1": "alive", "n2": "alive"}


@pytest.mark.parametrize(
    ("since", "warns"),
    [(NOW - 170, False), (NOW + 5, False), (NOW - 190, True), (NOW + 9000, True), (0, True)],
    ids=["recent", "clock slightly ahead", "old", "wrong clock", "unknown"],
)
def test_a_node_that_keeps_running_after_a_leave_causes_a_warning(since, warns):
    work = evaluate([], View(members=ALIVE, leaving={"n1": since}), NOW)
    assert "n1 is leaving" in work.headline
    assert [(problem.kind, problem.node) for problem in work.problems] == [("long_leave", "n1")] * warns
    assert all("run `polity leave --cancel` on n1" in problem.hint for problem in work.problems)


def test_only_a_node_that_has_finished_leaving_is_told_to_delete_its_tags():
    view = View(members=ALIVE, leaving={"n1": 0}, namespace="blue")
    assert "serf tags" not in evaluate([], view, NOW).problems[0].hint
    (problem,) = evaluate([], view._replace(retired={"n1"}), NOW).problems
    assert "`serf tags -delete blue-auto " in problem.hint


def test_the_warning_comes_at_once_if_all_nodes_are_leaving():
    work = evaluate([], View(members=ALIVE | {"n3": "left"}, leaving=dict.fromkeys(ALIVE, NOW)), NOW)
    assert [problem.node for problem in work.problems] == ["n1", "n2"]


def test_a_node_that_is_killed_after_its_leave_is_not_down():
    view = View(members={"n1": "failed", "n2": "failed"}, retired={"n1"})
    assert evaluate([], view, NOW).down_nodes == ["n2"]
