"""Waits that are too long for real agents. `tests/proofs/simulation/runs/test_green.py` has whole drains."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from polity_cli.core.consensus.places import Place
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.core.consensus.work_locks import lock_of
from polity_cli.core.wire.report import LONGEST_START_S, NodeReport, Phase, WorkReport
from polity_cli.monitoring.view.view import View
from polity_cli.services.maintenance import arrival
from polity_cli.services.maintenance.arrival import MoveBack, TargetStartup


@pytest.fixture
def session(monkeypatch):
    """n2 holds db and reports a start since time 0. n1 has the work lock, and a place in the queue."""
    made = Mock(now_s=0.0, node="n3")
    made.held = {"db": Tenure(3, "n2", b"claim"), lock_of("db"): Tenure(1, "n1", b"claim")}
    made.tenures.return_value = []
    made.leases.latest.return_value = [SimpleNamespace(term=3, left_s=10, older_s=0)]
    made.status = {"n1": "alive", "n2": "alive"}

    def deadline(limit_s):
        end_s = made.now_s + limit_s
        return SimpleNamespace(left_s=lambda: max(0, end_s - made.now_s))

    def read_view(*_, **__):
        work = WorkReport("db", phase=Phase.STARTING, phase_s=made.now_s, seat="db", term=3)
        return View(made.held, made.status, {"n2": NodeReport(work=(work,))}, {"db": [Place("n1", 0, 2, 0)]})

    monkeypatch.setattr(arrival, "Deadline", deadline)
    monkeypatch.setattr(arrival, "read_view", read_view)
    return made


def failure_after(session, watched, seconds):
    watched.look(session)
    session.now_s += seconds
    watched.look(session)
    return watched.failure


def way_back(session):
    session.held[lock_of("db")] = Tenure(3, "n2", b"claim")
    failed = TargetStartup("db", 1, ["n2"])
    assert failure_after(session, failed, LONGEST_START_S)
    return MoveBack(failed, "n1")


def test_a_slow_stop_does_not_count_towards_the_next_start(session):
    watched = TargetStartup("db", 1, ["n2"])
    assert not failure_after(session, watched, 2 * LONGEST_START_S)
    session.held[lock_of("db")] = Tenure(3, "n2", b"claim")
    assert not failure_after(session, watched, LONGEST_START_S - 1)
    assert failure_after(session, watched, 1) == "on n2, it is not up after 10 min"


def test_no_service_returns_to_a_node_that_has_died(session):
    session.status["n1"] = "failed"
    assert way_back(session).look(session)
    session.transfer.assert_not_called()


def test_a_role_returned_to_a_node_that_does_not_run_it_is_left_to_the_standbys(session):
    back = way_back(session)
    assert back.look(session)
    assert session.transfer.call_args.args == ("db", "n1")
    assert session.transfer.call_args.kwargs["leased"], "so that the move expires"
    session.held["db"], session.leases.latest.return_value = Tenure(5, "n1", b"claim"), []
    assert back.look(session)
    session.now_s += 60
    assert back.look(session) is None
    assert back.outcome == "db is NOT up again yet"
