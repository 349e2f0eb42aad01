"""Without a quorum, commands quickly list the unresponsive voters and say if they may still take effect."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from polity_cli.core.consensus.messages import Register
from polity_cli.devcluster import DevCluster, wait_for
from tests.real.cluster.commands import (
    NO_QUORUM,
    OK,
    UNKNOWN,
    Answer,
    ask,
    ask_all,
    bootstrapped,
    describe,
    register_of,
    wait_until_all_know,
)
from tests.support.clusters import ClusterFactory
from tests.support.sessions import session_on
from tests.support.stalled_voters import answering_only_reads

PATIENT = ("--timeout", "60")
ENDLESS = ("--timeout", "3600")
"""A command with this limit ends only because Serf calls most voters failed."""

DEAD = ("n3", "n4", "n5")


def names_the_silent(answer: Answer) -> bool:
    return set(DEAD) <= set(answer.data["silent"]) and all(name in answer.stderr for name in DEAD)


def kill_the_majority(nodes: DevCluster) -> None:
    for name in DEAD:
        nodes[name].kill()


def wait_until_shown_failed(nodes: DevCluster) -> None:
    def shown() -> bool:
        views = [node.members() for node in nodes.running]
        return all(view[name] == "failed" for view in views for name in DEAD)

    wait_for(shown, 30, "Serf to call the killed nodes failed")


@pytest.mark.slow
def test_a_minority_decides_nothing_until_the_others_return(
    cluster: ClusterFactory,
) -> None:
    nodes = bootstrapped(cluster(5, voters="agent"))
    alone, other = nodes["n1"], nodes["n2"]
    assert ask(alone, "elect", "held").code == OK
    wait_until_all_know(nodes, "held", 1)

    with ThreadPoolExecutor() as pool:
        with answering_only_reads(*(nodes[name] for name in DEAD)):
            stands = pool.submit(ask, alone, "elect", "fresh", *ENDLESS)
            wait_for(lambda: register_of(other, "fresh").tenure.holder, 30, "the proposal")
            kill_the_majority(nodes)
        recalls = pool.submit(ask, other, "recall", "held", *ENDLESS)
        asks = pool.submit(ask, other, "who", "held", *ENDLESS)
        rivals = pool.submit(ask, other, "elect", "careful", *ENDLESS)
        # Serf still shows the killed nodes alive, so a candidate that skips the check for a drain proposes.
        with session_on(other) as session:
            assert session.elect("doubtful").may_take_effect
        stood, recalled, asked, rival = stands.result(), recalls.result(), asks.result(), rivals.result()

    for answer, code, outcome in (
        (stood, UNKNOWN, "unknown"),
        (rival, NO_QUORUM, "no_quorum"),
        (recalled, NO_QUORUM, "no_quorum"),
        (asked, NO_QUORUM, "no_quorum"),
    ):
        assert (answer.code, answer.data["outcome"]) == (code, outcome), answer
        assert names_the_silent(answer), answer
    assert stood.data["may_take_effect"] is True
    assert recalled.data["may_take_effect"] is False
    assert "some voters may have recorded it" in stood.stderr, stood
    assert "polity who fresh" in stood.stderr, stood
    assert "try again" in recalled.stderr, recalled

    wait_until_shown_failed(nodes)
    for order in (["elect", "careful"], ["elect", "held"], ["recall", "held"], ["who", "held"], ["roles"]):
        answer = ask(alone, *order, *ENDLESS)
        assert answer.code == NO_QUORUM, answer
        assert all(name in answer.stderr for name in DEAD), answer
    # The candidate saw that there was no quorum and did not stand, so no later operation can complete it.
    assert register_of(alone, "careful") == register_of(other, "careful") == Register()
    assert register_of(alone, "held").tenure.holder == "n1"

    present = ask(other, "voters", *PATIENT)
    assert present.code == OK, present
    status = {row["node"]: (row["status"], row["answers"]) for row in present.data["voters"]}
    assert status == dict.fromkeys(("n1", "n2"), ("alive", True)) | dict.fromkeys(DEAD, ("failed", False))

    with ThreadPoolExecutor() as pool:
        waits = [
            pool.submit(ask, alone, "elect", "awaited", "--wait", *PATIENT),
            pool.submit(ask, other, "recall", "held", "--wait", *PATIENT),
        ]
        assert ask(alone, "who", "held").code == NO_QUORUM
        assert not any(wait.done() for wait in waits), describe(
            wait.result() for wait in waits if wait.done()
        )
        nodes.heal()
        elected, recalled_at_last = (wait.result() for wait in waits)
    assert (elected.code, elected.data["holder"], elected.data["term"]) == (OK, "n1", 1), elected
    assert (recalled_at_last.code, recalled_at_last.data["previous_holder"]) == (OK, "n1"), recalled_at_last

    # The next election completes or discards an election with an unknown result, so its term has one holder.
    # A query does not do that: before the next election, queries may differ.
    for role in ("fresh", "doubtful"):
        answers = ask_all(nodes.nodes, "elect", role, "--timeout", "60")
        assert len({answer.data["holder"] for answer in answers}) == 1, describe(answers)
        assert {answer.data["term"] for answer in answers} == {1}, describe(answers)

    for role in ("fresh", "doubtful", "careful", "held", "awaited"):
        answers = ask_all(nodes.nodes, "who", role)
        reported = {(answer.code, answer.data["holder"], answer.data["term"]) for answer in answers}
        assert len(reported) == 1, describe(answers)
    assert register_of(alone, "careful").tenure.term == 0
