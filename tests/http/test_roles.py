"""`GET /role/NAME` without a cluster: how often the voters are asked, and what clients wait for."""

from __future__ import annotations

import json
from types import SimpleNamespace

import pytest

from polity_cli.consensus.tenure import VACANT
from polity_cli.http import roles
from polity_cli.http.future import Future
from polity_cli.http.holding import Known
from polity_cli.http.request import BadRequest
from polity_cli.http.roles import Roles

HELD = VACANT.filled_by("n1", b"claim--1")
RECALLED = HELD.emptied(b"claim--2")


class Reader(SimpleNamespace):
    """Reads at once when told to."""

    def __init__(self):
        super().__init__(known={}, dates={}, failed_s=float("-inf"), problem="", wanted=[])

    def want(self, names, *, anew=False):
        self.wanted.append(([*names], Future(), anew))
        return self.wanted[-1][1]

    def read(self, now_s, tenure):
        names, done, _ = self.wanted.pop()
        self.known[names[0]] = Known(tenure, now_s, 0.0)
        done.set_result(None)


@pytest.fixture
def clock(monkeypatch):
    clock = SimpleNamespace(now_s=100.0)
    monkeypatch.setattr(roles, "boottime_s", lambda: clock.now_s)
    return clock


@pytest.fixture
def web(clock):
    """The answers of n1, which holds web."""
    web = Roles(Reader())
    web.node = "n1"
    first = web.answer("web")
    assert not first.done(), "the first client waits for a reading"
    web._reader.read(clock.now_s, HELD)
    assert first.result().status == 200
    return web


def test_many_checks_cause_one_reading_a_second(web, clock):
    readings = 0
    for _ in range(10_000):
        clock.now_s += 0.001
        assert web.answer("web").status == 200
        if web._reader.wanted:
            readings += 1
            web._reader.read(clock.now_s, HELD)
    assert 10 <= readings <= 14


def test_a_holder_without_a_quorum_gives_up_and_clients_do_not_wait_again(web, clock):
    clock.now_s += 1.85
    assert web.answer("web").status == 200
    clock.now_s += 0.1
    late = web.answer("web")
    web._reader.problem, web._reader.failed_s = "no quorum", clock.now_s
    web._reader.wanted.pop()[1].set_result(None)
    for response in (late.result(), web.answer("web")):
        data = json.loads(response.body)
        assert (response.status, data["holder"], data["term"], data["error"]) == (
            503,
            None,
            None,
            "cannot tell who holds web: no quorum",
        )


def test_an_event_about_a_new_term_causes_a_reading_at_once(web):
    web.hear("web", HELD)
    web.hear("other", RECALLED)
    assert not web._reader.wanted
    web.hear("web", RECALLED)
    web.hear("other", HELD)
    assert [(names, anew) for names, _, anew in web._reader.wanted] == [(["web"], True), (["other"], True)]


def test_names_that_no_role_can_have_are_not_asked_for(web):
    for name in ("", "a\nb", "x" * 200):
        with pytest.raises(BadRequest):
            web.answer(name)
    assert not web._reader.wanted
