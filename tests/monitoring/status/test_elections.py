"""The problems of elected roles."""

import pytest

from polity_cli import LostElection
from polity_cli.core.client.client import Client
from polity_cli.core.client.session import Session
from polity_cli.core.consensus.tenure import PAUSED
from polity_cli.core.wire.report import NodeReport
from polity_cli.monitoring.status.status import Status
from polity_cli.system.clock import Deadline, time
from tests.proofs.simulator.elections import keep_time_of_day, lease_role

EXPIRED = "error", "lease_expired"


@pytest.fixture
def cluster(simulated, monkeypatch):
    cluster = simulated(3, 4)
    keep_time_of_day(cluster, monkeypatch)
    return cluster


def problems(cluster, node="n2"):
    work = Status(cluster.settings(node), is_once=True).read().work
    return [(problem.level, problem.kind) for problem in work.problems if problem.role == "poller"]


@pytest.mark.parametrize("node", ["n2", "n4"], ids=["a voter", "no voter"])
def test_an_expired_lease_is_an_error_until_a_node_takes_the_role(cluster, node):
    lease_role(cluster.session("n1"), "poller", 90)
    assert problems(cluster, node) == []
    cluster.status["n1"] = "failed"
    assert problems(cluster, node) == [("warning", "holder_gone")]
    cluster.sleep(95)
    assert problems(cluster, node) == [EXPIRED]
    lease_role(cluster.session("n3"), "poller", 90)
    assert problems(cluster, node) == []


@pytest.mark.parametrize(
    ("change", "later"),
    [
        (lambda session: session.recall("poller"), [EXPIRED]),
        (lambda session: session.transfer("poller", "n3"), [EXPIRED]),
        (lambda session: session.transfer("poller", PAUSED, anew=True), []),
    ],
    ids=["recall", "transfer", "pause"],
)
def test_the_nodes_get_one_lease_to_ask_after_a_change(cluster, change, later):
    lease_role(cluster.session("n1"), "poller", 90)
    cluster.sleep(200)
    change(cluster.session("n1"))
    cluster.sleep(60)
    assert problems(cluster) == []
    cluster.sleep(40)
    assert problems(cluster) == later


@pytest.mark.parametrize(("earlier_s", "expected"), [(90, []), (86400, [("warning", "long_lease")])])
def test_a_wait_for_a_much_longer_lease_is_a_warning(cluster, earlier_s, expected):
    lease_role(cluster.session("n1"), "poller", earlier_s)
    cluster.session("n1").recall("poller")
    with pytest.raises(LostElection):
        lease_role(cluster.session("n3"), "poller", 90)
    assert problems(cluster) == expected


@pytest.mark.parametrize(
    ("has_run_an_agent", "is_kept_lock", "expected"),
    [(True, False, [("warning", "holder_silent")]), (False, False, []), (True, True, [])],
)
def test_an_elected_holders_silent_agent_is_a_warning(
    cluster, monkeypatch, has_run_an_agent, is_kept_lock, expected
):
    answering = {"n1", "n2", "n3", "n4"}

    def ask_agents(settings, serf, agent, nodes, message, deadline):
        return ((node, NodeReport(clock_at=time()).data()) for node in nodes if node in answering)

    monkeypatch.setattr(Client.dialer, "ask_agents", ask_agents)
    monkeypatch.setattr(Session, "agent_nodes", lambda _: {"n4"} if has_run_an_agent else set())
    session = cluster.session("n4")
    session.elect("poller")
    if is_kept_lock:
        session.leases.renew("poller", 1, 1, deadline=Deadline(5))
    assert problems(cluster) == []
    answering.remove("n4")
    assert problems(cluster) == expected
