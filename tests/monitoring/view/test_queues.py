"""Commands get the right standbys on n3, although its voter has missed some changes."""

import pytest

from polity_cli.cli.roles import who
from polity_cli.core.consensus.places import Place, UnfitNote
from polity_cli.core.consensus.uses import Kind, RoleUse
from polity_cli.core.operations import uses
from polity_cli.core.operations.merged_queues import merged_places
from polity_cli.monitoring.view.reader import read_use_view, read_view
from polity_cli.monitoring.view.standbys import waiting
from polity_cli.roles.run.pins import contenders
from polity_cli.roles.run.reasons import STILL_HERE
from polity_cli.roles.run.work_lock import strays
from polity_cli.services.maintenance.retry_loop import operation_deadline

READERS = {
    "who": lambda session: who._waiting(session, "web", session.tenure_of("web"), operation_deadline()),
    "one seat": lambda session: waiting(read_view(session, ["web"]), "web"),
    "all roles": lambda session: waiting(read_view(session), "web"),
    "supervisor": lambda session: sorted(contenders(session, "web", operation_deadline()) - {"n1"}),
}


@pytest.fixture
def cluster(simulated):
    made = simulated(3, 4)
    n1 = made.session("n1")
    with made.without("n3"):
        uses.record(
            n1, "web", RoleUse(Kind.SERVICE), n1.elect("web", leased=True).tenure, operation_deadline()
        )
    return made


def renew(cluster, place, lasts_s=90):
    cluster.session(place.node).leases.renew_place("web", place, lasts_s, deadline=operation_deadline())
    cluster.sleep(1)


@pytest.mark.parametrize("reader", READERS)
def test_a_missed_standby_is_found_even_if_another_is_known(cluster, reader):
    with cluster.without("n3"):
        renew(cluster, Place("n2", 0, 2, 0))
    assert READERS[reader](cluster.session("n3")) == ["n2"]
    renew(cluster, Place("n4", 0, 4, 0))
    assert READERS[reader](cluster.session("n3")) == ["n2", "n4"]


@pytest.mark.parametrize("node", ["n1", "n3"])
@pytest.mark.parametrize("reader", READERS)
def test_a_standby_that_has_left_is_not_revived(cluster, reader, node):
    renew(cluster, Place("n2", 0, 2, 0))
    with cluster.without("n3"):
        renew(cluster, Place("n2", 0, 2, 0), lasts_s=0)
    assert READERS[reader](cluster.session(node)) == []


def test_a_standby_that_moved_back_in_the_queue_keeps_only_its_new_entry(cluster):
    renew(cluster, Place("n2", 0, 2, 0))
    renew(cluster, Place("n4", 0, 4, 0))
    with cluster.without("n3"):
        renew(cluster, Place("n2", 0, 6, 0))
    assert [place.node for place in merged_places(cluster.session("n3"), "web", operation_deadline())] == [
        "n4",
        "n2",
    ]


def test_a_report_of_a_running_resource_that_this_voter_missed_applies_until_it_is_withdrawn(cluster):
    note = UnfitNote("n2", f"{STILL_HERE}web.service", 2)
    n3 = cluster.session("n3")
    n3.holders()
    with cluster.without("n3"):
        renew(cluster, note)
    assert list(strays(n3, ["web"], operation_deadline())) == [("web", "n2")]
    renew(cluster, note)
    with cluster.without("n3"):
        renew(cluster, note, lasts_s=0)
    assert list(strays(n3, ["web"], operation_deadline())) == []


@pytest.mark.parametrize("seat", ["web", "web#2"])
def test_a_service_is_recognised_although_this_voter_has_missed_its_usage_record(cluster, seat):
    n3 = cluster.session("n3")
    assert read_use_view(n3, seat, n3.tenure_of(seat), operation_deadline()).is_service(seat)
