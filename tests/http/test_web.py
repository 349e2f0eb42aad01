"""The routes of the page, and the page in Chromium. `tests/cluster/test_page.py` shows a real cluster."""

import asyncio
import json
import threading

import pytest

from polity_cli.http.server import Response
from polity_cli.http.web import BlockingRoute, file_routes
from tests.docs.json_reference import HTTP
from tests.http.servers import serving
from tests.http.statuses import STATUS
from tests.support.browser import Browser
from tests.support.shapes import differences


def test_concurrent_clients_share_a_call_even_if_one_of_them_times_out():
    release, calls = threading.Event(), []

    def respond():
        release.wait(5)
        calls.append(len(calls))
        return Response(200, body=b"%d" % calls[-1])

    async def clients(route):
        first, second = asyncio.create_task(route("")), asyncio.create_task(route(""))
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(route(""), 0.01)
        release.set()
        assert (await first).body == (await second).body == b"0"
        assert (await route("")).body == b"1"

    asyncio.run(clients(BlockingRoute(respond)))


def test_the_page_may_load_nothing_from_elsewhere():
    for route in file_routes().values():
        headers = dict(asyncio.run(route("")).headers)
        assert headers["Content-Security-Policy"].startswith("default-src 'none'; ")
        assert "unsafe" not in headers["Content-Security-Policy"]


@pytest.fixture
def url():
    status = BlockingRoute(lambda: Response(200, "application/json", json.dumps(STATUS).encode()))
    with serving(file_routes() | {"/status": status}) as address:
        yield "http://{}:{}/".format(*address)


@pytest.mark.slow
def test_of_many_roles_the_page_shows_some_and_finds_the_others(url, tmp_path):
    assert differences(STATUS, HTTP["GET /status"]) == []
    with Browser(tmp_path / "profile") as browser:
        browser.open(url, width=390, height=844)
        browser.wait_for("document.querySelector('#headline').innerText == 'n3 does not answer.'")
        rows = "document.querySelectorAll('#roles tr').length"
        first = browser.run(
            "[...document.querySelectorAll('#roles tr')].slice(0, 3).map((row) => row.innerText)"
        )
        assert [text[:9] for text in first] == ["shard-001", "shard-499", "shard-000"]
        assert "n4 no member" in first[0]
        assert browser.run(rows) == 24
        field = "document.querySelector('#filter')"
        for text, count in (("SHARD-27", 10), ("n3", 1), ("nothing", 0), ("", 24)):
            browser.run(f"{field}.value = {text!r}; {field}.dispatchEvent(new Event('input'))")
            assert browser.run(rows) == count
        browser.run("document.querySelector('#all').click()")
        assert browser.run(rows) == 500
        assert browser.run("document.documentElement.scrollWidth") <= 390
        assert browser.errors == []


@pytest.mark.slow
def test_the_page_shows_idle_roles_and_waiters(tmp_path):
    row = STATUS["roles"][0]
    roles = [
        row | {"role": "deploy", "waiting": ["<b>n3</b>", *(f"n{number}" for number in range(4, 10))]},
        row | {"role": "web", "idle": "no_run", "waiting": ["n1"], "reason": "kernel upgrade"},
    ]
    voters = STATUS["electorate"]["voters"][:2]
    body = json.dumps(STATUS | {"roles": roles, "electorate": STATUS["electorate"] | {"voters": voters}})
    routes = file_routes() | {
        "/status": BlockingRoute(lambda: Response(200, "application/json", body.encode()))
    }
    with serving(routes) as address, Browser(tmp_path / "profile") as browser:
        browser.open("http://{}:{}/".format(*address))
        browser.wait_for("document.querySelector('#state').className == 'trouble'")
        assert browser.run("document.title") == "web is held by a node where no run works · polity"
        assert browser.run(
            "[...document.querySelectorAll('#roles .note')].map((note) => note.innerText)"
        ) == [
            "no run works",
            "waiting: n1",
            "waiting: <b>n3</b>, n4, n5, n6, n7 and 2 more",
        ]
        for width in (1400, 390):
            browser.emulate(width=width)
            browser.screenshot(tmp_path / f"idle-{width}.png")
            assert browser.run("document.documentElement.scrollWidth") <= width
        assert browser.errors == []
