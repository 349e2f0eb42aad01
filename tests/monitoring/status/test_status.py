"""Successive reads of the state of the cluster."""

import json
from itertools import count

import pytest

from polity_cli.core.client.leases import Leases
from polity_cli.core.client.session import Session
from polity_cli.core.consensus.places import Place
from polity_cli.monitoring.status import status
from polity_cli.monitoring.view import queues
from polity_cli.system.clock import Deadline
from tests.monitoring.status.histories import History
from tests.proofs.simulator.source import replace_source


@pytest.fixture
def cluster(simulated):
    return simulated(3, 4)


def test_rows_follow_tenures_and_serf(cluster):
    for number in range(120):
        History(cluster, f"r{number}").fill("n1", -900, "start")
    reader = status.Status(cluster.settings("n2"))

    def first_row():
        cluster.sleep(1000)
        view = reader.read()
        assert json.loads(view.body) == view.data
        return [view.data["roles"][0][key] for key in ("term", "reason", "holder_status", "recall")]

    assert first_row() == [1, "start", "alive", None]
    History(cluster, "r0").empty(-500).fill("n1", -10, "again")
    assert first_row() == [3, "again", "alive", None]
    cluster.kill("n1")
    assert first_row() == [3, "again", "failed", "polity recall --holder n1 --term 3 r0"]


@pytest.mark.parametrize("node", ["n2", "n4"], ids=["a voter", "no voter"])
def test_a_row_shows_live_waiters_and_an_expired_lease(cluster, node):
    session = cluster.session("n1")
    session.elect("web", leased=True)
    session.leases.renew("web", 1, 20, deadline=Deadline(5))
    for ticket, waiter in enumerate(("n4", "n3", "n2"), start=1):
        session.leases.renew_place("web", Place(waiter, 0, 2 * ticket, 0), 600, deadline=Deadline(5))
    reader = status.Status(cluster.settings(node))
    (row,) = reader.read().data["roles"]
    assert (row["waiting"], row["idle"]) == (["n4", "n3", "n2"], None)
    cluster.kill("n3")
    cluster.sleep(100)
    (row,) = reader.read().data["roles"]
    assert (row["waiting"], row["idle"]) == (["n4", "n2"], "lease_over")
    assert row["recall"] == "polity recall --holder n1 --term 1 web"


def test_without_a_quorum_the_status_has_the_newest_holders_and_only_a_true_time(simulated):
    cluster = simulated(3)
    for role in ("moved", "retired", "same"):
        cluster.session("n1").elect(role)
    reader = status.Status(cluster.settings("n1"))
    assert reader.read().data["confirmed"]
    session = cluster.session("n1")
    session.transfer("moved", "n2")
    session.recall("retired")
    session.forget("retired")
    session.elect("new")
    cluster.sleep(60)
    cluster.kill("n2", "n3")
    data = reader.read().data
    assert {row["role"]: row["holder"] for row in data["roles"]} == {"moved": "n2", "new": "n1", "same": "n1"}
    assert (data["outcome"], data["confirmed"]) == ("no_quorum", None)


def test_two_clusters_are_reported_even_without_a_quorum(cluster):
    cluster.bootstrap_another("n4")
    cluster.kill("n2", "n3")
    cluster.before("holders", cluster.kill, "n4")
    assert (
        status.Status(cluster.settings("n1")).read().data["error"].startswith("two separate polity clusters")
    )


@pytest.mark.parametrize(
    ("is_constant", "takes_s", "pause_s"),
    [(False, 0.001, 2), (False, 0.005, 5), (False, 5, 10), (True, 0.02, 2), (True, 5, 5)],
)
def test_a_costly_read_is_cached_for_longer_but_at_most_ten_seconds(
    cluster, monkeypatch, is_constant, takes_s, pause_s
):
    replace_source(monkeypatch, thread_time=count(0, takes_s).__next__)
    reader = status.Status(cluster.settings("n1"), is_constant=is_constant)
    reader.read()
    cluster.sleep(1000)
    view = reader.read()
    cluster.sleep(pause_s - 0.1)
    assert reader.read() is view
    cluster.sleep(0.2)
    assert reader.read() is not view


@pytest.mark.parametrize("is_cut", [False, True], ids=["a whole list", "a list that is cut"])
def test_a_non_voter_reads_leases_and_queues_from_one_list(cluster, monkeypatch, is_cut):
    """The simulated voters answer with as little room as by Serf."""
    monkeypatch.setattr(Session, "has_agent", True)
    monkeypatch.setattr(queues, "_FEW_ROLES", 0)
    session, roles = cluster.session("n1"), [f"r{number}" for number in range(9 if is_cut else 2)]
    for role in ("dead", *roles):
        session.elect(role, leased=True)
        session.leases.renew(role, 1, 1 if role == "dead" else 600, deadline=Deadline(5))
    for role in roles:
        session.leases.renew_place(role, Place("n2", 0, 2, 0), 600, deadline=Deadline(5))
    cluster.sleep(10)
    asked, shipped = [], Leases.latest
    monkeypatch.setattr(
        Leases, "latest", lambda it, role, **options: asked.append(role) or shipped(it, role, **options)
    )
    if not is_cut:
        monkeypatch.delattr(queues, "places_by_role")
    rows = status.Status(cluster.settings("n4")).read().data["roles"]
    assert [(row["waiting"], row["idle"]) for row in rows] == [
        ([], "lease_over"),
        *[(["n2"], None)] * len(roles),
    ]
    assert set(asked) == {"dead"}
