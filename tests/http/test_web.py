"""The routes of the page, and the page in Chromium. `tests/cluster/test_page.py` shows a real cluster."""

from __future__ import annotations

import json
import socket
import threading

import pytest

from polity_cli.http import web
from polity_cli.http.server import Response, Server
from polity_cli.http.web import Later, files
from tests.docs.json_reference import HTTP
from tests.http.statuses import STATUS
from tests.support.browser import Browser
from tests.support.shapes import differences


def test_clients_that_ask_meanwhile_share_a_look():
    may_end, looks = threading.Event(), []

    def look():
        may_end.wait(5)
        looks.append(len(looks))
        return Response(200, body=b"%d" % looks[-1])

    route = Later(look)
    first, second = route(""), route("")
    may_end.set()
    assert first.result(5).body == second.result(5).body == b"0"
    assert route("").result(5).body == b"1"


def test_the_page_may_load_nothing_from_elsewhere():
    for route in files().values():
        headers = dict(route("").headers)
        assert headers["Content-Security-Policy"].startswith("default-src 'none'; ")
        assert "unsafe" not in headers["Content-Security-Policy"]


@pytest.fixture
def url():
    with socket.create_server(("127.0.0.1", 0)) as free:
        address = free.getsockname()
    routes = web.files() | {
        "/status": lambda _: Response(200, "application/json", json.dumps(STATUS).encode())
    }
    server = Server(*address, routes, print)
    thread = threading.Thread(target=server.run, daemon=True)
    thread.start()
    yield "http://{}:{}/".format(*address)
    server.stop()
    thread.join(5)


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
