"""The page of an agent, and the data behind it, on real agents."""

from __future__ import annotations

import json
import socket
import threading
import urllib.request

import pytest

from polity_cli.config import settings
from polity_cli.http import web
from polity_cli.http.metrics import Durations
from polity_cli.http.server import Server
from tests.cluster.commands import OK, ask
from tests.docs.json_reference import HTTP
from tests.support.browser import Browser
from tests.support.shapes import differences

HOSTILE = "<img src=x onerror=alert(1)>"


@pytest.fixture
def nodes(shared_cluster):
    made = shared_cluster(3, voters="agent")
    assert ask(made["n1"], "found", "--min-votes", "2").code == OK
    return made


@pytest.fixture
def url(nodes):
    """The address of a server that shows what n1 sees."""
    with socket.create_server(("127.0.0.1", 0)) as free:
        address = free.getsockname()
    server = Server(*address, web.routes(settings.load(environ=nodes["n1"].env), Durations()), print)
    thread = threading.Thread(target=server.run, daemon=True)
    thread.start()
    yield "http://{}:{}/".format(*address)
    server.stop()
    thread.join(5)


def status(url):
    with urllib.request.urlopen(f"{url}status", timeout=30) as response:
        found = json.load(response)
    assert differences(found, HTTP["GET /status"]) == []
    return found


def test_status_tells_what_is_known_and_since_when(nodes, url, monkeypatch):
    monkeypatch.setattr("polity_cli.http.status._FRESH_S", 0)
    monkeypatch.setattr("polity_cli.http.status._SHARE", 1000)
    ask(nodes["n2"], "elect", "db", "--reason", "first")
    assert nodes["n3"].polity("run", "job", "--slot-id", "7", "--", "false").returncode == 1
    found = status(url)
    assert found["outcome"] == "told"
    roles = {row["role"]: row for row in found["roles"]}
    assert (roles["db"]["holder"], roles["db"]["reason"]) == ("n2", "first")
    assert [(run["role"], run["slot"], run["exit_code"]) for run in found["slots"]] == [("job", "7", 1)]
    for name in ("n2", "n3"):
        nodes[name].pause()
    later = status(url)
    assert later["outcome"] == "no_quorum"
    assert "n2, n3" in later["error"]
    assert (later["roles"], later["confirmed"]) == (found["roles"], found["confirmed"])
    assert [voter["answers"] for voter in later["electorate"]["voters"]] == [True, False, False]


@pytest.mark.slow
def test_page(nodes, url, tmp_path):
    ask(nodes["n2"], "elect", HOSTILE, "--reason", "why not")
    with Browser(tmp_path / "profile") as browser:
        browser.open(url, width=390, height=844)
        browser.wait_for("document.querySelector('#headline').innerText == 'All 3 voters answer.'")
        text = browser.run("document.body.innerText")
        assert HOSTILE in text
        assert "why not" in text
        assert browser.run("document.images.length") == 0
        assert browser.run("document.documentElement.scrollWidth") <= 390
        assert browser.errors == []
        for name in ("n2", "n3"):
            nodes[name].pause()
        browser.wait_for("document.querySelector('#headline').innerText == 'n1 cannot reach a quorum.'")
        assert "as they were then" in browser.run("document.querySelector('#detail').innerText")
        assert HOSTILE in browser.run("document.querySelector('#roles').innerText")
