"""The page of an agent, and the data behind it, on real agents."""

import json
import urllib.request
from itertools import product

import pytest

from polity_cli import Polity
from polity_cli.config import settings
from polity_cli.http import web
from polity_cli.http.durations import Durations
from tests.cluster.commands import OK, ask
from tests.docs.json_reference import HTTP
from tests.http.servers import serving
from tests.support.browser import Browser
from tests.support.shapes import differences

HOSTILE = "<img src=x onerror=alert(1)>"
LONG = "eu-central-1/customers/postgres-primary-of-the-billing-database"
ROOM_BESIDE_LONG_HOLDER = """
    document.querySelector('#roles td').innerText = 'ip-10-0-12-34.eu-central-1.compute.internal';
    document.querySelector('#roles th').offsetWidth"""
COLOURS = """[getComputedStyle(document.body).backgroundColor,
    ...new Set([...document.querySelectorAll('body *')]
    .filter((one) => one.innerText).map((one) => getComputedStyle(one).color))]
    .map((colour) => colour.match(/\\d+/g).map(Number))"""


@pytest.fixture
def nodes(cluster):
    made = cluster(3, voters="agent")
    assert ask(made["n1"], "found", "--min-votes", "2").code == OK
    return made


@pytest.fixture
def url(nodes, monkeypatch):
    """The address of a server that shows what n1 sees."""
    monkeypatch.setattr("polity_cli.http.status._MIN_CACHE_S", 0)
    monkeypatch.setattr("polity_cli.http.status._TARGET_CPU_SHARE", 1000)
    monkeypatch.setattr("polity_cli.http.status._MAX_CPU_SHARE", 1000)
    with serving(web.routes(settings.load(environ=nodes["n1"].env), Durations())) as address:
        yield "http://{}:{}/".format(*address)


def status(url):
    with urllib.request.urlopen(f"{url}status", timeout=30) as response:
        found = json.load(response)
    assert differences(found, HTTP["GET /status"]) == []
    return found


def test_status_reports_what_is_known_and_since_when(nodes, url):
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


def luminance(colour):
    """As in WCAG, with the 0.05 that its ratio of contrast adds."""
    linear = [((part / 255 + 0.055) / 1.055) ** 2.4 for part in colour]
    return 0.2126 * linear[0] + 0.7152 * linear[1] + 0.0722 * linear[2] + 0.05


def check_appearance(browser, path):
    """The page fits and is legible on a phone and a desktop, light and dark. Leaves screenshots."""
    for width, scheme in product((390, 1400), ("light", "dark")):
        browser.emulate(width=width, dark=scheme == "dark")
        browser.screenshot(f"{path}-{width}-{scheme}.png", whole=True)
        assert browser.run("document.documentElement.scrollWidth") <= width
        paper, *inks = map(luminance, browser.run(COLOURS))
        assert (paper < 0.5) == (scheme == "dark")
        assert min(max(ink / paper, paper / ink) for ink in inks) >= 4.5
    assert browser.errors == []


@pytest.mark.slow
def test_page(nodes, url, tmp_path):
    n1, n2, n3 = nodes.nodes
    ask(n2, "elect", HOSTILE, "--reason", "why not")
    ask(n1, "elect", LONG, "--reason", "kernel upgrade of n3, which took longer than planned")
    n3.polity("run", "backup", "--slot-id", "7", "--", "false")
    rows = "document.querySelectorAll('#roles tr').length"
    with Browser(tmp_path / "profile") as browser:
        browser.open(url)
        browser.wait_for("document.querySelector('#headline').innerText == 'All 3 voters answer.'")
        text = browser.run("document.body.innerText")
        assert HOSTILE in text
        assert "why not" in text
        assert (browser.run(rows), browser.run("document.images.length")) == (3, 0)
        check_appearance(browser, tmp_path / "3-roles")
        browser.emulate(width=390)
        assert browser.run(ROOM_BESIDE_LONG_HOLDER) > 100

        with n3.serf() as serf, Polity(serf, state_dir=str(n3.state_dir)) as polity:
            for number in range(497):
                polity.run_election(f"shard-{number}").result()
        browser.wait_for("document.querySelector('#all').innerText == 'Show all 500'")
        check_appearance(browser, tmp_path / "500-roles")
        assert "shard-2\t" in browser.run("document.querySelector('#roles').innerText"), "not after shard-199"

        # For n1 this is a partition.
        n2.pause()
        n3.pause()
        browser.wait_for("document.querySelector('#headline').innerText == 'n1 cannot reach a quorum.'")
        assert "as they were then" in browser.run("document.querySelector('#detail').innerText")
        assert HOSTILE in browser.run("document.querySelector('#roles').innerText")
        check_appearance(browser, tmp_path / "partition")
        assert browser.run(f"document.querySelector('#all').click(); {rows}") == 500
