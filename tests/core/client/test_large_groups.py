"""A node of a large group relies on a few answers only while nothing indicates a second cluster."""

import pytest

from polity_cli.core.client import large_groups
from polity_cli.core.client.large_groups import NoList
from polity_cli.core.transport.spares import NO_CLUSTER, cluster_label
from polity_cli.system.clock import Deadline
from tests.proofs.simulator.groups import scripted_group as scripted_group


@pytest.fixture
def group(scripted_group):
    return scripted_group(5, 9)


def sample(group, voters=None):
    return large_groups.sample_voter_list(voters or group.broadcaster(), group.send_to_agents, Deadline(15))


def test_three_nodes_are_asked_and_the_newest_list_counts(group):
    newest = group.enter(group.record._replace(epoch=3), "n2")
    assert sample(group) == newest
    assert group.contacted == {"n1", "n2", "n3"}


def test_a_sample_that_shows_two_clusters_is_not_trusted_although_the_tags_agree(scripted_group):
    group = scripted_group(0, 9)
    record = group.enter(group.record_of(["n1", "n3", "n4"]), "n1", "n3", "n4")
    group.bootstrap_another("n2")
    group.tags["n2"] = {"auto": cluster_label(record)}
    assert sample(group) is NoList.ASK_ALL


@pytest.mark.parametrize("tags", [{}, {"auto": ""}], ids=["replaceable", "permanent"])
def test_a_second_cluster_outside_the_sample_is_noticed(group, tags):
    group.bootstrap_another("n9")
    group.tags["n9"] = tags
    assert sample(group) is NoList.ASK_ALL


def test_every_permanent_voter_must_answer(group):
    group.tags = {node: {"auto": ""} for node in ("n8", "n9")}
    assert sample(group) == group.record
    group.down.add("n9")
    assert sample(group) is NoList.ASK_ALL


def test_half_of_a_sample_is_not_enough(group):
    group.down.update(["n2", "n3", "n5"])
    assert sample(group) is NoList.ASK_ALL


@pytest.mark.parametrize(
    ("tags", "result"),
    [
        ({}, NoList.NOT_BOOTSTRAPPED),
        ({"status": "left"}, NoList.NOT_BOOTSTRAPPED),
        ({"votes": False, "auto": ""}, NoList.NOT_BOOTSTRAPPED),
        ({"status": "failed"}, NoList.ASK_ALL),
        ({"expects": 0}, NoList.ASK_ALL),
        ({"auto": ""}, NoList.ASK_ALL),
        ({"auto": "0123abcd"}, NoList.ASK_ALL),
    ],
)
def test_a_sample_rules_out_a_cluster_only_if_every_tagged_node_waits_for_one(scripted_group, tags, result):
    group = scripted_group(0, 10)
    group.tags["n9"] = tags
    assert sample(group) is result


def test_a_node_that_has_replied_from_a_cluster_is_asked_although_its_tag_is_late(scripted_group):
    group = scripted_group(0, 9)
    record = group.bootstrap_another("n9")
    group.tags["n9"] = {"auto": NO_CLUSTER, "expects": 3}
    voters = group.broadcaster()
    voters.cluster_id_by_node["n9"] = record.polity
    assert sample(group, voters) == record


@pytest.mark.parametrize(
    "tags", [{"n9": {"status": "failed"}}, {f"n{i}": {"auto": ""} for i in range(1, 10)}]
)
def test_all_nodes_are_asked_unless_more_than_eight_are_alive_and_some_are_replaceable(group, tags):
    group.tags = tags
    assert sample(group) is NoList.ASK_ALL
    assert not large_groups.may_become_large(group.members())
    assert not large_groups.skipped_newcomers("n6", group.members(), group.record)


def test_newcomers_are_skipped_only_by_spares_and_only_while_a_quorum_is_alive(scripted_group):
    group = scripted_group(3, 11)
    group.tags["n3"] = {"auto": NO_CLUSTER}

    def skipped(sender):
        return large_groups.skipped_newcomers(sender, group.members(), group.record)

    assert skipped("n4") == set(group.voters()) - {"n1", "n2", "n3"}
    assert not skipped("n1")
    group.kill("n1", "n2")
    assert not skipped("n4")


def test_permanent_voters_alone_can_provide_the_list(scripted_group):
    group = scripted_group(3, 9)
    group.tags = {node: {"auto": ""} for node in ("n1", "n2", "n3")}
    voters = group.broadcaster()
    voters.cluster_id_by_node["n1"] = group.record.polity
    assert sample(group, voters) == group.record


def test_a_sample_of_hung_nodes_leaves_time_to_ask_all(group):
    def hang(nodes, message, deadline):
        group.sleep(deadline.left_s())
        return []

    deadline = Deadline(3)
    assert large_groups.sample_voter_list(group.broadcaster(), hang, deadline) is NoList.ASK_ALL
    assert deadline.left_s() > 0


def test_a_cluster_in_the_sample_counts_although_no_tag_shows_it_yet(scripted_group):
    group = scripted_group(0, 9)
    record = group.enter(group.record_of(["n1", "n2", "n3"]), "n1", "n2", "n3")
    group.tags = {node: {"auto": NO_CLUSTER, "expects": 3} for node in group.voters()}
    assert sample(group) == record


def test_all_nodes_are_asked_if_the_sample_does_not_send_its_whole_list(group, monkeypatch):
    monkeypatch.setattr(large_groups, "whole_record", lambda *_: None)
    assert sample(group) is NoList.ASK_ALL


def test_nodes_without_a_voter_tag_do_not_await_a_cluster(group):
    assert not large_groups.all_await_cluster([node._replace(votes=False) for node in group.members()])


def test_permanent_voters_do_not_make_a_group_large(group):
    assert large_groups.is_large_group(group.members())
    assert not large_groups.is_large_group([node._replace(auto="") for node in group.members()])
