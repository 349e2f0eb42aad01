"""Before a bootstrap, a cluster that only non-voters still know is found."""

from types import SimpleNamespace

import pytest

from polity_cli.core.client.session import Session
from polity_cli.core.operations.existing_cluster import ExistingCluster, find_existing_cluster
from polity_cli.core.transport.endpoint import events_tag
from polity_cli.system.clock import Deadline
from tests.proofs.simulator.groups import scripted_group as scripted_group


@pytest.fixture
def group(scripted_group):
    """No node has a cluster, and n4 and n5 are non-voters."""
    made = scripted_group(0, 5)
    made.tags = {node: {"votes": False, "auto": ""} for node in ("n4", "n5")}
    return made


def find(group):
    return find_existing_cluster(group.session("n1"), Deadline(15))


def test_only_live_non_voters_are_asked(group):
    group.kill("n4")
    assert find(group) is None
    assert group.contacted == {"n5"}
    assert not group.sent


def test_the_newest_voter_list_is_returned(group):
    old = group.enter(group.record_of(["n1", "n2", "n3"]), "n4")
    assert find(group) == ExistingCluster(("n4",), old)
    new = group.enter(old._replace(epoch=3), "n5")
    assert find(group) == ExistingCluster(("n4", "n5"), new)


def test_no_voter_list_is_returned_if_the_non_voters_know_two_clusters(group):
    group.enter(group.record_of(["n1", "n2", "n3"]), "n4")
    group.bootstrap_another("n5")
    assert find(group) == ExistingCluster(("n4", "n5"), None)


@pytest.mark.parametrize("loses_a_query", [False, True])
def test_a_node_behind_a_firewall_is_asked_through_serf(group, loses_a_query):
    group.closed_ports = {"n4", "n5"}
    assert find(group) is None
    group.bootstrap_another("n5")
    if loses_a_query:
        group.down.add("n5")
        group.at(group.now_s + 0.1, group.revive, "n5")
    assert find(group) == ExistingCluster(("n5",), None)


def test_a_silent_node_leaves_time_for_the_bootstrap(group):
    group.down.add("n5")
    deadline = Deadline(2)
    assert find_existing_cluster(group.session("n1"), deadline) is None
    assert deadline.left_s() >= 1


def test_an_agent_without_a_port_is_asked_but_a_node_without_polity_is_not(group, monkeypatch):
    contacts = {"n4": SimpleNamespace(tags={}), "n5": SimpleNamespace(tags={events_tag("polity"): ""})}
    monkeypatch.setattr(Session, "agent_nodes", lambda _: set())
    monkeypatch.setattr(Session, "contacts", lambda _: contacts)
    find(group)
    assert group.contacted == {"n5"}
