"""Looks at the cluster, one after the other."""

import json
from contextlib import nullcontext
from itertools import count
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from polity_cli.errors import NoQuorum, TwoPolities
from polity_cli.http import status
from polity_cli.transport.port import Node
from tests.http.test_changes import Log, Session


@pytest.fixture
def session(monkeypatch):
    made = Session({f"r{n}": Log().fill("n1", -900, "start") for n in range(120)})
    made.node, made.last_members, made.now_s = "n1", [Node("n1", "alive", True)], 0
    made.electorate = lambda **_: SimpleNamespace(polity=b"polity-1")
    made.holders = lambda **_: {role: log.tenure for role, log in made.logs.items()}
    monkeypatch.setattr(status, "open_session", lambda *_: nullcontext(made))
    monkeypatch.setattr(status, "voter_list", Mock())
    monkeypatch.setattr(status, "summary", lambda _: {"has_quorum": True})
    monkeypatch.setattr(status, "monotonic", lambda: made.now_s)
    return made


def test_rows_follow_tenures_and_serf(session):
    looks = status.Status(None)

    def first_row():
        session.now_s += 1000
        view = looks.look()
        assert json.loads(view.body) == view.data
        return [view.data["roles"][0][key] for key in ("term", "reason", "holder_status")]

    assert first_row() == [1, "start", "alive"]
    session.logs["r0"].empty(-500).fill("n1", -10, "again")
    assert first_row() == [3, "again", "alive"]
    session.last_members = [Node("n1", "failed", True)]
    assert first_row() == [3, "again", "failed"]


def test_two_polities_are_named_also_without_a_quorum(session):
    status.voter_list.side_effect = TwoPolities("two polities meet")
    session.ledger, session.holders = None, Mock(side_effect=NoQuorum("silence"))
    assert status.Status(None).look().data["error"] == "two polities meet"


@pytest.mark.parametrize(("takes_s", "pause_s"), [(0.001, 2), (0.01, 10), (0.1, 14), (0.5, 50)])
def test_a_costly_look_is_good_for_longer(session, monkeypatch, takes_s, pause_s):
    monkeypatch.setattr(status, "thread_time", count(0, takes_s).__next__)
    looks = status.Status(None)
    looks.look()
    session.now_s = 1000
    view = looks.look()
    session.now_s += pause_s - 0.1
    assert looks.look() is view
    session.now_s += 0.2
    assert looks.look() is not view
