"""Nodes that return: one after many terms, or all nodes after all were killed."""

import pytest

from tests.real.cluster.commands import NO, NO_QUORUM, OK
from tests.real.netns.recorded_cluster import RecordedCluster, RecordedClusters

pytestmark = pytest.mark.release

MISSED = 30


def test_a_node_isolated_for_thirty_terms_catches_up(field: RecordedClusters) -> None:
    it = field(5)
    role = it.role()
    assert it.ask("n5", "elect", role).data["term"] == 1
    it.cluster.isolate("n5")
    last = play(it, role, 2, MISSED + 1)
    assert it.ask("n5", "who", role, "--timeout", "2").code == NO_QUORUM
    it.cluster.heal()
    lost = it.ask("n5", "elect", role)
    assert (lost.code, lost.data["holder"], lost.data["term"]) == (NO, f"n{1 + last % 4}", last), lost
    recalled = it.ask("n5", "recall", role, "--term", str(last))
    assert (recalled.code, recalled.data["term"]) == (OK, last + 1), recalled
    won = it.ask("n5", "elect", role)
    assert (won.code, won.data["term"]) == (OK, last + 2), won
    assert it.agree(role) == ("n5", last + 2)


def test_a_node_down_for_thirty_terms_wins_with_its_outdated_ledger(
    field: RecordedClusters,
) -> None:
    it = field(5)
    role = it.role()
    assert it.ask("n5", "elect", role).data["term"] == 1
    assert it.ask("n5", "recall", role).data["term"] == 2
    it.hit("kill", "n5")
    last = play(it, role, 3, MISSED + 2)
    # The events of the meantime do not reach it, so its ledger still shows the vacancy of term 2.
    it.cluster["n5"].start()
    stood = it.ask("n5", "elect", role)
    # Its ballot is still higher than all it missed, because rounds begin at the time of day.
    assert (stood.code, stood.data["term"]) == (OK, last + 1), stood
    assert it.agree(role) == ("n5", last + 1)


def play(it: RecordedCluster, role: str, first: int, last: int) -> int:
    """Lets the other nodes elect and recall through these terms; returns the last one."""
    for term in range(first, last + 1):
        answer = it.ask(f"n{1 + term % 4}", "elect" if term % 2 else "recall", role)
        assert (answer.code, answer.data["term"]) == (OK, term), answer
    return last


@pytest.mark.parametrize("voters", ["agent", pytest.param("hook", marks=pytest.mark.alone)])
def test_killing_all_nodes_at_once_loses_nothing(field: RecordedClusters, voters: str) -> None:
    it = field(5 if voters == "agent" else 3, voters)
    held, vacated = it.role("held"), it.role("vacated")
    assert it.ask("n2", "elect", held).data["term"] == 1
    assert it.ask("n3", "elect", vacated).data["term"] == 1
    assert it.ask("n1", "recall", vacated).data["term"] == 2
    # A recall is killed too. It may have taken effect or not, but all nodes must agree.
    with it.begin("n1", "recall", held, halt="after:accept") as recaller:
        recaller.wait_halted()
        it.hit("kill", *(node.name for node in it.cluster.nodes))
        recaller.kill()
    it.cluster.heal()
    assert it.agree(held) in (("n2", 1), (None, 2))
    assert it.agree(vacated) == (None, 2)
    won = it.ask("n3", "elect", vacated)
    assert (won.code, won.data["term"]) == (OK, 3), won
