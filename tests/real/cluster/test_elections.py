"""Elections, recalls and queries on real agents, each by a command."""

import time
from contextlib import ExitStack
from datetime import datetime
from unicodedata import normalize

import pytest

from polity_cli.core.consensus.operation import Verdict
from polity_cli.devcluster import DevCluster
from tests.real.cluster.commands import (
    NO,
    OK,
    UNFIT,
    VACANT,
    ask,
    ask_all,
    bootstrapped,
    describe,
    dump_all,
    wait_until_all_know,
)
from tests.support.clusters import ClusterFactory
from tests.support.sessions import session_on
from tests.support.shapes import mismatches
from tests.support.users import COMMAND_USERS, with_commands_of, with_ledger


@pytest.fixture(
    params=[
        (5, "agent"),
        pytest.param((3, "hook"), marks=[pytest.mark.release, pytest.mark.alone]),
        *(pytest.param((3, user), marks=pytest.mark.slow) for user in COMMAND_USERS),
    ],
    ids=["5 agents", "3 hooks", *(f"only commands as {user}" for user in COMMAND_USERS)],
)
def nodes(request: pytest.FixtureRequest, shared_cluster: ClusterFactory) -> DevCluster:
    """A bootstrapped polity that the tests of this module share."""
    size, kind = request.param
    if kind in COMMAND_USERS:
        return bootstrapped(with_commands_of(kind, shared_cluster, size))
    return bootstrapped(shared_cluster(size, voters=kind))


def test_every_node_reports_the_winner(nodes: DevCluster) -> None:
    won = ask(nodes["n2"], "elect", "first")
    assert won.code == OK, won
    assert (won.data["outcome"], won.data["holder"], won.data["term"]) == ("won", "n2", 1)
    assert won.data["candidate"] == "n2"
    votes = won.data["votes"]
    assert votes["population"] == nodes.size
    assert votes["yes"] >= votes["required"] > nodes.size // 2

    answers = ask_all(nodes.nodes, "who", "first")
    assert {answer.code for answer in answers} == {OK}, describe(answers)
    reported = {(answer.data["outcome"], answer.data["holder"], answer.data["term"]) for answer in answers}
    assert reported == {("held", "n2", 1)}, describe(answers)
    assert {answer.data["source"] for answer in answers} == {"quorum"}


def test_the_holder_wins_again_in_the_same_term(nodes: DevCluster) -> None:
    assert ask(nodes["n1"], "elect", "again").code == OK
    for _ in range(2):
        again = ask(nodes["n1"], "elect", "again")
        assert again.code == OK, again
        assert (again.data["outcome"], again.data["holder"], again.data["term"]) == ("held", "n1", 1)


def test_a_lost_election_writes_nothing(nodes: DevCluster) -> None:
    assert ask(nodes["n1"], "elect", "taken").code == OK
    wait_until_all_know(nodes, "taken", 1)
    before = dump_all(nodes)
    for name in ("n2", "n3"):
        lost = ask(nodes[name], "elect", "taken")
        assert lost.code == NO, lost
        assert (lost.data["outcome"], lost.data["holder"], lost.data["term"]) == ("lost", "n1", 1)
        assert "n1 holds taken (term 1)" in lost.stderr
    assert dump_all(nodes) == before


def test_a_recall_and_the_next_election_each_begin_a_term(nodes: DevCluster) -> None:
    assert ask(nodes["n1"], "elect", "passed on").data["term"] == 1

    recalled = ask(nodes["n3"], "recall", "passed on")
    assert recalled.code == OK, recalled
    assert (recalled.data["outcome"], recalled.data["previous_holder"]) == ("recalled", "n1")
    assert recalled.data["term"] == 2

    answers = ask_all(nodes.nodes, "who", "passed on")
    assert {answer.code for answer in answers} == {VACANT}, describe(answers)
    reported = {(answer.data["outcome"], answer.data["holder"], answer.data["term"]) for answer in answers}
    assert reported == {("vacant", None, 2)}, describe(answers)

    vacant = ask(nodes["n2"], "recall", "passed on")
    assert vacant.code == VACANT, vacant
    assert vacant.data["outcome"] == "vacant"

    for holder, term in (("n2", 3), ("n3", 5)):
        won = ask(nodes[holder], "elect", "passed on")
        assert won.code == OK, won
        assert (won.data["outcome"], won.data["holder"], won.data["term"]) == ("won", holder, term)
        wait_until_all_know(nodes, "passed on", term)
        assert ask(nodes["n1"], "recall", "passed on", "--term", str(term)).code == OK


@pytest.mark.parametrize("guard", [("--holder", "n2"), ("--term", "7"), ("--holder", "n1", "--term", "2")])
def test_a_recall_with_another_holder_or_term_changes_nothing(
    nodes: DevCluster, guard: tuple[str, ...]
) -> None:
    # The three cases share this role: the first one elects n1.
    assert ask(nodes["n1"], "elect", "guarded").data["term"] == 1
    wait_until_all_know(nodes, "guarded", 1)
    before = dump_all(nodes)
    refused = ask(with_ledger(nodes["n3"]), "recall", "guarded", *guard)
    assert refused.code == NO, refused
    assert (refused.data["outcome"], refused.data["previous_holder"]) == ("guard", "n1")
    assert refused.data["term"] == 1
    assert dump_all(nodes) == before
    # A command without a ledger has the voters promise a ballot before it sees the tenure.
    assert ask(nodes["n3"], "recall", "guarded", *guard).code == refused.code
    assert ask(nodes["n2"], "who", "guarded").data["term"] == 1
    assert ask(nodes["n2"], "who", "guarded").data["holder"] == "n1"


def test_a_transfer_requires_the_right_holder_and_term(nodes: DevCluster) -> None:
    n1, _, n3, *_ = nodes.nodes
    assert ask(n1, "elect", "handed on").data["term"] == 1
    words = ("transfer", "handed on", "--to", "n2")
    for holder, term in (("n3", "1"), ("n1", "2")):
        refused = ask(n3, *words, "--holder", holder, "--term", term)
        assert (refused.code, refused.data["outcome"]) == (NO, "guard"), refused
        assert (refused.data["holder"], refused.data["term"]) == ("n1", 1)
    for outcome in ("transferred", "held"):  # n2 holds it already the second time
        done = ask(n3, *words, "--holder", "n1", "--term", "1")
        assert (done.code, done.data["outcome"]) == (OK, outcome), done
        assert (done.data["holder"], done.data["term"]) == ("n2", 3)


def test_the_log_shows_holders_and_reasons(nodes: DevCluster) -> None:
    n1, n2, n3, *_ = nodes.nodes
    began_s = time.time()
    for node, *words in (
        (n1, "elect", "--reason", "it was free"),
        (n3, "transfer", "--to", "n2", "--reason", "n1 is to rest"),
        (n1, "recall", "--reason", "enough"),
        (n3, "elect"),
        (n3, "resign", "--reason", "all done"),
    ):
        assert ask(node, *words, "logged").code == OK
    reported = ask(n2, "log", "logged")
    assert (reported.code, reported.data["source"], mismatches(reported.data)) == (OK, "quorum", []), reported
    rows = [
        (row["term"], row["holder"], row["reason"], row["transferred"]) for row in reported.data["tenures"]
    ]
    assert rows == [
        (1, "n1", "it was free", False),
        (3, "n2", "n1 is to rest", True),
        (4, None, "enough", False),
        (5, "n3", "", False),
        (6, None, "all done", False),
    ]
    assert [row["requested_by"] for row in reported.data["tenures"]] == [None, "n3", "n1", None, None]
    seen = [datetime.fromisoformat(row["seen"]).timestamp() for row in reported.data["tenures"]]
    assert began_s - 1 <= min(seen) <= max(seen) <= time.time()
    lines = [line.split() for line in n2.polity("log", "logged", "-n", "4").stdout.splitlines()]
    assert [" ".join((term, *rest)) for term, _, _, *rest in lines] == [
        "3 n2 n1 is to rest; transferred by n3",
        "4 vacant enough; recalled by n1",
        "5 n3",
        "6 vacant all done",
    ]
    wait_until_all_know(nodes, "logged", 6)
    cached = ask(with_ledger(n1), "log", "logged", "--cached", "-n", "1")
    assert (cached.code, cached.data["source"]) == (OK, "ledger"), cached
    assert [row["term"] for row in cached.data["tenures"]] == [6]
    assert ask(n1, "log", "logged", "--cached", "--state-dir", "/nonexistent").code == UNFIT
    never = ask(n1, "log", "never logged")
    assert (never.code, never.data["outcome"], never.data["tenures"]) == (VACANT, "vacant", []), never


NAMES = ["two words", "x" * 128, "é" * 64, "漢" * 42 + "ab", "a/b: c=d 'e' \"f\" \\ $g", "-", "Δ", "'"]


@pytest.mark.alone
@pytest.mark.release
def test_roles_may_have_long_and_unusual_names(nodes: DevCluster) -> None:
    for role in NAMES:
        won = ask(nodes["n3"], "elect", "--", role)
        assert won.code == OK, won
        assert (won.data["role"], won.data["holder"], won.data["term"]) == (role, "n3", 1)
        answer = ask(nodes["n1"], "who", "--", role)
        assert (answer.code, answer.data["role"], answer.data["holder"]) == (OK, role, "n3"), answer
    known = ask(nodes["n2"], "roles")
    assert known.code == OK, known
    reported = {row["role"]: (row["holder"], row["term"], row["source"]) for row in known.data["roles"]}
    assert {role: reported.get(role) for role in NAMES} == dict.fromkeys(NAMES, ("n3", 1, "quorum"))


@pytest.mark.alone  # beside other clusters, a hook can miss the time limit of a query
def test_node_and_role_names_of_128_bytes_work(cluster: ClusterFactory) -> None:
    nodes = bootstrapped(cluster(3, voters="hook", name_prefix="n" * 127))
    role, (holder, *_) = "r" * 128, nodes.nodes
    won = ask(holder, "elect", role)
    assert (won.code, won.data["holder"]) == (OK, holder.name), won
    assert ask(nodes.nodes[2], "recall", role, "--holder", holder.name).code == OK
    again = ask(holder, "elect", role)
    assert (again.code, again.data["term"]) == (OK, 3), again


def test_roles_are_independent_even_if_their_names_differ_only_in_spaces(nodes: DevCluster) -> None:
    holders = {"night shift": "n1", "night": "n2", "night  shift": "n3"}
    for role, holder in holders.items():
        assert ask(nodes[holder], "elect", role).code == OK
    assert ask(nodes["n1"], "recall", "night").code == OK
    reported = {role: ask(nodes["n1"], "who", role).data["holder"] for role in holders}
    assert reported == holders | {"night": None}


@pytest.mark.slow
def test_each_namespace_has_its_own_cluster(cluster: ClusterFactory) -> None:
    both = {"env": {}, "serf_config": {"tags": {"polity": "voter", "lab": "voter"}}}
    nodes = bootstrapped(cluster(3, voters="agent", **both))
    with ExitStack() as voters:
        for node in nodes.nodes:
            voters.enter_context(node.popen("agent", "--namespace", "lab"))
        assert ask(nodes["n1"], "elect", "leader").data["holder"] == "n1"
        other = ask(nodes["n2"], "elect", "leader", "--namespace", "lab", "--wait", "--timeout", "60")
        assert (other.code, other.data["holder"], other.data["term"]) == (OK, "n2", 1), other
        assert ask(nodes["n3"], "who", "leader").data["holder"] == "n1"
        assert ask(nodes["n3"], "who", "leader", "--namespace", "lab").data["holder"] == "n2"


def test_a_name_is_one_role_however_it_was_typed(nodes: DevCluster) -> None:
    composed, decomposed = normalize("NFC", "café"), normalize("NFD", "café")
    assert ask(nodes["n1"], "elect", composed).code == OK
    lost = ask(nodes["n2"], "elect", decomposed)
    assert (lost.code, lost.data["holder"]) == (NO, "n1")

    # An earlier version has filled a role under the other form of its name.
    composed, decomposed = normalize("NFC", "naïve"), normalize("NFD", "naïve")
    node = nodes["n1"]
    with session_on(node) as session:
        session.names.remember_name(decomposed, decomposed)
        assert session.elect(decomposed).verdict is Verdict.WON
    for name in (composed, decomposed):
        lost = ask(nodes["n2"], "elect", name)
        assert (lost.code, lost.data["holder"], lost.data["term"]) == (NO, "n1", 1)
    wait_until_all_know(nodes, decomposed, 1)
    assert ask(with_ledger(nodes["n3"]), "who", composed, "--cached").data["holder"] == "n1"
    assert ask(nodes["n3"], "recall", composed).code == OK


def test_an_invisible_character_is_rejected_and_identified_in_the_error(nodes: DevCluster) -> None:
    refused = ask(nodes["n1"], "elect", "back\u200bup")
    assert refused.code == 2
    assert "is invisible or looks like another, U+200B (zero width space)" in refused.stderr
