"""Bootstrap, elections and a voter change with many voters.

The number of voters determines the size of records and the number of pages and replies. The cost grows with
its square, so `--voters 100`, the most that polity enrols, takes minutes.
"""

import pytest

from polity_cli.devcluster import DevCluster
from tests.real.cluster.commands import NO, OK, VACANT, Answer, ask

PATIENT = ("--timeout", "60")
PREFIX = "a-name-so-long-that-thirty-fill-three-pages-"


def ok(answer: Answer) -> Answer:
    assert answer.code == OK, answer
    return answer


@pytest.mark.release
@pytest.mark.timeout(400)
@pytest.mark.alone
def test_commands_work_with_many_voters(request: pytest.FixtureRequest) -> None:
    size = request.config.getoption("--voters")
    nodes = DevCluster(size, voters="agent", log_level="warn", name_prefix=PREFIX)
    try:
        nodes.start(timeout_s=240)
        bootstrap_elect_recall_and_change(nodes)
    finally:
        nodes.stop()


def bootstrap_elect_recall_and_change(nodes: DevCluster) -> None:
    size, (n1, n2, n3, n4, n5, n6, *_, last) = nodes.size, nodes.nodes
    assert ok(ask(n1, "found", "--expect", str(size), *PATIENT)).data["population"] == size
    won = ok(ask(n1, "elect", "leader", *PATIENT)).data
    votes = won["votes"]
    assert (won["term"], votes["population"]) == (1, size)
    assert votes["yes"] >= votes["required"] > size // 2
    lost = ask(last, "elect", "leader", *PATIENT)
    assert (lost.code, lost.data["holder"]) == (NO, n1.name), lost
    assert ok(ask(n4, "recall", "leader", "--holder", n1.name, *PATIENT)).data["term"] == 2
    assert ask(n5, "who", "leader", *PATIENT).code == VACANT
    ok(ask(n2, "elect", "other", *PATIENT))

    changed = ok(ask(n2, "voters", "remove", last.name, "--timeout", "120", timeout_s=150)).data
    assert (changed["strikes"], changed["after"]["population"]) == ([last.name], size - 1)
    answer = ok(ask(n3, "voters", *PATIENT)).data
    assert (answer["population"], answer["quorum"], answer["epoch"]) == (size - 1, size // 2, 3)
    who = ok(ask(n6, "who", "other", *PATIENT)).data
    assert (who["holder"], who["term"]) == (n2.name, 1)
