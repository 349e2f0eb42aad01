"""A node of another cluster is ignored only if it is known that its cluster neither decides nor runs work."""

import pytest

from polity_cli.core.client.stale_nodes import StaleNodes, tagged_for_other_clusters
from polity_cli.core.consensus.messages import NO_POLITY
from polity_cli.core.transport.port import LEAVING, Node
from polity_cli.core.transport.spares import NO_CLUSTER
from polity_cli.core.wire.affiliation import AFFILIATION, Affiliation
from tests.proofs.simulator.groups import scripted_group as scripted_group
from tests.proofs.simulator.voter_lists import POLITY

OTHER = b"polity-2"
STALE = Affiliation(OTHER, 1, is_replaceable=True, has_quorum=False, has_work=False, has_pin=False)
WORKING = STALE._replace(polity=POLITY, has_quorum=True)


@pytest.fixture
def group(scripted_group):
    """n1 to n3 are a cluster, and n4 and n5 are stale nodes of another one."""
    made = scripted_group(3, 5)
    made.bootstrap_another("n4", "n5")
    answer(made, n4=STALE, n5=STALE)
    return made


def answer(group, **affiliations):
    for node, affiliation in affiliations.items():
        group.answers[node, AFFILIATION] = affiliation.data() if affiliation else {}


def conflicts(group, checker=None):
    """Returns the nodes that stop an operation to which n4 has replied."""
    checker = checker or StaleNodes("n1", group.ask_agents)
    return set(checker.conflicts(POLITY, {"n2": POLITY, "n3": NO_POLITY, "n4": OTHER}, group.members()))


def test_stale_nodes_are_ignored(group):
    assert not conflicts(group)


@pytest.mark.parametrize("node", ["n4", "n5"], ids=["has replied", "only has the tag"])
@pytest.mark.parametrize("doubt", ["is_replaceable", "has_quorum", "has_work", "has_pin"])
def test_a_node_that_is_permanent_or_has_a_quorum_work_or_a_pin_is_a_conflict(group, node, doubt):
    answer(group, **{node: STALE._replace(**{doubt: not getattr(STALE, doubt)})})
    assert conflicts(group) == {node}


@pytest.mark.parametrize("node", ["n4", "n5"])
def test_a_cluster_is_not_ignored_while_one_of_its_live_nodes_is_silent(group, node):
    group.down.add(node)
    assert conflicts(group) == {"n4"}


def test_a_node_that_has_left_the_other_cluster_since_it_replied_is_no_conflict(group):
    answer(group, n4=WORKING)
    assert not conflicts(group)


def test_the_local_node_is_never_ignored(group):
    assert conflicts(group, StaleNodes("n4", group.ask_agents)) == {"n4"}


def test_a_session_reuses_answers_briefly_and_then_notices_a_cluster_that_has_recovered(group):
    checker = StaleNodes("n1", group.ask_agents)
    assert not conflicts(group, checker)
    answer(group, n4=STALE._replace(has_quorum=True))
    assert checker.is_own_node_stale(["n4"]) is False
    assert not conflicts(group, checker)
    group.sleep(10)
    assert conflicts(group, checker) == {"n4"}


def test_only_a_live_voter_with_the_label_of_another_cluster_indicates_one():
    labels = ["", NO_CLUSTER, LEAVING, POLITY.hex()[:8]]
    other = Node("other", "alive", True, auto=OTHER.hex()[:8])
    members = [Node(label, "alive", True, auto=label) for label in labels]
    members += [other, other._replace(name="dead", status="failed")]
    assert tagged_for_other_clusters(POLITY, members) == {"other"}


@pytest.mark.parametrize(
    ("answers", "is_advised"),
    [
        ({}, True),
        ({"n4": None}, False),
        ({"n4": STALE._replace(has_work=True)}, False),
        ({"n4": STALE._replace(polity=NO_POLITY)}, False),
        ({"n1": WORKING._replace(has_quorum=False)}, False),
        ({"n1": WORKING._replace(polity=OTHER)}, False),
        ({"n2": WORKING._replace(polity=b"polity-3")}, False),
    ],
)
def test_dissolving_is_advised_only_on_a_stale_node_next_to_one_working_cluster(group, answers, is_advised):
    answer(group, **{"n1": WORKING} | answers)
    assert StaleNodes("n4", group.ask_agents).is_own_node_stale(["n1", "n2"]) is is_advised
