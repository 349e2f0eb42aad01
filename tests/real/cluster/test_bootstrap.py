"""`polity found` on real agents: refused, interrupted or concurrent. It creates at most one cluster."""

import random
from contextlib import closing

import pytest

from polity_cli.core.voter.ledger import Ledger
from polity_cli.devcluster import DevCluster, DevNode, wait_for
from tests.real.cluster.commands import (
    KINDS,
    NO,
    OK,
    UNFIT,
    Answer,
    ask,
    ask_all,
    bootstrapped,
    describe,
    ledger_of,
)
from tests.support.clusters import ClusterFactory

pytestmark = pytest.mark.slow

USAGE = 2


def recorded_voter_list(node: DevNode) -> tuple[str, int, str]:
    """Polity, epoch and digest of the voter list that a node's voter has recorded."""
    ledger = Ledger.open_existing(str(ledger_of(node)), node.name)
    if ledger is None:
        return "", 0, ""
    with closing(ledger):
        me = ledger.me()
        return me.polity.hex(), me.epoch, me.digest.hex()


def assert_one_polity(nodes: DevCluster, cluster_id: str) -> None:
    """Checks that every voter is in this polity. The last message of a bootstrap may have been lost."""
    for _ in range(3):
        if all(recorded_voter_list(node)[:2] == (cluster_id, 1) for node in nodes.nodes):
            break
        # A query repeats the message for a voter that missed it.
        ask_all(nodes.nodes, "who", "healer")
    assert {recorded_voter_list(node)[:2] for node in nodes.nodes} == {(cluster_id, 1)}
    assert len({recorded_voter_list(node)[2] for node in nodes.nodes}) == 1


def test_a_second_bootstrap_reports_the_existing_cluster_on_every_node(cluster: ClusterFactory) -> None:
    nodes = cluster(3, voters="agent")
    first = ask(nodes["n2"], "found", "--expect", "3")
    assert (first.code, first.data["outcome"]) == (OK, "founded"), first
    assert (first.data["population"], first.data["quorum"], first.data["may_fail"]) == (3, 2, 1)
    assert [row["node"] for row in first.data["voters"]] == ["n1", "n2", "n3"]
    for answer in ask_all(nodes.nodes, "found"):
        assert (answer.code, answer.data["outcome"]) == (OK, "already_founded"), answer
        assert answer.data["polity"] == first.data["polity"], answer
    assert_one_polity(nodes, first.data["polity"])


@pytest.mark.release
@pytest.mark.parametrize("how", ["dead voter", pytest.param("dead Serf agent", marks=pytest.mark.slow)])
def test_bootstrap_reports_an_unresponsive_voter_and_stops(cluster: ClusterFactory, how: str) -> None:
    nodes = cluster(4, voters="agent")
    gone = nodes["n3"]
    if how == "dead voter":
        gone.kill_voter()
    else:
        gone.kill()
        wait_for(lambda: nodes["n1"].members()["n3"] == "failed", 30, "Serf to call n3 failed")
    answer = ask(nodes["n1"], "found", "--timeout", "3")
    assert (answer.code, answer.data["outcome"]) == (UNFIT, "error"), answer
    assert "n3" in answer.stderr, answer
    assert ("n3 (failed)" in answer.stderr) == (how == "dead Serf agent"), answer
    assert not any(f"n{i} (" in answer.stderr for i in (1, 2, 4)), answer
    assert {recorded_voter_list(node)[0] for node in nodes.nodes} == {""}

    # The first election bootstraps the polity too, and needs n3 as well.
    assert ask(nodes["n2"], "elect", "leader", "--timeout", "3").code == UNFIT
    nodes.heal()
    won = ask(nodes["n2"], "elect", "leader")
    assert (won.code, won.data["votes"]["population"]) == (OK, 4), won


def test_bootstrap_excludes_a_node_that_left(cluster: ClusterFactory) -> None:
    nodes = cluster(4, voters="agent")
    nodes["n4"].leave()
    wait_for(lambda: nodes["n1"].members()["n4"] == "left", 30, "Serf to say that n4 left")
    answer = ask(nodes["n1"], "found")
    assert (answer.code, answer.data["population"]) == (OK, 3), answer


def test_bootstrap_with_fewer_voters_than_expected_lists_those_present(cluster: ClusterFactory) -> None:
    nodes = cluster(3, voters="agent")
    answer = ask(nodes["n1"], "found", "--expect", "4")
    assert answer.code == UNFIT, answer
    assert "4 voters" in answer.stderr, answer
    assert all(name in answer.stderr for name in ("n1", "n2", "n3")), answer
    assert {recorded_voter_list(node)[0] for node in nodes.nodes} == {""}


@pytest.mark.parametrize(
    "options",
    [
        ["--percent", "30", "--min-votes", "1"],
        ["--percent", "49", "--min-votes", "2"],
        ["--min-votes", "6"],
        ["--percent", "-1"],
        ["--percent", "nan"],
    ],
    ids=" ".join,
)
def test_an_unsafe_or_impossible_quorum_rule_is_refused(
    shared_cluster: ClusterFactory, options: list[str]
) -> None:
    nodes = shared_cluster(5, voters="agent")
    done = nodes["n1"].polity("found", *options)
    assert done.returncode == (UNFIT if options == ["--min-votes", "6"] else USAGE), done
    assert "Traceback" not in done.stderr
    assert {recorded_voter_list(node)[0] for node in nodes.nodes} == {""}


def test_a_single_node_bootstraps_a_cluster_only_on_request(cluster: ClusterFactory) -> None:
    nodes = cluster(1, voters="hook")
    refused = ask(nodes["n1"], "elect", "leader")
    assert refused.code == UNFIT, refused
    assert "--expect" in refused.stderr, refused
    answer = ask(nodes["n1"], "found", "--expect", "1", "--min-votes", "1")
    assert (answer.code, answer.data["quorum"], answer.data["population"]) == (OK, 1, 1), answer
    assert ask(nodes["n1"], "elect", "leader").data["outcome"] == "won"
    assert ask(nodes["n1"], "recall", "leader").data["term"] == 2
    assert ask(nodes["n1"], "elect", "leader").data["term"] == 3


def test_two_of_three_voters_suffice_with_min_votes_2(cluster: ClusterFactory) -> None:
    nodes = cluster(3, voters="agent")
    answer = ask(nodes["n1"], "found", "--min-votes", "2")
    assert (answer.code, answer.data["quorum"], answer.data["may_fail"]) == (OK, 2, 1), answer
    nodes["n3"].kill()
    won = ask(nodes["n1"], "elect", "leader")
    assert (won.code, won.data["votes"]["required"]) == (OK, 2), won
    assert ask(nodes["n2"], "who", "leader").data["holder"] == "n1"


@pytest.mark.parametrize("voters", KINDS)
def test_first_elections_on_all_nodes_bootstrap_one_cluster(cluster: ClusterFactory, voters: str) -> None:
    nodes = cluster(5, voters=voters)
    answers = ask_all(nodes.nodes, "elect", "leader", "--timeout", "90", "--verbose", timeout_s=120)
    winners = [answer for answer in answers if answer.code == OK]
    assert len(winners) == 1, describe(answers)
    assert {answer.code for answer in answers} == {OK, NO}, describe(answers)
    reported = {(answer.data["holder"], answer.data["term"]) for answer in answers}
    assert reported == {(winners[0].node, 1)}, describe(answers)
    assert_one_polity(nodes, ask(nodes["n1"], "voters").data["polity"])


def test_concurrent_bootstraps_on_all_nodes_create_one_cluster(cluster: ClusterFactory) -> None:
    nodes = cluster(5, voters="agent")
    answers = ask_all(nodes.nodes, "found", "--timeout", "90", "--verbose", timeout_s=120)
    assert {answer.code for answer in answers} == {OK}, describe(answers)
    polities = {answer.data["polity"] for answer in answers}
    assert len(polities) == 1, describe(answers)
    assert "founded" in {answer.data["outcome"] for answer in answers}, describe(answers)
    assert_one_polity(nodes, polities.pop())


ROUNDS = 10


@pytest.mark.release
def test_the_next_bootstrap_completes_or_adopts_a_killed_one(cluster: ClusterFactory) -> None:
    draw = random.Random(1)
    results = set()
    for number in range(ROUNDS):
        nodes = cluster(3, voters="agent")
        try:
            lines = draw.randrange(1, 18)
            answer = kill_after(nodes["n1"], lines)
            traces = [recorded_voter_list(node) for node in nodes.nodes]
            second = ask(nodes["n2"], "found", "--verbose")
            context = f"round {number}, killed after\n{answer}\nthen {second}"
            assert second.code == OK, context
            results.add((second.data["outcome"], any(cluster_id for cluster_id, *_ in traces)))
            assert_one_polity(nodes, second.data["polity"])
            for cluster_id, *_ in traces:
                assert cluster_id in ("", second.data["polity"]), context
            won = ask(nodes["n3"], "elect", "leader")
            assert (won.code, won.data["term"]) == (OK, 1), f"{context}\n{won}"
        finally:
            nodes.stop()
    assert len(results) > 1, "every bootstrap was killed in the same phase"


def kill_after(node: DevNode, lines: int) -> str:
    """Kills `polity found` after this many lines of its stderr, or at its end; returns these lines."""
    stderr = []
    with node.popen("found", "--verbose") as bootstrapper:
        assert bootstrapper.stderr is not None
        for _ in range(lines):
            line = bootstrapper.stderr.readline()
            if not line:
                break
            stderr.append(line)
        bootstrapper.kill()
        bootstrapper.wait()
    return "".join(stderr)


def test_a_paused_bootstrap_adopts_the_cluster_that_another_node_created(cluster: ClusterFactory) -> None:
    """The other node's higher ballot overrides its promises, so it must not found a second polity."""
    import signal

    nodes = cluster(3, voters="agent")
    with nodes["n1"].popen("found", "--json", "--verbose") as slow:
        assert slow.stderr is not None
        for line in slow.stderr:
            if "--> offer" in line:
                break
        slow.send_signal(signal.SIGSTOP)
        other = ask(nodes["n2"], "found")
        assert (other.code, other.data["outcome"]) == (OK, "founded"), other
        slow.send_signal(signal.SIGCONT)
        out, stderr = slow.communicate(timeout=60)
    assert slow.returncode == OK, stderr
    assert f'"polity": "{other.data["polity"]}"' in out, stderr
    assert_one_polity(nodes, other.data["polity"])


@pytest.mark.release
def test_commands_report_both_clusters_after_their_serf_clusters_are_joined(
    cluster: ClusterFactory,
) -> None:
    left = bootstrapped(cluster(3, voters="agent", name_prefix="left"))
    right = bootstrapped(cluster(3, voters="agent", name_prefix="right"))
    ids = [ask(side.nodes[0], "voters").data["polity"] for side in (left, right)]
    assert ids[0] != ids[1]
    assert ask(left["left1"], "elect", "leader").code == OK
    assert ask(right["right1"], "elect", "leader").code == OK

    # Join every node: Serf can lose the gossip of a single join, and repairs that after half a minute.
    for node in left.nodes:
        node.join([other.bind_addr for other in right.nodes])
    all_nodes = [*left.nodes, *right.nodes]
    wait_for(lambda: all(len(node.members()) == 6 for node in all_nodes), 30, "the clusters to join")
    for answer in [ask(node, *order) for node in all_nodes for order in (["who", "leader"], ["elect", "x"])]:
        assert_both_are_named(answer, ids)
    refused = ask(left["left2"], "found", "--expect", "6")
    assert refused.code in (OK, UNFIT), refused


def assert_both_are_named(answer: Answer, ids: list[str]) -> None:
    """Checks that an error names both polities. A quorum may answer before the other polity is noticed."""
    if answer.code != OK and answer.code != NO:
        assert answer.code == UNFIT, answer
        assert all(cluster_id in answer.stderr for cluster_id in ids), answer
