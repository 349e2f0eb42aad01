"""A drain of n1, which has just won `dns` with a lease of 90 seconds.

`tests/proofs/simulation/leased_elections.py` has the races.
"""

import re

import pytest

from polity_cli import Polity
from polity_cli.core.client.leases import Leases
from polity_cli.core.consensus.messages import Renew
from polity_cli.core.consensus.operation import Verdict
from polity_cli.core.consensus.tenure import VOTER_LIST
from polity_cli.core.election.leased_election import LeasedElection
from polity_cli.core.election.request import ElectionRequest
from polity_cli.core.election.steps import run_election
from polity_cli.core.operations import uses
from polity_cli.core.operations.drains import is_drained
from polity_cli.errors import ElectionAborted, LostElection, NoQuorum, StillWorking
from polity_cli.services.maintenance.drain import Drain, undrain
from polity_cli.services.maintenance.retry_loop import RetryLoop
from polity_cli.system.clock import Deadline
from polity_cli.system.stop import Stop
from polity_cli.testing import FakeCluster
from tests.proofs.simulator.elections import lease_role


@pytest.fixture
def cluster(simulated):
    made = simulated(3)
    lease_role(made.session("n1"), "dns", 90)
    return made


def drain(cluster, node="n1", *, timeout_s=600, force=False, stop=None, report=print):
    """Return the roles that the drain has moved, and the seconds that it took."""
    started_s = cluster.now_s
    operation = Drain(node, "", force=force)
    operation.run(RetryLoop(cluster.client("n3").session, Deadline(timeout_s), stop or Stop(), report))
    return operation.moved, cluster.now_s - started_s


def interrupt_the_wait(cluster):
    stop = Stop()
    with pytest.raises(ElectionAborted, match="its lease on dns"):
        drain(cluster, stop=stop, report=lambda text: "lease" in text and stop.set())


def state(cluster):
    """Return the holder of dns, and whether n1 is drained."""
    session = cluster.session("n3")
    return session.tenure_of("dns").holder, is_drained(session, "n1", Deadline(5))


def test_a_drain_recalls_the_role_and_says_once_how_long_it_waits(cluster):
    said = []
    moved, took_s = drain(cluster, report=said.append)
    assert (moved, state(cluster)) == (["dns"], (None, True))
    assert 90 <= took_s < 100
    moving, waiting = said
    assert moving == "dns is moving off n1"
    assert re.fullmatch("n1 is drained, but its lease on dns runs for up to 9[01] s", waiting)
    assert lease_role(cluster.session("n2"), "dns", 90).verdict is Verdict.WON


def test_the_leases_of_all_seats_run_at_the_same_time(cluster):
    for node, seat in (("n2", "crawl"), ("n1", "crawl#2")):
        session = cluster.session(node)
        run_election(session, ElectionRequest(seat), Deadline(30), LeasedElection(session, "crawl", 150, 2))
    moved, took_s = drain(cluster)
    assert moved == ["crawl#2", "dns"]
    assert 150 <= took_s < 160
    assert cluster.session("n3").tenure_of("crawl").holder == "n2"


def test_a_lease_that_outlasts_the_timeout_is_refused_before_anything_changes(cluster):
    with pytest.raises(StillWorking, match=r"n1 is not drained: its lease on dns runs for another 9\d s"):
        drain(cluster, timeout_s=60)
    assert state(cluster) == ("n1", False)


def test_another_elected_role_is_refused_before_anything_changes(cluster):
    cluster.session("n1").elect("primary")
    with pytest.raises(StillWorking, match=r"which do not move automatically: primary$"):
        drain(cluster)
    assert state(cluster) == ("n1", False)


def test_a_kept_lock_is_refused_although_its_role_is_recorded_as_an_election(cluster):
    session = cluster.session("n1")
    session.leases.renew("dns", session.transfer("dns", "n1", anew=True).tenure.term, 1, deadline=Deadline(5))
    cluster.sleep(2)
    with pytest.raises(StillWorking, match="holds locks whose commands are no longer running: dns"):
        drain(cluster)


def test_a_forced_drain_does_not_wait(cluster):
    moved, took_s = drain(cluster, force=True, timeout_s=10)
    assert moved == ["dns"]
    assert took_s < 10


def test_a_first_drain_warns_about_the_long_lease_of_a_role_that_the_operator_has_moved(cluster):
    cluster.session("n3").transfer("dns", "n2")
    operation = Drain("n1", "", force=False)
    operation.run(RetryLoop(cluster.client("n3").session, Deadline(10), Stop(), print))
    (warning,) = operation.doubts
    assert re.match(r"n1 no longer holds dns, but its lease runs for another 9\d s", warning)


def test_a_drain_after_an_undrain_waits_for_the_rest_of_the_lease(cluster):
    interrupt_the_wait(cluster)
    undrain(cluster.session("n3"), "n1", "", Deadline(5))
    assert drain(cluster)[1] > 85


def test_a_drain_waits_for_a_seat_that_something_else_recalls_first(cluster):
    cluster.before("elect", lambda: cluster.session("n2").recall("dns"))
    moved, took_s = drain(cluster)
    assert moved == []
    assert took_s >= 90


def elect_successor(cluster):
    with pytest.raises(LostElection, match="the lease of n1 runs"):
        lease_role(cluster.session("n2"), "dns", 90)


def test_a_successor_that_is_still_waiting_has_no_lease_to_wait_for(cluster):
    cluster.session("n3").recall("dns")
    elect_successor(cluster)
    assert drain(cluster, "n2", timeout_s=10)[0] == ["dns"]
    assert drain(cluster, "n2", timeout_s=10)[0] == []


def forget_role(cluster):
    outcome = uses.forget(cluster.session("n2"), "dns", deadline=Deadline(5), retry=False, reason="")
    assert outcome.verdict is Verdict.FORGOTTEN


@pytest.mark.parametrize("meanwhile", [state, elect_successor, forget_role])
def test_a_repeated_drain_waits_for_the_rest_of_the_lease(cluster, meanwhile):
    interrupt_the_wait(cluster)
    cluster.sleep(30)
    meanwhile(cluster)
    with pytest.raises(StillWorking, match=r"n1 is drained, but its lease on .* longer than the timeout"):
        drain(cluster, timeout_s=20)
    assert 55 < drain(cluster)[1] < 70


def test_a_repeated_drain_finds_the_lease_without_a_listing(cluster, monkeypatch):
    def too_slow(*_, **__):
        raise NoQuorum("no listing")

    interrupt_the_wait(cluster)
    monkeypatch.setattr(Leases, "running", too_slow)
    assert drain(cluster)[1] > 85


def test_a_lease_that_a_change_of_the_voters_has_merged_counts_too(cluster):
    for ledger in cluster.ledgers():
        ledger.give_lease(Renew(b"", *ledger.me()[1:3], VOTER_LIST, "n1", 0, 200))
    with pytest.raises(StillWorking, match="its lease on dns runs for another 200 s"):
        drain(cluster, timeout_s=150)


def test_the_fake_cluster_refuses_and_waits_like_a_real_one():
    with FakeCluster(), Polity() as polity:
        polity.run_election("dns", lease_s=600).result()
        with pytest.raises(StillWorking, match="is not drained: its lease on dns"):
            polity.drain(timeout_s=30)
        assert polity.drain(force=True) == ["dns"]
        with pytest.raises(StillWorking, match="is drained, but its lease on dns"):
            polity.drain(timeout_s=30)
