"""The status of a service that may still be running on a node without the role."""

import pytest

from tests.monitoring.status.facts import NOW, evaluate, held, service

NOTE = {"db1": "/srv is still mounted"}


@pytest.mark.parametrize(
    ("facts", "state", "errors"),
    [
        (service(held("db2", 2), left_on="db1"), "starting", []),
        (service(held("db2", 2), left_on="db1", unfit=NOTE), "down", ["blocked"]),
        (service(held("db2", 11), left_on="db1"), "down", ["blocked"]),
        (service(held("(paused)", 11), left_on="db1"), "down", ["blocked"]),
        (service(held("db2"), unfit=NOTE)._replace(strays=["db1"]), "running", ["stray"]),
    ],
)
def test_a_blocked_service_is_an_error_that_names_the_node(facts, state, errors):
    work = evaluate([facts], NOW)
    assert (work.services[0].state, [problem.kind for problem in work.problems]) == (state, errors)
    assert all(it.level == "error" and "db1" in it.text and "--yes" not in it.hint for it in work.problems)


def test_the_hint_covers_a_node_that_has_removed_the_service_without_a_quorum():
    (problem,) = evaluate([service(held("db2", 11), left_on="db1")], NOW).problems
    assert "or the service was removed from it, run `polity service unblock" in problem.hint
