"""Ledgers of real voters: they survive kill -9, and lost, damaged or copied ones are noticed."""

import shutil
from pathlib import Path

import pytest

from polity_cli.devcluster import DevCluster, DevNode
from polity_cli.devcluster.wait import wait_for
from tests.real.cluster.commands import (
    KINDS,
    NO,
    OK,
    UNFIT,
    VACANT,
    ask,
    ask_all,
    bootstrapped,
    describe,
    ledger_files,
    ledger_of,
    register_of,
    start,
    wait_until_all_know,
)
from tests.support.clusters import ClusterFactory


def kill_all(nodes: DevCluster) -> None:
    for node in nodes.nodes:
        node.kill()


def ids(nodes: DevCluster, asker: str = "n1") -> dict[str, tuple[str, bool, bool]]:
    """Voter id, enrolled and answers for each node, as `polity voters` shows them."""
    answer = ask(nodes[asker], "voters")
    assert answer.code == OK, answer
    rows = [row for row in answer.data["voters"] if row["enrolled"] or row["answers"]]
    return {
        f"{row['node']}{'' if row['enrolled'] else ' (new)'}": (
            row["voter"],
            row["enrolled"],
            row["answers"],
        )
        for row in rows
    }


def damage(file: Path) -> None:
    """Overwrites the file except for its first 100 bytes, and deletes SQLite's log."""
    for beside in (Path(f"{file}-wal"), Path(f"{file}-shm")):
        beside.unlink(missing_ok=True)
    data = bytearray(file.read_bytes())
    assert len(data) >= 4096
    data[100:] = b"\xa5" * (len(data) - 100)
    file.write_bytes(data)


@pytest.mark.slow
def test_holder_and_term_survive_killing_all_nodes(cluster: ClusterFactory) -> None:
    nodes = bootstrapped(cluster(3, voters="agent"))
    assert ask(nodes["n2"], "elect", "leader").data["term"] == 1
    assert ask(nodes["n1"], "recall", "leader").data["term"] == 2
    assert ask(nodes["n3"], "elect", "leader").data["term"] == 3
    assert ask(nodes["n3"], "elect", "vacated").data["term"] == 1
    assert ask(nodes["n3"], "recall", "vacated").data["term"] == 2
    voters_before = {node: row[0] for node, row in ids(nodes).items()}

    for _ in range(2):
        kill_all(nodes)
        nodes.heal()
        answers = ask_all(nodes.nodes, "who", "leader")
        reported = {(answer.code, answer.data["holder"], answer.data["term"]) for answer in answers}
        assert reported == {(OK, "n3", 3)}, describe(answers)
        vacated = ask(nodes["n2"], "who", "vacated")
        assert (vacated.code, vacated.data["term"]) == (VACANT, 2), vacated
        assert {node: row[0] for node, row in ids(nodes).items()} == voters_before

    assert ask(nodes["n3"], "elect", "leader").data["outcome"] == "held"
    assert ask(nodes["n1"], "recall", "leader").data["term"] == 4
    assert ask(nodes["n1"], "elect", "leader").data["term"] == 5
    assert ask(nodes["n2"], "elect", "vacated").data["term"] == 3


@pytest.mark.parametrize("voters", KINDS)
@pytest.mark.slow
def test_a_node_that_lost_its_ledger_returns_as_a_new_voter_without_a_vote(
    cluster: ClusterFactory, voters: str
) -> None:
    nodes = bootstrapped(cluster(5, voters=voters))
    assert ask(nodes["n1"], "elect", "leader").code == OK
    before = ids(nodes)

    for name in ("n4", "n5"):
        wipe(nodes[name])
        start(nodes[name])
    nodes.heal()
    now = ids(nodes)
    for name in ("n4", "n5"):
        assert now[name] == (before[name][0], True, False)
        voter, listed, answers = now[f"{name} (new)"]
        assert (listed, answers) == (False, True)
        assert voter != before[name][0]

    # The three voters with a ledger are a quorum; the new voters do not count.
    again = ask(nodes["n2"], "elect", "leader")
    assert (again.code, again.data["holder"], again.data["term"]) == (3, "n1", 1), again
    assert set(again.data["silent"]) <= {"n2", "n3", "n4", "n5"}
    won = ask(nodes["n4"], "elect", "other")
    assert (won.code, won.data["votes"]["yes"]) == (OK, 3), won
    assert won.data["votes"]["required"] == 3, "a fast round needs four votes that count"

    # Without a third ledger there is no quorum, however many new voters answer.
    wipe(nodes["n3"])
    nodes.heal()
    for order in (["elect", "leader"], ["who", "leader"], ["recall", "leader"]):
        answer = ask(nodes["n1"], *order, "--timeout", "3")
        assert answer.code in (5, 6), answer
        assert {"n3", "n4", "n5"} <= set(answer.data["silent"]), answer


def wipe(node: DevNode) -> None:
    node.kill()
    for file in ledger_files(node):
        file.unlink()


@pytest.mark.slow
@pytest.mark.parametrize("voters", KINDS)
def test_a_damaged_ledger_is_reported_and_left_alone(cluster: ClusterFactory, voters: str) -> None:
    nodes = (
        bootstrapped(cluster(3, voters=voters))
        if voters == "hook"
        else bootstrapped(cluster(5, voters=voters))
    )
    assert ask(nodes["n1"], "elect", "leader").code == OK
    wait_until_all_know(nodes, "leader", 1)
    damaged = nodes["n3"]
    damaged.kill()
    damage(ledger_of(damaged))
    evidence = ledger_of(damaged).read_bytes()
    # An agent refuses to run with this ledger, so the node has no voter; a hook fails later.
    damaged.start()

    for order in (["elect", "leader"], ["who", "leader"], ["voters"], ["recall", "leader", "--term", "9"]):
        answer = ask(damaged, *order, "--timeout", "15" if nodes.size == 5 else "3")
        assert answer.code in ((OK, NO) if nodes.size == 5 else (OK, 5, 6)), answer
        assert str(ledger_of(damaged)) in answer.stderr, answer
        assert "damaged" in answer.stderr, answer
        assert "move the file away" in answer.stderr.lower(), answer

    briefly = ("--timeout", "15" if nodes.size == 5 else "3")
    answers = [ask(nodes["n2"], *order, *briefly) for order in (["who", "leader"], ["elect", "second"])]
    if nodes.size == 5:
        assert [answer.code for answer in answers] == [OK, OK], describe(answers)
    else:
        # By the default rule all three voters must vote, the damaged one too.
        assert {answer.code for answer in answers} <= {5, 6}, describe(answers)
        assert all("n3" in answer.data["silent"] for answer in answers), describe(answers)
    assert ledger_of(damaged).read_bytes() == evidence
    shown = ids(nodes)
    assert shown["n3"][1:] == (True, False)
    assert "n3 (new)" not in shown


@pytest.mark.slow
def test_an_agent_with_a_damaged_ledger_exits_with_an_error(cluster: ClusterFactory) -> None:
    nodes = bootstrapped(cluster(3, voters="agent"))
    damaged = nodes["n3"]
    damaged.kill_voter()
    damage(ledger_of(damaged))
    done = damaged.polity("agent", timeout_s=20)
    assert done.returncode == UNFIT, done
    assert "damaged" in done.stderr
    assert "becomes a new voter" in done.stderr
    assert "Traceback" not in done.stderr


@pytest.mark.parametrize("voters", KINDS)
@pytest.mark.slow
def test_a_ledger_of_another_node_is_refused(cluster: ClusterFactory, voters: str) -> None:
    nodes = bootstrapped(cluster(5, voters=voters))
    assert ask(nodes["n1"], "elect", "leader").code == OK
    copier, original = nodes["n5"], nodes["n4"]
    copier.kill()
    original.kill()
    for file in ledger_files(copier):
        file.unlink()
    for file in ledger_files(original):
        shutil.copy(file, str(ledger_of(copier)) + file.name.removeprefix(ledger_of(original).name))
    original.start()
    copier.start()
    nodes.wait_converged()
    # Serf is up before the voter is.
    wait_for(lambda: ids(nodes)["n4"][2], 30, "the voter of n4 to answer")

    refused = ask(copier, "who", "leader")
    assert refused.code == UNFIT, refused
    assert "belongs to the node 'n4', not to 'n5'" in refused.stderr, refused
    assert ask(nodes["n2"], "who", "leader").data["holder"] == "n1"
    shown = ids(nodes)
    assert shown["n5"][1:] == (True, False), "it must have no vote, neither its own nor the copied one"
    assert shown["n4"][1:] == (True, True)
    assert register_of(original, "leader").confirmed.holder in ("n1", None)
