"""A new node joins the cluster that works, whichever voter list arrives first, or else it joins none."""

import pytest

from polity_cli.core.client.cluster_choice import choose_cluster, may_be_from_stale_node
from polity_cli.core.wire.affiliation import AFFILIATION, Affiliation
from polity_cli.errors import NoQuorum, TwoPolities
from tests.proofs.simulator.groups import scripted_group as scripted_group
from tests.proofs.simulator.voter_lists import MAJORITY, POLITY


@pytest.fixture(params=[b"0-polity", b"z-polity"])
def group(scripted_group, request):
    """n1 to n3 are a cluster, n4 is the only survivor of the cluster `old`, and n7 is new."""
    made = scripted_group(3, 7)
    made.old = made.enter(made.record_of(["n4", "n5", "n6"], request.param, MAJORITY), "n4")
    made.kill("n5", "n6")
    report(made, ["n1", "n2", "n3"], POLITY, has_quorum=True)
    report(made, ["n4"], made.old.polity)
    return made


def report(group, nodes, cluster_id, *, has_quorum=False, has_work=False):
    for node in nodes:
        group.answers[node, AFFILIATION] = Affiliation(
            cluster_id, 1, True, has_quorum, has_work, False
        ).data()


def choose(group, first):
    return choose_cluster(group.session("n7").voters, first)


def test_a_list_is_doubted_if_it_has_no_live_quorum_or_a_tag_shows_another_cluster(group):
    voters = group.broadcaster()
    assert may_be_from_stale_node(voters, group.record)
    group.kill("n4")
    assert not may_be_from_stale_node(voters, group.record)
    group.kill("n1", "n2")
    assert may_be_from_stale_node(voters, group.record)


def test_a_list_is_never_doubted_among_permanent_voters(group):
    group.tags = {node: {"auto": ""} for node in group.voters()}
    assert not may_be_from_stale_node(group.broadcaster(), group.old)


def test_the_working_cluster_is_chosen(group):
    assert choose(group, group.old) == choose(group, group.record) == group.record


def test_no_cluster_is_chosen_while_the_other_one_runs_work(group):
    report(group, ["n4"], group.old.polity, has_work=True)
    with pytest.raises(TwoPolities):
        choose(group, group.record)


def test_no_cluster_is_chosen_if_neither_has_a_quorum(group):
    group.kill("n2", "n3")
    report(group, ["n1"], POLITY)
    with pytest.raises(TwoPolities):
        choose(group, group.record)


def test_a_list_without_a_quorum_is_chosen_only_once_the_other_cluster_is_gone(group):
    group.down.update(["n1", "n2", "n3"])
    with pytest.raises(NoQuorum):
        choose(group, group.old)
    group.kill("n1", "n2", "n3")
    assert choose(group, group.old) == group.old


def test_a_silent_node_does_not_keep_others_from_joining_a_working_cluster(group):
    group.down.add("n4")
    assert choose(group, group.record) == group.record


def test_no_cluster_is_chosen_if_the_working_one_does_not_send_its_list(group, monkeypatch):
    monkeypatch.setattr("polity_cli.core.client.queries.learn_record", lambda *_, **__: None)
    with pytest.raises(TwoPolities):
        choose(group, group.old)
