"""Killed and paused processes: Serf, voters, whole nodes, and candidates between their two phases."""

import pytest

from tests.real.cluster.commands import NO, NO_QUORUM, OK, SERF, UNKNOWN, VACANT, Answer, describe
from tests.real.netns.recorded_cluster import RecordedCluster, RecordedClusters

SHORT = ("--timeout", "2")
OTHER_VERBS = ("pause", "kill_voter", "pause_voter")


@pytest.mark.release
@pytest.mark.parametrize("verb", ["kill", *OTHER_VERBS])
def test_two_of_five_voters_may_fail_but_not_three(field: RecordedClusters, verb: str) -> None:
    it = field(5)
    role, other = it.role(), it.role("other")
    it.hit(verb, "n4", "n5")
    won = it.ask("n1", "elect", role)
    assert (won.code, won.data["term"]) == (OK, 1), won
    recalled = it.ask("n2", "recall", role, "--holder", "n1")
    assert (recalled.code, recalled.data["term"]) == (OK, 2), recalled
    again = it.ask("n3", "elect", role)
    assert (again.code, again.data["term"]) == (OK, 3), again

    it.hit(verb, "n3")
    answers = it.ask_all(
        [
            ("n1", ("elect", other, *SHORT)),
            ("n2", ("recall", role, *SHORT)),
            ("n2", ("who", role, *SHORT)),
            ("n5", ("elect", other, *SHORT)),
        ]
    )
    for answer in answers[:3]:
        assert answer.code in (NO_QUORUM, UNKNOWN), answer
        assert set(answer.data["silent"]) >= {"n3", "n4", "n5"}, answer
    # Without its Serf agent a command cannot send anything.
    assert answers[3].code in ((NO_QUORUM, UNKNOWN) if "voter" in verb else (SERF,)), answers[3]

    it.cluster.heal()
    assert it.agree(role) == ("n3", 3)
    it.agree(other)


def halted(it: RecordedCluster, command: str, role: str) -> None:
    """Prepares the role so that `command` on n1 takes two phases."""
    if command == "recall":
        assert it.ask("n1", "elect", role).code == OK
    else:
        # Without a fast quorum of four an election needs its second phase.
        it.hit("pause_voter", "n4", "n5")


def resume(it: RecordedCluster) -> None:
    for node in it.cluster.nodes:
        node.resume()


@pytest.mark.parametrize("halt", [pytest.param("before:accept", marks=pytest.mark.release), "after:accept"])
@pytest.mark.parametrize("command", ["elect", pytest.param("recall", marks=pytest.mark.release)])
@pytest.mark.slow
def test_an_operation_killed_between_its_phases_takes_full_effect_or_none(
    field: RecordedClusters, command: str, halt: str
) -> None:
    it = field(5)
    role = it.role()
    halted(it, command, role)
    with it.begin("n1", command, role, halt=halt) as candidate:
        candidate.wait_halted()
        it.record.fault(f"kill {command}")
        candidate.kill()
        candidate.end()
    resume(it)
    holder, term = it.agree(role)
    if halt == "before:accept" and command == "recall":
        assert (holder, term) == ("n1", 1), "a prepare changes nothing"
    next_one = it.ask("n4", "elect", role)
    assert next_one.code == (NO if holder else OK), next_one
    assert next_one.data["term"] == (term if holder else term + 1), next_one


@pytest.mark.parametrize("halt", ["before:accept", "after:accept"])
@pytest.mark.slow
def test_a_candidate_paused_between_its_phases_does_not_replace_its_successor(
    field: RecordedClusters, halt: str
) -> None:
    it = field(5)
    role = it.role()
    halted(it, "elect", role)
    with it.begin("n1", "elect", role, halt=halt) as candidate:
        candidate.wait_halted()
        it.record.fault("pause candidate")
        resume(it)
        successor = elect_successor(it, role)
        candidate.go_on()
        answer = candidate.end()
    # It may have won before the recall, it may have lost, or the result is unknown.
    assert answer.code in (OK, NO, UNKNOWN), answer
    if answer.code == OK:
        assert answer.data["term"] < successor.data["term"], describe([successor, answer])
    assert it.agree(role) == ("n4", successor.data["term"]), describe([successor, answer])


@pytest.mark.release
@pytest.mark.parametrize("halt", ["before:accept", "after:accept"])
def test_a_recall_paused_between_its_phases_does_not_recall_the_next_holder(
    field: RecordedClusters, halt: str
) -> None:
    it = field(5)
    role = it.role()
    assert it.ask("n2", "elect", role).code == OK
    with it.begin("n1", "recall", role, "--holder", "n2", halt=halt) as recaller:
        recaller.wait_halted()
        it.record.fault("pause recaller")
        successor = elect_successor(it, role)
        recaller.go_on()
        answer = recaller.end()
    assert answer.code in (OK, NO, 4, UNKNOWN), answer
    if answer.code == OK:
        assert answer.data["term"] < successor.data["term"], describe([successor, answer])
    assert it.agree(role) == ("n4", successor.data["term"]), describe([successor, answer])


def elect_successor(it: RecordedCluster, role: str) -> Answer:
    """Recalls the holder, if any, and elects n4."""
    holder, _ = it.agree(role)
    if holder is not None:
        # An earlier operation may take effect first.
        assert it.ask("n3", "recall", role).code in (OK, VACANT)
    successor = it.ask("n4", "elect", role)
    assert successor.code == OK, successor
    return successor
