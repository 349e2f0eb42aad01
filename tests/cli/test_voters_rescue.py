"""`polity voters rescue` on real agents, after most voters were lost for good."""

from __future__ import annotations

import pytest

from polity_cli.consensus.rescue import TERM_JUMP
from polity_cli.devcluster import DevNode, wait_for
from tests.cluster.commands import (
    NO,
    NO_QUORUM,
    UNFIT,
    UNKNOWN,
    ask,
    founded,
    ledger_files,
    ok,
    start,
    wait_until_all_know,
)
from tests.support.clusters import ClusterFactory
from tests.support.shapes import mismatches

SURE = "--i-know-that-decisions-may-be-lost"


def lose_ledger(node: DevNode) -> None:
    for file in ledger_files(node):
        file.unlink()


def answering(node: DevNode) -> set[str]:
    rows = ask(node, "voters").data.get("voters", [])
    return {row["node"] for row in rows if row.get("answers")}


def wait_until_refused(node: DevNode, *command: str, other: str) -> None:
    """Waits until an error of the command names the other polity. Until then it must decide nothing."""

    def refused() -> bool:
        answer = ask(node, *command, "--timeout", "5")
        assert answer.code in (UNFIT, NO_QUORUM, UNKNOWN), answer
        return answer.code == UNFIT and other in answer.data["error"]

    wait_for(refused, 40, f"{' '.join(command)} on {node.name} to meet polity {other}")


def findings(node: DevNode) -> dict[str, str]:
    """The level of each check of `polity doctor` on a node."""
    return {row["check"]: row["level"] for row in ask(node, "doctor").data["findings"]}


def test_the_last_of_three_voters_is_rescued_and_decides_alone(cluster: ClusterFactory) -> None:
    nodes = founded(cluster(3, voters="agent"))
    n1, n2, n3 = nodes.nodes
    ok(ask(n2, "elect", "leader"))
    wait_until_all_know(nodes, "leader", 1)
    n2.kill()
    n3.kill()
    assert ok(ask(n1, "voters", "rescue", SURE)).data["outcome"] == "rescued"
    lost = ask(n1, "elect", "leader")
    assert (lost.code, lost.data["holder"], lost.data["term"]) == (NO, "n2", 1 + TERM_JUMP), lost
    ok(ask(n1, "recall", "leader", "--holder", "n2"))
    assert ok(ask(n1, "elect", "leader")).data["votes"]["population"] == 1


@pytest.mark.slow
def test_after_a_rescue_other_survivors_can_join(cluster: ClusterFactory) -> None:
    nodes = founded(cluster(5, voters="agent"))
    n1, n2, n3, n4, n5 = nodes.nodes
    ok(ask(n3, "elect", "lost holder"))
    ok(ask(n2, "elect", "kept"))
    ok(ask(n4, "elect", "recalled"))
    ok(ask(n1, "recall", "recalled"))
    for role, term in (("lost holder", 1), ("kept", 1), ("recalled", 2)):
        wait_until_all_know(nodes, role, term)
    for node in (n3, n4, n5):
        node.kill()
    lose_ledger(n3)
    lose_ledger(n4)
    stuck = ask(n1, "recall", "lost holder", "--timeout", "4")
    assert stuck.code in (NO_QUORUM, UNKNOWN), stuck

    shown = ok(ask(n2, "voters", "rescue", "--show")).data
    assert shown["population"] == 5
    known = {row["role"]: (row["holder"], row["term"]) for row in shown["roles"]}
    assert known == {"lost holder": ("n3", 1), "kept": ("n2", 1), "recalled": (None, 2)}
    assert ask(n1, "voters", "rescue").code == 2
    assert "rescue" not in findings(n1)

    rescued = ok(ask(n1, "voters", "rescue", SURE)).data
    assert mismatches(rescued) == []
    assert rescued["polity"] != shown["polity"] == rescued["old_polity"]
    assert findings(n1)["rescue"] == "warn"

    # The other survivor still belongs to the old polity, and its commands report that. Commands on n1 may end
    # before they notice it, since they need no other voter, but `doctor` waits.
    wait_until_refused(n2, "who", "kept", other=rescued["polity"])
    wait_for(lambda: findings(n1).get("polities") == "FAIL", 40, "`doctor` on n1 to notice n2")
    n2.kill()
    lose_ledger(n2)
    start(n2)
    nodes.wait_converged()
    # A voter to be added must answer within a second, but Serf has only just rejoined it.
    wait_for(lambda: "n2" in answering(n1), 30, "n2 to answer n1")
    added = ok(ask(n1, "voters", "add", "n2")).data
    assert set(added["carried"]) >= {"lost holder", "kept", "recalled"}
    assert (added["after"]["population"], added["after"]["quorum"]) == (2, 2)
    lost = ask(n1, "elect", "lost holder")
    assert (lost.code, lost.data["holder"], lost.data["term"]) == (NO, "n3", 1 + TERM_JUMP), lost
    held = ok(ask(n2, "elect", "kept")).data
    assert (held["outcome"], held["term"]) == ("held", 1 + TERM_JUMP)
    recalled = ok(ask(n2, "recall", "lost holder", "--holder", "n3")).data
    assert recalled["term"] == 2 + TERM_JUMP
    assert ok(ask(n2, "elect", "lost holder")).data["term"] == 3 + TERM_JUMP
    assert ok(ask(n1, "elect", "recalled")).data["term"] == 3 + TERM_JUMP

    # A voter that returns with its old ledger decides nothing, and commands report its polity.
    start(n5)
    nodes.wait_converged()
    for command in ("who", "elect", "recall"):
        wait_until_refused(n5, command, "kept", other=rescued["polity"])
    wait_for(lambda: findings(n1).get("polities") == "FAIL", 40, "`doctor` on n1 to notice n5")
    n5.kill()
    lose_ledger(n5)
    start(n5)
    nodes.wait_converged()
    ok(ask(n5, "voters", "sync"))
    three = ok(ask(n5, "voters")).data
    assert (three["population"], three["quorum"], three["polity"]) == (3, 2, rescued["polity"])
    assert ask(n5, "who", "kept").data["term"] == 1 + TERM_JUMP
