"""Which held roles count as idle, and which do not."""

import pytest

from polity_cli.core.client.leases import Leases
from polity_cli.doctor.holders import check_holders
from polity_cli.monitoring.status.idle import IdleCause, IdleRoles
from polity_cli.system.clock import Deadline
from tests.proofs.simulator.source import replace_source


@pytest.fixture
def cluster(simulated):
    """All tenures start at the time of day 0."""
    made = simulated(3, 4)
    for ledger in made.ledgers():
        ledger.time_of_day = 0
    return made


def run(cluster, lease_s=5, *, leased=True, slot=""):
    cluster.session("n1").elect("web", leased=leased, slot=slot)
    renew(cluster, "n1", 1, lease_s)


def renew(cluster, node, term, lease_s=5):
    cluster.session(node).leases.renew("web", term, lease_s, deadline=Deadline(5))


def after(cluster, seconds, node="n2", roles=None):
    cluster.sleep(seconds)
    session = cluster.session(node)
    return (roles or IdleRoles(cluster.clock)).find(session, session.holders(), 5).get("web")


@pytest.mark.parametrize("node", ["n2", "n4"], ids=["a voter", "no voter"])
@pytest.mark.parametrize("how", [{}, {"leased": False, "slot": "7"}], ids=["marked", "an earlier version"])
def test_a_role_is_idle_while_its_lease_is_expired(cluster, node, how):
    run(cluster, **how)
    roles = IdleRoles(cluster.clock)
    assert [after(cluster, seconds, node, roles) for seconds in (1, 5)] == [None, IdleCause.LEASE_OVER]
    renew(cluster, "n1", 1)
    assert after(cluster, 0, node, roles) is None


def test_a_running_lease_in_the_ledger_costs_no_query(cluster, monkeypatch):
    run(cluster)
    monkeypatch.delattr(Leases, "latest")
    assert after(cluster, 1) is None


@pytest.mark.parametrize("how", ["elect", "elect with a slot", "keep"])
def test_a_role_that_needs_no_run_is_never_idle(cluster, how):
    cluster.session("n1").elect("web", slot="7" if "slot" in how else "")
    if how == "keep":
        renew(cluster, "n1", 1)
    assert after(cluster, 60) is None
    cluster.session("n1").transfer("web", "n3")
    assert after(cluster, 60) is None


@pytest.mark.parametrize("node", ["n2", "n4"], ids=["a voter", "no voter"])
def test_a_role_is_idle_after_transfers_from_a_run_until_a_run_starts(cluster, node):
    run(cluster, 1)
    cluster.session("n1").transfer("web", "n3")
    assert [after(cluster, seconds, node) for seconds in (3, 10)] == [None, IdleCause.NO_RUN]
    cluster.session("n1").transfer("web", "n2")
    assert after(cluster, 0, node) == IdleCause.NO_RUN
    cluster.session("n2").transfer("web", "n2", anew=True)  # a run with --keep
    assert after(cluster, 60, node) is None


@pytest.mark.parametrize("leased", [False, True], ids=["transferred", "taken by a run"])
def test_a_role_is_not_idle_while_the_earlier_command_may_run(cluster, leased):
    run(cluster, 50)
    cluster.session("n3").transfer("web", "n3", leased=leased)
    assert [after(cluster, seconds) for seconds in (40, 20)] == [None, IdleCause.NO_RUN]


def test_the_end_of_the_earlier_command_ends_the_hand_over(cluster):
    run(cluster, 50)
    cluster.session("n1").transfer("web", "n3")
    cluster.ledger("n1").save_end("web", 1, cluster.ledger("n1").me().polity)
    assert after(cluster, 15) == IdleCause.NO_RUN


def test_a_failover_in_progress_does_not_count_as_idle(cluster, monkeypatch):
    run(cluster)
    replace_source(monkeypatch, sleep=lambda _: cluster.session("n3").transfer("web", "n3", leased=True))
    assert after(cluster, 6) is None


def test_a_service_is_idle_once_a_command_with_keep_has_ended(cluster):
    run(cluster, leased=False)
    session = cluster.session("n2")
    assert IdleRoles(cluster.clock).find(session, session.holders(), 5, services={"web"}) == {}
    cluster.sleep(6)
    assert IdleRoles(cluster.clock).find(session, session.holders(), 5, services={"web"}) == {
        "web": IdleCause.LEASE_OVER
    }


def test_no_failover_is_expected_without_a_standby(cluster, monkeypatch):
    run(cluster)
    cluster.sleep(6)
    replace_source(monkeypatch, sleep=lambda _: pytest.fail("waited for a failover"))
    session = cluster.session("n2")
    assert IdleRoles(cluster.clock).find(session, session.holders(), 5, unattended={"web"}) == {
        "web": IdleCause.LEASE_OVER
    }


def test_a_role_stays_idle_while_no_quorum_answers(cluster):
    run(cluster)
    roles, session = IdleRoles(cluster.clock), cluster.session("n2")
    tenures = session.holders()
    assert after(cluster, 6, roles=roles) == IdleCause.LEASE_OVER
    cluster.kill("n1", "n3")
    assert roles.find(session, tenures, 5) == {"web": IdleCause.LEASE_OVER}


@pytest.mark.parametrize("node", ["n2", "n4"], ids=["a voter", "no voter"])
def test_doctor_reports_the_cause_and_the_next_step(cluster, node):
    run(cluster)
    assert list(check_holders(cluster.session(node), has_quorum=True)) == []
    cluster.sleep(6)
    (finding,) = check_holders(cluster.session(node), has_quorum=True)
    assert finding.level == "warn"
    assert finding.text == "n1 holds web (term 1); nothing is running, because its lease has expired"
    assert "`polity recall --holder n1 --term 1 web`" in finding.advice
