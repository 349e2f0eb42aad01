"""Partitions before, during and after an election: only a majority decides."""

import pytest

from tests.real.cluster.commands import NO, NO_QUORUM, OK, UNKNOWN, Answer, describe
from tests.real.netns.recorded_cluster import RecordedCluster, RecordedClusters

SPLITS = {"3|2": (5, 2), "4|3": (7, 3)}
SHORT = ("--timeout", "2")


def sides(field: RecordedCluster, few: int) -> tuple[list[str], list[str]]:
    names = [node.name for node in field.cluster.nodes]
    return names[:few], names[few:]


def decides_nothing(answer: Answer, beyond: list[str]) -> None:
    """Checks that the answer is "unknown" or "no quorum" and names the silent nodes, in JSON and in text."""
    assert answer.code in (NO_QUORUM, UNKNOWN), answer
    assert set(answer.data["silent"]) >= set(beyond), answer
    assert all(name in answer.stderr for name in beyond), answer
    assert answer.data["term"] is None, answer


@pytest.mark.parametrize("split", ["3|2", pytest.param("4|3", marks=pytest.mark.release)])
@pytest.mark.slow
def test_only_the_majority_side_of_a_partition_can_elect(field: RecordedClusters, split: str) -> None:
    size, few_count = SPLITS[split]
    it = field(size)
    few, many = sides(it, few_count)
    role, held = it.role(), it.role("held")
    assert it.ask(few[0], "elect", held).code == OK

    it.cluster.cut(few, many)
    elected, recalled, asked, won = it.ask_all(
        [
            (few[0], ("elect", role, *SHORT)),
            (few[1], ("recall", held, *SHORT)),
            (few[1], ("who", held, *SHORT)),
            (many[0], ("elect", role)),
        ]
    )
    for answer in (elected, recalled, asked):
        decides_nothing(answer, many)
    # The recall sent only a prepare, and the query changes nothing.
    assert (recalled.code, asked.code) == (NO_QUORUM, NO_QUORUM), describe([recalled, asked])
    assert (won.code, won.data["holder"], won.data["term"]) == (OK, many[0], 1), won

    it.cluster.heal()
    assert it.agree(role) == (many[0], 1)
    assert it.agree(held) == (few[0], 1)


@pytest.mark.parametrize("split", ["3|2", pytest.param("4|3", marks=pytest.mark.release)])
@pytest.mark.slow
def test_a_partition_between_the_two_phases_of_an_election_leaves_one_holder(
    field: RecordedClusters, split: str
) -> None:
    size, few_count = SPLITS[split]
    it = field(size)
    few, many = sides(it, few_count)
    role = it.role()
    # Without these two there is no fast quorum, so the candidate needs its second phase.
    it.hit("pause_voter", *many[-2:])
    with it.begin(few[0], "elect", role, *("--timeout", "6"), halt="before:accept") as candidate:
        candidate.wait_halted()
        it.cluster.cut(few, many)
        for name in many:
            it.cluster[name].resume()
        candidate.go_on()
        decided = it.ask(many[-1], "elect", role)
        stuck = candidate.end()
    decides_nothing(stuck, many)
    assert stuck.code == UNKNOWN, "it did send an acceptance"
    # Late votes of the paused nodes may still count. Then the next election completes this one.
    assert decided.code in (OK, NO), decided
    holder = many[-1] if decided.code == OK else few[0]
    assert (decided.data["holder"], decided.data["term"]) == (holder, 1), decided

    it.cluster.heal()
    assert it.agree(role) == (holder, 1)
    again = it.ask(few[0], "elect", role)
    assert again.code == (OK if holder == few[0] else NO), again


@pytest.mark.release
@pytest.mark.parametrize("split", ["3|2", pytest.param("4|3", marks=pytest.mark.release)])
def test_the_majority_can_replace_a_holder_on_the_minority_side(field: RecordedClusters, split: str) -> None:
    size, few_count = SPLITS[split]
    it = field(size)
    few, many = sides(it, few_count)
    role = it.role()
    assert it.ask(few[0], "elect", role).data["term"] == 1
    assert it.agree(role) == (few[0], 1)

    it.cluster.cut(few, many)
    recalled = it.ask(many[0], "recall", role, "--holder", few[0], "--term", "1")
    assert (recalled.code, recalled.data["term"]) == (OK, 2), recalled
    won, held, asked = it.ask_all(
        [
            (many[1], ("elect", role)),
            (few[0], ("elect", role, *SHORT)),
            (few[0], ("who", role, *SHORT)),
        ]
    )
    assert (won.code, won.data["holder"], won.data["term"]) == (OK, many[1], 3), won
    # The old holder must not claim the role, although its ledger still names it.
    for answer in (held, asked):
        decides_nothing(answer, many)

    it.cluster.heal()
    assert it.agree(role) == (many[1], 3)
    assert it.ask(few[0], "elect", role).code == NO


@pytest.mark.release
def test_an_even_split_decides_nothing_and_agrees_after_the_partition_heals(field: RecordedClusters) -> None:
    it = field(6)
    left, right = sides(it, 3)
    role, held = it.role(), it.role("held")
    assert it.ask("n1", "elect", held).code == OK
    it.cluster.cut(left, right)
    answers = it.ask_all(
        [
            (node, (*order, *SHORT))
            for node, other in (("n1", "n2"), ("n4", "n5"))
            for node, order in ((node, ("elect", role)), (other, ("recall", held)), (other, ("who", held)))
        ]
    )
    for answer in answers:
        decides_nothing(answer, right if answer.node in left else left)

    it.cluster.heal()
    assert it.ask("n6", "elect", role).code in (OK, NO)
    assert it.agree(role)[1] == 1
    assert it.agree(held) == ("n1", 1)


@pytest.mark.release
def test_nodes_that_only_share_a_neighbour_still_elect(field: RecordedClusters) -> None:
    it = field(5)
    left, right = ["n1", "n2"], ["n4", "n5"]
    it.cluster.cut(left, right)
    for number in range(2):
        role = it.role(str(number))
        answers = it.ask_each(["n1", "n3", "n5"], "elect", role)
        assert sorted(answer.code for answer in answers) == [OK, NO, NO], describe(answers)
        holder = next(answer.node for answer in answers if answer.code == OK)
        recalled = it.ask("n4", "recall", role, "--holder", holder)
        assert (recalled.code, recalled.data["term"]) == (OK, 2), recalled
        assert it.ask("n2", "who", role).data["term"] == 2
    it.cluster.heal()
    assert it.agree(it.role("0")) == (None, 2)


@pytest.mark.release
@pytest.mark.parametrize("way", ["receives nothing", "sends nothing"])
def test_a_node_with_one_way_messages_decides_nothing(field: RecordedClusters, way: str) -> None:
    it = field(5)
    others = ["n2", "n3", "n4", "n5"]
    role = it.role()
    if way == "receives nothing":
        it.cluster.one_way_cut(others, ["n1"])
    else:
        it.cluster.one_way_cut(["n1"], others)
    stuck = it.ask("n1", "elect", role, *SHORT)
    decides_nothing(stuck, others)
    # Voters may have recorded its vote, which the next election then completes or discards.
    answers = it.ask_each(others, "elect", role)
    assert all(answer.code in (OK, NO) for answer in answers), describe(answers)
    assert sum(answer.code == OK for answer in answers) <= 1, describe(answers)
    assert {answer.data["term"] for answer in answers} == {1}, describe(answers)
    decides_nothing(it.ask("n1", "who", role, *SHORT), others)
    it.cluster.heal()
    assert it.agree(role) == (answers[0].data["holder"], 1)
