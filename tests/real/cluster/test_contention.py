"""Concurrent elections and recalls: one candidate wins, and the others learn its name."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from polity_cli.devcluster import DevCluster
from tests.real.cluster.commands import (
    KINDS,
    NO,
    OK,
    UNKNOWN,
    VACANT,
    Answer,
    ask,
    ask_all,
    bootstrapped,
    describe,
)
from tests.support.clusters import ClusterFactory

ROUNDS = {"agent": 5, "hook": 5}
MOST_ROUNDS = 30
# Five candidates and five hooks are slow on two busy cores. The result counts here, not the time.
PATIENT = ("--timeout", "60")


@pytest.mark.parametrize("voters", KINDS)
def test_one_of_five_concurrent_candidates_wins(cluster: ClusterFactory, voters: str) -> None:
    nodes = bootstrapped(cluster(5, voters=voters))
    winners = set()
    for number in range(MOST_ROUNDS):
        answers = ask_all(nodes.nodes, "elect", "leader", "--verbose", *PATIENT)
        winner = winner_of(answers, term=2 * number + 1)
        winners.add(winner)
        asker = nodes.nodes[number % 5]
        guards = ("--holder", winner, "--term", str(2 * number + 1))
        recalled = ask(asker, "recall", "leader", *guards, *PATIENT)
        assert (recalled.code, recalled.data["term"]) == (OK, 2 * number + 2), describe([*answers, recalled])
        # The winner is the node that gossips first, which may be the same for several rounds.
        if number + 1 >= ROUNDS[voters] and len(winners) > 1:
            break
    assert len(winners) > 1


def winner_of(answers: list[Answer], *, term: int) -> str:
    """The node that won. All others must have lost to it in this term, and no result may be unknown."""
    won = [answer for answer in answers if answer.code == OK]
    lost = [answer for answer in answers if answer.code == NO]
    assert (len(won), len(lost)) == (1, len(answers) - 1), describe(answers)
    assert won[0].data["outcome"] == "won", describe(answers)
    reported = {(answer.data["holder"], answer.data["term"]) for answer in answers}
    assert reported == {(won[0].node, term)}, describe(answers)
    return won[0].node


@pytest.mark.slow
def test_concurrent_elections_and_recalls_give_each_term_one_holder(cluster: ClusterFactory) -> None:
    nodes = bootstrapped(cluster(5, voters="agent"))
    terms: dict[int, set[str]] = {}
    for _ in range(5):
        answers = ask_all(nodes.nodes[:3], "elect", "leader")
        mixed = two_recalls_and_three_elections(nodes)
        for answer in [*answers, *mixed]:
            assert answer.code in (OK, NO, VACANT, UNKNOWN), describe([*answers, *mixed])
            if answer.args[0] == "elect" and answer.code == OK:
                terms.setdefault(answer.data["term"], set()).add(answer.node)
        reported = ask_all(nodes.nodes, "who", "leader")
        assert len({(answer.data["holder"], answer.data["term"]) for answer in reported}) == 1, describe(
            reported
        )
    assert all(len(holders) == 1 for holders in terms.values()), terms
    assert terms


def two_recalls_and_three_elections(nodes: DevCluster) -> list[Answer]:
    """Two recalls and three elections at the same time."""
    orders = ["recall", "elect", "elect", "recall", "elect"]
    with ThreadPoolExecutor(5) as pool:
        return list(
            pool.map(
                lambda pair: ask(pair[0], pair[1], "leader", "-v"), zip(nodes.nodes, orders, strict=True)
            )
        )
