"""The voter set changes from three nodes to seven and to three others, during elections and recalls."""

import threading
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from random import Random
from time import monotonic

import pytest

from polity_cli.devcluster import wait_for
from tests.real.cluster.commands import NO_QUORUM, OK, UNFIT, UNKNOWN, Answer, describe
from tests.real.netns.recorded_cluster import RecordedCluster, RecordedClusters

JOBS = 3
COMMANDS = ("elect", "elect", "elect", "recall", "recall", "who", "voters")
PACE_S = 0.4
LIMIT_S = 90.0
"""Time limit for repeating a change, longer than any step takes on a busy machine."""


@pytest.mark.release
def test_elections_continue_while_all_voters_are_replaced(young_field: RecordedClusters) -> None:
    it = young_field(7, first=3)
    cluster = it.cluster
    assert cluster["n1"].polity("found", "--expect", "3", "--min-votes", "2", "--wait").returncode == OK
    with cron(it) as progress:
        progress(6)
        join(it, "n4", "n5")
        all_at_once(it, ("n1", "add", "n4", "n5"), ("n4", "sync"))
        assert voters(it, "n2") == {"n1", "n2", "n3", "n4", "n5"}
        progress(4)

        join(it, "n6", "n7")
        cluster.isolate("n1", "n2")
        few, _ = both(
            lambda: it.ask(
                "n1", "voters", "rule", "--min-votes", "4", "--even-if-it-blocks", "--timeout", "4"
            ),
            lambda: change(it, "n6", "add", "n6", "n7"),
        )
        assert few.code == NO_QUORUM, few
        progress(4)
        cluster.remove_faults()
        cluster.wait_converged(timeout_s=60)
        assert voters(it, "n1") == {"n1", "n2", "n3", "n4", "n5", "n6", "n7"}
        progress(4)

        cluster["n3"].leave(timeout_s=30)
        wait_for(lambda: status(it, "n3") == {"left"}, 30, "all nodes to see that n3 left")
        all_at_once(it, ("n7", "sync"), ("n4", "sync"))
        assert voters(it, "n2") == {"n1", "n2", "n4", "n5", "n6", "n7"}
        all_at_once(it, ("n2", "remove", "n1"), ("n6", "remove", "n2"))
        assert voters(it, "n1") == {"n4", "n5", "n6", "n7"}

        with it.begin("n5", "voters", "remove", "n4", halt="after:joint-listballots") as coordinator:
            coordinator.wait_halted()
            coordinator.kill()
            it.record.fault("kill_coordinator")
        # The change is half done. Elections now need a quorum of the four voters and one of the three.
        assert voters(it, "n7", changing=True) == {"n4", "n5", "n6", "n7"}
        progress(4)
        change(it, "n6", "remove", "n4")
    assert voters(it, "n1") == {"n5", "n6", "n7"}

    same = {(one.data["epoch"], *sorted(listed_voters(one))) for one in agreed(it)}
    assert len(same) == 1
    for role in roles(it):
        holder, term = it.agree(role, nodes=cluster.running)
        if holder is not None:
            assert it.ask("n4", "recall", role, "--term", str(term)).code == OK
        elected = it.ask("n1", "elect", role)
        assert (elected.code, elected.data["votes"]["population"]) == (OK, 3), elected
        assert it.agree(role, nodes=cluster.running) == ("n1", elected.data["term"])
    assert it.record.outcomes["won"] >= 4, "there was something to judge"
    assert it.record.outcomes["electorate changed"] >= 5


def roles(it: RecordedCluster) -> list[str]:
    return [it.role("a"), it.role("b")]


@contextmanager
def cron(it: RecordedCluster) -> Iterator[Callable[[int], None]]:
    """Repeats random commands until the block ends, and gives a function that waits for more answers."""
    over = threading.Event()
    with ThreadPoolExecutor(JOBS) as pool:
        jobs = [pool.submit(_job, it, Random(f"electorate {at}"), over) for at in range(JOBS)]

        def decided() -> int:
            return sum(operation.reports for operation in it.record.operations)

        def progress(more: int) -> None:
            wanted = decided() + more
            wait_for(lambda: decided() >= wanted or _died(jobs), LIMIT_S, f"{more} more outcomes")

        try:
            yield progress
        finally:
            over.set()
        for job in jobs:
            job.result()


def _died(jobs: list[Future[None]]) -> bool:
    for job in jobs:
        if job.done():
            job.result()
    return False


def _job(it: RecordedCluster, rng: Random, over: threading.Event) -> None:
    while not over.is_set():
        node, command = rng.choice(it.cluster.running), rng.choice(COMMANDS)
        role = [] if command == "voters" else [rng.choice(roles(it))]
        it.record.ask(node, command, *role, "--timeout", str(rng.choice((2, 4, 8))))
        # The interval between cron jobs; it waits for nothing.
        over.wait(PACE_S * rng.random())


def join(it: RecordedCluster, *names: str) -> None:
    """Starts these nodes and waits until their voters answer."""
    for name in names:
        it.cluster[name].start()
    it.cluster.wait_converged(timeout_s=60)
    foreign_nodes: set[str] = set()

    def answer() -> bool:
        answer = it.ask("n1", "voters")
        foreign_nodes.update(row["node"] for row in answer.data.get("voters", ()) if row["answers"])
        return foreign_nodes >= set(names)

    wait_for(answer, LIMIT_S, f"the voters of {', '.join(names)} to answer")


def change(it: RecordedCluster, node: str, *words: str) -> Answer:
    """Repeats a change of the voter list until it succeeds. Other nodes may change it too."""
    deadline = monotonic() + LIMIT_S
    while True:
        answer = it.ask(node, "voters", *words)
        if answer.code == OK:
            return answer
        # On a busy machine a voter may answer too late, which looks as if it were down.
        assert answer.code in (NO_QUORUM, UNKNOWN, UNFIT), answer
        assert monotonic() < deadline, answer


def both(*work: Callable[[], Answer]) -> list[Answer]:
    with ThreadPoolExecutor(len(work)) as pool:
        return list(pool.map(lambda one: one(), work))


def all_at_once(it: RecordedCluster, *orders: tuple[str, ...]) -> None:
    """Runs changes at once. Each order is the node that coordinates, and its arguments."""
    both(*(partial(change, it, *order) for order in orders))


def listed_voters(answer: Answer) -> set[str]:
    return {row["node"] for row in answer.data["voters"] if row["enrolled"]}


def voters(it: RecordedCluster, node: str, *, changing: bool = False) -> set[str]:
    """The enrolled nodes, once this node sees a change under way, or none if `changing` is false."""
    answer: list[Answer] = []

    def settled() -> bool:
        answer.append(it.ask(node, "voters"))
        return answer[-1].data.get("is_changing") is changing

    wait_for(settled, LIMIT_S, "the electorate to be shown", seen=lambda: describe(answer[-1:]))
    return listed_voters(answer[-1])


def agreed(it: RecordedCluster) -> list[Answer]:
    """The answers of all running nodes about the voter list, once all succeed."""
    answers: list[Answer] = []

    def all_agree() -> bool:
        answers[:] = it.ask_each([node.name for node in it.cluster.running], "voters")
        return all(answer.code == OK for answer in answers)

    wait_for(all_agree, LIMIT_S, "all nodes to show the electorate", seen=lambda: describe(answers))
    return answers


def status(it: RecordedCluster, name: str) -> set[str]:
    """The states of a node in the member lists of the running nodes."""
    return {node.members().get(name, "unknown") for node in it.cluster.running}
