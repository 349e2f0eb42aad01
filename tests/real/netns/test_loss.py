"""Random packet loss: elections take longer, but none hangs and all answers are true."""

import pytest

from tests.real.cluster.commands import NO, OK, UNKNOWN, VACANT, describe
from tests.real.netns.recorded_cluster import RecordedClusters

ROUNDS = 4
DECIDED = (OK, NO, VACANT)


@pytest.mark.parametrize("percent", [pytest.param(5, marks=pytest.mark.release), 20])
@pytest.mark.slow
def test_elections_work_with_packet_loss(field: RecordedClusters, percent: int) -> None:
    it = field(5)
    names = [node.name for node in it.cluster.nodes]
    role = it.role()
    it.cluster.loss(percent)
    unknown = 0
    for number in range(ROUNDS):
        answers = it.ask_each(names, "elect", role)
        recaller, asker = names[number % 5], names[(number + 2) % 5]
        answers += it.ask_all([(recaller, ("recall", role)), (asker, ("who", role))])
        assert all(answer.code in (*DECIDED, UNKNOWN) for answer in answers), describe(answers)
        unknown += sum(answer.code == UNKNOWN for answer in answers)
    assert unknown < ROUNDS * 7 / 4, "most of them must come to know"
    it.cluster.remove_faults()
    _, term = it.agree(role)
    assert term >= 1, "no node was ever elected"


@pytest.mark.parametrize("way", ["to", pytest.param("from", marks=pytest.mark.release)])
@pytest.mark.slow
def test_elections_work_if_one_node_loses_half_of_its_packets(field: RecordedClusters, way: str) -> None:
    it = field(5)
    others = ["n2", "n3", "n4", "n5"]
    role = it.role()
    it.cluster.one_way_loss(50, *((others, ["n1"]) if way == "to" else (["n1"], others)))
    answers = it.ask_each(["n1", "n3"], "elect", role)
    answers.append(it.ask("n1", "recall", role))
    answers.append(it.ask("n1", "elect", role))
    assert all(answer.code in (*DECIDED, UNKNOWN) for answer in answers), describe(answers)
    it.cluster.remove_faults()
    it.agree(role)
