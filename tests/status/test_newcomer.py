"""The status on a voter that has just booted or joined, and so has missed what the other voters know."""

import pytest

from polity_cli.client.uses import declare_use
from polity_cli.consensus.places import Place
from polity_cli.consensus.uses import Kind, RoleUse
from polity_cli.status import idle, status, survey
from polity_cli.system.clock import Deadline
from polity_cli.consensus.messages import AskQueue
from polity_cli.wire.report import NodeReport, Phase, WorkReport
from tests.status.histories import NOW


@pytest.fixture
def cluster(simulated):
    made = simulated(3, 5)
    made.keep_time_of(status, idle)
    return made


def set_clocks(cluster, at):
    for ledger in cluster.ledgers():
        ledger.time_of_day = NOW + at


def start_web(cluster):
    session = cluster.session("n1")
    declare_use(session, "web", RoleUse(Kind.SERVICE), Deadline(5))
    session.elect("web", leased=True)
    session.renew("web", 1, 600, deadline=Deadline(5))


def stand_by(cluster, node, ticket=2):
    cluster.session(node).renew_place("web", Place(node, 0, ticket, 0), 600, deadline=Deadline(5))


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


def test_a_run_that_no_voter_has_in_the_queue_is_no_standby(cluster, monkeypatch):
    start_web(cluster)
    report(cluster, monkeypatch, standbys=["n2"])
    assert [problem.kind for problem in work_on(cluster, "n1").problems] == ["no_standby"]


@pytest.mark.parametrize("standbys", [[], ["n2"]])
def test_a_queue_that_agrees_with_the_reports_costs_no_question(cluster, monkeypatch, standbys):
    start_web(cluster)
    for node in standbys:
        stand_by(cluster, node)
    report(cluster, monkeypatch, standbys)
    assert work_on(cluster, "n1").services[0].standbys == standbys
    assert not any(isinstance(message, AskQueue) for message in cluster.sent)
