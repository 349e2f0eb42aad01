"""The problems of elected roles."""

import re

import pytest

from polity_cli import LostElection
from polity_cli.cli.monitoring.status_text import screen
from polity_cli.core.client.client import Client
from polity_cli.core.client.session import Session
from polity_cli.core.consensus.tenure import PAUSED
from polity_cli.core.wire.report import NodeReport
from polity_cli.monitoring.notify.status_reader import election_leases
from polity_cli.monitoring.status.status import Status
from polity_cli.system.clock import Deadline, time
from tests.proofs.simulator.calls import alter
from tests.proofs.simulator.cluster import voter_set
from tests.proofs.simulator.elections import keep_time_of_day, lease_role

EXPIRED = "error", "lease_expired"


@pytest.fixture
def cluster(simulated, monkeypatch):
    cluster = simulated(3, 4)
    keep_time_of_day(cluster, monkeypatch)
    return cluster


def read(cluster, node="n2"):
    return Status(cluster.settings(node), is_once=True).read()


def problems(cluster, node="n2"):
    found = read(cluster, node).work.problems
    return [(problem.level, problem.kind) for problem in found if problem.role == "poller"]


def hint(cluster):
    return next(problem.hint for problem in read(cluster).work.problems if problem.role == "poller")


@pytest.mark.parametrize("node", ["n2", "n4"], ids=["a voter", "no voter"])
def test_an_expired_lease_is_an_error_until_a_node_takes_the_role(cluster, node):
    lease_role(cluster.session("n1"), "poller", 90)
    assert problems(cluster, node) == []
    cluster.status["n1"] = "failed"
    assert problems(cluster, node) == [("warning", "holder_gone")]
    assert ("recall" in hint(cluster), read(cluster).data["roles"][0]["recall"]) == (False, None)
    cluster.sleep(95)
    assert problems(cluster, node) == [EXPIRED]
    assert "longer than the lease of 90 s" in hint(cluster)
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


def test_the_hint_for_a_mistyped_lease_gives_the_role_back(cluster):
    lease_role(cluster.session("n1"), "poller", 86400)
    cluster.session("n1").transfer("poller", "n3")
    with pytest.raises(LostElection):
        lease_role(cluster.session("n3"), "poller", 90)
    assert hint(cluster).endswith("`polity transfer --to n1 poller`")
    cluster.status["n1"] = "failed"
    assert "transfer" not in hint(cluster)
    cluster.status["n1"] = "alive"
    cluster.session("n3").transfer("poller", "n1")
    assert (lease_role(cluster.session("n1"), "poller", 90).tenure.holder, problems(cluster)) == ("n1", [])


@pytest.mark.parametrize("node", ["n2", "n4"], ids=["a voter", "no voter"])
def test_a_roles_line_shows_its_lease_and_the_time_left(cluster, node):
    def leases():
        lines = screen(read(cluster, node), shows_all=True)
        return [line.split("  ")[-1].strip() for line in lines if line.startswith(("plain ", "poller "))]

    cluster.session("n1").elect("plain")
    lease_role(cluster.session("n1"), "poller", 90)
    cluster.sleep(50)
    assert re.fullmatch(r"- 90 s, (39|4[01]) s left", " ".join(leases()))
    cluster.sleep(50)
    assert leases() == ["90 s, not renewed", "-"]


@pytest.mark.parametrize(("lease_s", "shown"), [(150, "150 s"), (600, "10 min"), (9000, "150 min")])
def test_the_length_of_a_lease_is_never_rounded(cluster, lease_s, shown):
    lease_role(cluster.session("n1"), "poller", lease_s)
    cluster.sleep(3 * lease_s)
    assert f"the lease of {shown}, raise" in hint(cluster)
    assert f"  {shown}, not renewed" in "\n".join(screen(read(cluster, "n2"), shows_all=True))


@pytest.fixture
def answering(monkeypatch):
    """The nodes whose agents send a report. All have published a port."""
    nodes = {"n1", "n2", "n3", "n4"}

    def ask_agents(settings, serf, agent, asked, message, deadline):
        return ((node, NodeReport(clock_at=time()).data()) for node in asked if node in nodes)

    monkeypatch.setattr(Client.dialer, "ask_agents", ask_agents)
    ports = dict.fromkeys(nodes, 7400)
    monkeypatch.setattr(Session, "agent_ports", lambda _: ports)
    return nodes


@pytest.mark.parametrize(
    ("has_run_an_agent", "is_kept_lock", "expected"),
    [(True, False, [("warning", "holder_silent")]), (False, False, []), (True, True, [])],
)
def test_an_elected_holders_silent_agent_is_a_warning(
    cluster, monkeypatch, answering, has_run_an_agent, is_kept_lock, expected
):
    if not has_run_an_agent:
        monkeypatch.setattr(Session, "agent_ports", lambda _: {})
    session = cluster.session("n4")
    session.elect("poller")
    if is_kept_lock:
        session.leases.renew("poller", 1, 1, deadline=Deadline(5))
    assert problems(cluster) == []
    answering.remove("n4")
    cluster.down.add("n4")
    assert problems(cluster) == expected


@pytest.mark.parametrize("lease_s", [0, 90])
def test_a_holder_without_a_report_is_not_silent_while_it_votes(cluster, answering, lease_s):
    lease_role(cluster.session("n1"), "poller", lease_s)
    answering.remove("n1")
    assert problems(cluster) == []
    cluster.down.add("n1")
    assert problems(cluster) == [("warning", "holder_silent")]
    assert ("port 7400" in hint(cluster), "recall" in hint(cluster)) == (True, not lease_s)


@pytest.mark.parametrize("is_kept_lock", [False, True])
def test_a_dead_holders_lock_may_have_failed(cluster, is_kept_lock):
    session = cluster.session("n4")
    session.elect("poller")
    if is_kept_lock:
        session.leases.renew("poller", 1, 1, deadline=Deadline(5))
    cluster.sleep(5)
    cluster.kill("n4")
    (problem,) = (problem for problem in read(cluster).work.problems if problem.role)
    assert (problem.kind, "may have failed" in problem.text) == ("holder_gone", is_kept_lock)


def test_a_long_shared_lease_is_an_error_until_it_is_short(cluster):
    for number in range(12):
        lease_role(cluster.session("n1"), f"report-{number}", 3 * 3600)
    status = Status(cluster.settings("n2"))
    assert status.read().work.level is None
    alter(cluster, cluster.record, voter_set(1, 2, 3, 4))  # the simulated voters answer through Serf
    cluster.sleep(20)
    work = status.read().work
    assert (work.problems[0].kind, work.summary) == (
        "shared_lease",
        "Work is not being done: no role can fail over",
    )
    assert "for another 3 h" in work.problems[0].text
    assert "the node that changed the voters" in work.problems[0].hint
    cluster.sleep(3 * 3600 - 100)
    assert status.read().work.level is None


def test_notifications_learn_the_lease_of_a_vacant_role(cluster):
    lease_role(cluster.session("n1"), "poller", 90)
    cluster.session("n1").recall("poller")
    assert election_leases(read(cluster)) == {"poller": 90}
