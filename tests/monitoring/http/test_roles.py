"""`GET /role/NAME` without a cluster: how often the voters are asked, and what clients wait for."""

import asyncio
import json
from types import SimpleNamespace

import pytest

from polity_cli.core.consensus.tenure import VACANT
from polity_cli.monitoring.http.holding import TenureReading
from polity_cli.monitoring.http.role_reader import ReadPriority
from polity_cli.monitoring.http.roles import RoleRoute
from polity_cli.monitoring.http.server import BadRequest
from tests.proofs.simulator.source import replace_source

HELD = VACANT.filled_by("n1", b"claim--1")
RECALLED = HELD.emptied(b"claim--2")


class Reader(SimpleNamespace):
    """Records the requests, and completes the latest when `read` is called."""

    def __init__(self):
        voters = SimpleNamespace(has_just_failed=False, quorum=SimpleNamespace(problem=""))
        super().__init__(readings={}, dates={}, voters=voters, wanted=[])

    def request(self, role, urgency):
        self.wanted.append((role, asyncio.Event(), urgency))
        return self.wanted[-1][1]

    def read(self, now_s, tenure):
        role, done, _ = self.wanted.pop()
        self.readings[role] = TenureReading(tenure, now_s, 0.0)
        done.set()


@pytest.fixture
def clock(monkeypatch):
    clock = SimpleNamespace(now_s=100.0)
    replace_source(monkeypatch, boottime_s=lambda: clock.now_s)
    return clock


@pytest.fixture
def web(clock):
    """The answers of n1, which holds web."""
    web = RoleRoute(Reader(), None, SimpleNamespace(node="n1", names={"web"}, add_name=set().add))
    web.started.set()
    assert answer_after(web, lambda: web._reader.read(clock.now_s, HELD)).status == 200
    return web


def answer_now(web, name="web"):
    """Return the response to a client that must not have to wait."""
    with pytest.raises(StopIteration) as returned:
        web.answer(name).send(None)
    return returned.value.value


def answer_after(web, finish_read):
    """Return the response to a client that must wait until `finish_read` has been called."""

    async def client():
        response = asyncio.create_task(web.answer("web"))
        await asyncio.sleep(0)
        assert not response.done()
        finish_read()
        return await response

    return asyncio.run(client())


def test_a_read_that_expires_before_the_response_is_sent_gives_no_200(web, clock):
    def read_and_stall():
        web._reader.read(clock.now_s, HELD)
        clock.now_s += 2

    clock.now_s += 10
    assert answer_after(web, read_and_stall).status == 503


def test_many_checks_cause_one_reading_a_second(web, clock):
    readings = 0
    for _ in range(10_000):
        clock.now_s += 0.001
        assert answer_now(web).status == 200
        if web._reader.wanted:
            readings += 1
            web._reader.read(clock.now_s, HELD)
    assert 10 <= readings <= 14


def test_a_holder_without_a_quorum_gives_up_and_clients_do_not_wait_again(web, clock):
    clock.now_s += 1.85
    assert answer_now(web).status == 200
    clock.now_s += 0.1

    def fail():
        web._reader.voters.quorum.problem, web._reader.voters.has_just_failed = "no quorum", True
        web._reader.wanted.pop()[1].set()

    for response in (answer_after(web, fail), answer_now(web)):
        data = json.loads(response.body)
        assert (response.status, data["holder"], data["term"], data["error"]) == (
            503,
            None,
            None,
            "cannot determine who holds web: no quorum",
        )


def test_an_event_about_a_new_term_causes_a_reading_at_once(web):
    web.on_announcement("web", HELD)
    web.on_announcement("other", RECALLED)
    assert not web._reader.wanted
    web.on_announcement("web", RECALLED)
    web.on_announcement("other", HELD)
    wanted = [(role, urgency) for role, _, urgency in web._reader.wanted]
    assert wanted == [("web", ReadPriority.AHEAD), ("other", ReadPriority.AHEAD)]


def test_the_roles_of_this_node_are_the_most_urgent(web, clock):
    web._reader.readings["db"] = TenureReading(RECALLED, clock.now_s, 0.0)
    clock.now_s += 1
    answer_now(web, "db"), answer_now(web)
    assert [urgency for _, _, urgency in web._reader.wanted] == [ReadPriority.ASKED, ReadPriority.OWN]


def test_invalid_role_names_cause_no_query(web):
    for name in ("", "a\nb", "x" * 200):
        with pytest.raises(BadRequest):
            answer_now(web, name)
    assert not web._reader.wanted
