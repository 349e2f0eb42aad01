"""`service test-fence` resets only a machine on which nothing is running."""

import pytest

from polity_cli.core.consensus.drain_marks import mark_of
from polity_cli.core.consensus.tenure import MANUAL, OTHER_USER, SURVIVORS
from polity_cli.errors import StillWorking
from polity_cli.services.units import watchdog_owner
from polity_cli.services.units.managed_service import ManagedService
from polity_cli.services.units.setup.fence_check import check_node_is_idle
from polity_cli.system.clock import Deadline


@pytest.fixture
def cluster(simulated, monkeypatch):
    """A cluster whose node n1 is drained, and has no managed services."""
    monkeypatch.setattr(ManagedService, "all", list)
    monkeypatch.setattr(watchdog_owner, "claims", list)
    cluster = simulated(3)
    cluster.session("n1").elect(mark_of("n1"))
    return cluster


def assert_refused(session):
    with pytest.raises(StillWorking, match="n1 is still running"):
        check_node_is_idle(session, Deadline(5))


@pytest.mark.parametrize("mark", [b"", MANUAL, OTHER_USER, SURVIVORS])
def test_a_lock_prevents_the_reset_whether_or_not_it_fails_over(cluster, mark):
    session = cluster.session("n1")
    session.elect("migrate", leased=True, mark=mark)
    assert_refused(session)
    session.recall("migrate", released=True)
    check_node_is_idle(session, Deadline(5))


def test_a_kept_lock_prevents_the_reset_until_its_lease_is_over(cluster):
    session = cluster.session("n1")
    held = session.elect("migrate").tenure
    session.leases.renew("migrate", held.term, 30, deadline=Deadline(5))
    assert_refused(session)
    cluster.sleep(31)
    check_node_is_idle(session, Deadline(5))


def test_another_nodes_lock_does_not_prevent_the_reset(cluster):
    cluster.session("n2").elect("migrate", leased=True, mark=MANUAL)
    check_node_is_idle(cluster.session("n1"), Deadline(5))
