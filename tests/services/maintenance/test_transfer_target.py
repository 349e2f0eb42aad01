"""How a transfer determines whether its target has a standby."""

import pytest

from polity_cli.core.client.leases import Leases
from polity_cli.core.consensus.messages import Lease
from polity_cli.core.consensus.places import Place
from polity_cli.services.maintenance.transfer_target import (
    STANDBY_WAIT_S,
    may_be_unqueued_standby,
    read_target,
)
from polity_cli.system.clock import Deadline
from tests.proofs.simulator.calls import alter
from tests.proofs.simulator.cluster import voter_set
from tests.proofs.simulator.source import replace_source


@pytest.fixture
def cluster(simulated):
    return simulated(3, 4)


def standby_on(session, seat, node):
    deadline = Deadline(7)
    view = read_target(session, seat, node, deadline, wait_s=STANDBY_WAIT_S)
    if node in view.places(seat):
        return "present"
    return "unknown" if may_be_unqueued_standby(session, view, seat, node, deadline) else "absent"


def standby(cluster, node):
    session = cluster.session("n1")
    session.elect("web", leased=True)
    return standby_on(session, "web", node)


def enter(cluster, node):
    cluster.session(node).leases.renew_place("web", Place(node, 0, 2, 0), 30, deadline=Deadline(5))


def test_only_a_queue_entry_of_the_target_node_counts(cluster):
    enter(cluster, "n2")
    assert [standby(cluster, node) for node in ("n2", "n3")] == [
        "present",
        "absent",
    ]


def test_a_queue_entry_for_the_role_counts_for_each_seat(cluster):
    enter(cluster, "n2")
    session = cluster.session("n1")
    session.elect("web#2", leased=True)
    assert standby_on(session, "web#2", "n2") == "present"


def test_a_standby_that_is_just_starting_is_awaited(cluster, monkeypatch):
    replace_source(monkeypatch, sleep=lambda _: enter(cluster, "n2"))
    assert standby(cluster, "n2") == "present"


def test_a_queue_entry_counts_even_if_the_local_voter_missed_it(cluster, monkeypatch):
    replace_source(monkeypatch, sleep=lambda _: pytest.fail("waited for a known standby"))
    with cluster.without("n1"):
        enter(cluster, "n2")
    assert standby(cluster, "n2") == "present"


def test_the_standby_is_unknown_if_the_targets_voter_does_not_answer(cluster):
    assert standby(cluster, "n4") == "unknown"
    with cluster.without("n3"):
        assert standby(cluster, "n3") == "unknown"


def test_queue_entries_may_be_missing_just_after_a_voter_change(cluster, monkeypatch):
    monkeypatch.setattr(Leases, "latest", lambda *_, **__: [Lease(b"", b"", b"", 3, None, 0, 0, older_s=9)])
    assert standby(cluster, "n2") == "unknown"


@pytest.mark.parametrize("seat", ["web", "web#2"])
def test_a_queue_entry_counts_even_if_a_voter_change_had_no_room_for_it(simulated, seat):
    cluster = simulated(3, 4)
    n1 = cluster.session("n1")
    tenure = n1.elect(seat, leased=True).tenure
    n1.leases.renew(seat, tenure.term, 10, deadline=Deadline(5))
    for number in range(20):
        n1.leases.renew_place("other", Place("n1", 0, 2, number), 60, deadline=Deadline(5))
    enter(cluster, "n4")
    alter(cluster, n1.voter_list(), voter_set(1, 2, 3, 4))
    assert not cluster.ledger("n4").queue("web").places
    assert standby_on(cluster.session("n4"), seat, "n4") == "present"


def test_an_earlier_election_for_the_role_does_not_leave_its_standbys_in_doubt(cluster):
    cluster.session("n1").elect("web")
    cluster.session("n1").recall("web")
    assert standby(cluster, "n3") == "absent"
