"""Successive reads of the state of the cluster."""

import json
from itertools import count

import pytest

from polity_cli.http import status
from tests.http.histories import History


@pytest.fixture
def cluster(simulated):
    made = simulated(3, 4)
    made.keep_time_of(status)
    return made


def test_rows_follow_tenures_and_serf(cluster):
    for number in range(120):
        History(cluster, f"r{number}").fill("n1", -900, "start")
    reader = status.Status(cluster.settings("n2"))

    def first_row():
        cluster.sleep(1000)
        view = reader.read()
        assert json.loads(view.body) == view.data
        return [view.data["roles"][0][key] for key in ("term", "reason", "holder_status")]

    assert first_row() == [1, "start", "alive"]
    History(cluster, "r0").empty(-500).fill("n1", -10, "again")
    assert first_row() == [3, "again", "alive"]
    cluster.kill("n1")
    assert first_row() == [3, "again", "failed"]


def test_two_polities_are_named_also_without_a_quorum(cluster):
    cluster.found_another("n4")
    cluster.kill("n2", "n3")
    cluster.before("holders", cluster.kill, "n4")
    assert status.Status(cluster.settings("n1")).read().data["error"].startswith("two polities meet")


@pytest.mark.parametrize(("takes_s", "pause_s"), [(0.001, 2), (0.01, 10), (0.1, 14), (0.5, 50)])
def test_a_costly_read_is_cached_for_longer(cluster, monkeypatch, takes_s, pause_s):
    monkeypatch.setattr(status, "thread_time", count(0, takes_s).__next__)
    reader = status.Status(cluster.settings("n1"))
    reader.read()
    cluster.sleep(1000)
    view = reader.read()
    cluster.sleep(pause_s - 0.1)
    assert reader.read() is view
    cluster.sleep(0.2)
    assert reader.read() is not view
