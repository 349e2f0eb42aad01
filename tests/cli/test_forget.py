"""`polity forget` removes a vacant role from the lists."""

import pytest

from tests.real.cluster.commands import (
    NO,
    VACANT,
    ask,
    ok,
)
from tests.support.clusters import ClusterFactory


@pytest.mark.slow
def test_a_forgotten_role_is_left_out_of_lists_and_voter_changes_but_keeps_its_term(
    cluster: ClusterFactory,
) -> None:
    nodes = cluster(3, voters="agent")
    n1, n2, _ = nodes.nodes
    ok(ask(n1, "found", "--min-votes", "2"))
    assert ask(n1, "forget", "bakcup").code == VACANT
    ok(ask(n1, "elect", "bakcup"))
    held = ask(n2, "forget", "bakcup")
    assert (held.code, held.data["holder"], held.data["term"]) == (NO, "n1", 1)
    assert "polity recall --holder n1 --term 1 bakcup" in held.data["hint"]
    ok(ask(n2, "recall", "bakcup"))
    assert ok(ask(n2, "forget", "bakcup")).data["outcome"] == "forgotten"
    assert ok(ask(n1, "roles")).data["roles"] == []
    assert ask(n1, "who", "bakcup").code == VACANT

    assert ok(ask(n2, "voters", "rule", "--min-votes", "3")).data["carried"] == []
    assert ok(ask(n1, "roles")).data["roles"] == []
    again = ok(ask(n1, "elect", "bakcup")).data
    assert (again["term"], again["round_trips"]) == (5, 2)
    assert [row["role"] for row in ok(ask(n1, "roles")).data["roles"]] == ["bakcup"]
    assert [row["term"] for row in ok(ask(n2, "log", "bakcup")).data["tenures"]].count(1) == 1
    assert ok(ask(n1, "elect", "backup")).data["term"] == 1
