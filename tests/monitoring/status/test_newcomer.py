"""The status on a voter that has just booted or joined, and so has missed what the other voters know."""

import pytest

from polity_cli.core.consensus.messages import AskQueue
from polity_cli.core.consensus.places import Place
from polity_cli.core.consensus.uses import Kind, RoleUse
from polity_cli.core.operations import uses
from polity_cli.core.wire.report import NodeReport, Phase, WorkReport
from polity_cli.monitoring.status import status, survey
from polity_cli.system.clock import Deadline, utc
from tests.monitoring.status.histories import NOW
from tests.proofs.simulator.calls import alter
from tests.proofs.simulator.cluster import voter_set
from tests.proofs.simulator.faults import Slow


@pytest.fixture
def cluster(simulated):
    return simulated(3, 5)


def set_clocks(cluster, at):
    for ledger in cluster.ledgers():
        ledger.time_of_day = NOW + at


def start_web(cluster):
    session = cluster.session("n1")
    won = session.elect("web", leased=True).tenure
    uses.record(session, "web", RoleUse(Kind.SERVICE), won, Deadline(5))
    session.leases.renew("web", 1, 600, deadline=Deadline(5))


def stand_by(cluster, node, ticket=2):
    cluster.session(node).leases.renew_place("web", Place(node, 0, ticket, 0), 600, deadline=Deadline(5))


def report(cluster, monkeypatch, standbys=(), clocks=None):
    """Have all nodes send reports. `clocks` says by how many seconds the clock of a node is off."""
    standby = WorkReport("web", Kind.SERVICE, phase=Phase.STANDBY)
    reports = {
        node: NodeReport(clock_at=NOW + (clocks or {}).get(node, 0), work=(standby,) * (node in standbys))
        for node in cluster.voters()
    }
    monkeypatch.setattr(survey, "read_reports", lambda *_, **__: reports)


def work_on(cluster, node, *, is_once=True):
    cluster.sent.clear()
    return status.Status(cluster.settings(node), is_once=is_once).read().work


@pytest.mark.parametrize("node", ["n1", "n4"], ids=["the voter", "a node that hears that voter first"])
@pytest.mark.parametrize("has_reports", [True, False])
def test_a_standby_that_one_voter_has_missed_causes_no_warning(cluster, monkeypatch, node, has_reports):
    start_web(cluster)
    with cluster.without("n1"):
        stand_by(cluster, "n2")
    if has_reports:
        report(cluster, monkeypatch, standbys=["n2"])
    work = work_on(cluster, node)
    assert (work.problems, work.services[0].standbys) == ([], ["n2"])


def test_a_second_standby_is_found_too_and_keeps_its_rank(cluster, monkeypatch):
    start_web(cluster)
    stand_by(cluster, "n3", ticket=4)
    with cluster.without("n1"):
        stand_by(cluster, "n2")
    report(cluster, monkeypatch, standbys=["n2", "n3"])
    assert work_on(cluster, "n1").services[0].standbys == ["n2", "n3"]


def test_a_run_that_is_in_no_voters_queue_is_not_a_standby(cluster, monkeypatch):
    start_web(cluster)
    report(cluster, monkeypatch, standbys=["n2"])
    assert [problem.kind for problem in work_on(cluster, "n1").problems] == ["no_standby"]


@pytest.mark.parametrize("standbys", [[], ["n2"]])
def test_a_queue_that_agrees_with_the_reports_needs_no_query(cluster, monkeypatch, standbys):
    start_web(cluster)
    for node in standbys:
        stand_by(cluster, node)
    report(cluster, monkeypatch, standbys)
    assert work_on(cluster, "n1").services[0].standbys == standbys
    assert not any(isinstance(message, AskQueue) for message in cluster.sent)


@pytest.mark.parametrize("is_once", [True, False], ids=["the command", "the page"])
def test_a_voter_that_was_down_shows_since_when_a_service_really_runs(cluster, is_once):
    set_clocks(cluster, -9000)
    with cluster.without("n3"):
        start_web(cluster)
    set_clocks(cluster, -5)
    with cluster.without("n2"):
        cluster.session("n3").who("web")
    assert work_on(cluster, "n3", is_once=is_once).services[0].since == utc(NOW - 9000)


@pytest.mark.parametrize("joined_at", [-5, -200_000])
def test_voters_that_have_joined_show_since_when_roles_are_really_held(simulated, joined_at):
    cluster = simulated(1, 3)
    set_clocks(cluster, -900_000)
    start_web(cluster)
    cluster.session("n1").elect("primary")
    set_clocks(cluster, joined_at)
    alter(cluster, cluster.record, voter_set(1, 2, 3))
    for role in ("web", "primary"):
        cluster.session("n3").who(role)
    cluster.faults = [Slow("n1", 0.02)]
    work = work_on(cluster, "n3")
    assert [row.since for row in (*work.services, *work.held)] == [utc(NOW - 900_000)] * 2


def test_a_clock_that_is_behind_makes_no_service_older(simulated, monkeypatch):
    cluster = simulated(5)
    set_clocks(cluster, -60)
    cluster.ledger("n1").time_of_day -= 3600
    start_web(cluster)
    report(cluster, monkeypatch, clocks={"n1": -3600})
    assert work_on(cluster, "n3").services[0].since == utc(NOW - 60)
