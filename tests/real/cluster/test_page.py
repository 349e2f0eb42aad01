"""The agent's status page, and the data behind it, on real agents."""

import json
import re
import shlex
import urllib.request
from contextlib import ExitStack
from itertools import product

import pytest

from polity_cli import Polity
from polity_cli.core.client.client import open_session
from polity_cli.core.config import settings
from polity_cli.core.consensus.work_locks import lock_of
from polity_cli.devcluster import wait_for
from polity_cli.monitoring.http import web
from polity_cli.monitoring.http.durations import Durations
from polity_cli.monitoring.status.node_problems import duration
from polity_cli.roles.run import pins
from polity_cli.system.clock import Deadline
from tests.monitoring.http.servers import serving
from tests.project.docs.json_reference import HTTP
from tests.project.docs.page_picture import FOREVER, OPTIONS, at_work, polity
from tests.real.cluster.commands import OK, ask
from tests.support.browser import Browser
from tests.support.http_nodes import ask as get
from tests.support.http_nodes import host_of, url_of
from tests.support.shapes import differences

HOSTILE = "<img src=x onerror=alert(1)>"
UNRULY = "-it's `id` $(id) <b>"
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
    monkeypatch.setattr("polity_cli.monitoring.status.status._MIN_CACHE_S", 0)
    monkeypatch.setattr("polity_cli.monitoring.status.status._TARGET_CPU_SHARE", 1000)
    with serving(web.routes(settings.load(environ=nodes["n1"].env), Durations())) as address:
        yield "http://{}:{}/".format(*address)


def status(url):
    with urllib.request.urlopen(f"{url}status", timeout=30) as response:
        found = json.load(response)
    assert differences(found, HTTP["GET /status"]) == []
    return found


@pytest.mark.slow
def test_status_reports_what_is_known_and_since_when(nodes, url):
    ask(nodes["n2"], "elect", "db", "--reason", "first")
    assert nodes["n3"].polity("run", "job", "--slot-id", "7", "--", "false").returncode == 1
    found = status(url)
    assert found["outcome"] == "told"
    roles = {row["role"]: row for row in found["roles"]}
    assert (roles["db"]["holder"], roles["db"]["reason"]) == ("n2", "first")
    assert (roles["db"]["is_elected"], roles["job"]["is_elected"]) == (True, False)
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
def test_the_page_shows_the_cluster_state_before_and_during_a_partition(nodes, url, tmp_path):
    n1, n2, n3 = nodes.nodes
    ask(n2, "elect", HOSTILE, "--reason", "why not")
    ask(n1, "elect", LONG, "--reason", "kernel upgrade of n3, which took longer than planned")
    n3.polity("run", "backup", "--slot-id", "7", "--", "false")
    rows = "document.querySelectorAll('tbody tr').length"
    with Browser(tmp_path / "profile") as browser:
        browser.open(url)
        browser.wait_for("document.querySelector('#headline').innerText == 'Work is not being done: backup.'")
        text = browser.run("document.body.innerText")
        assert HOSTILE in text
        assert "why not" in text
        assert (browser.run(rows), browser.run("document.images.length")) == (3, 0)
        check_appearance(browser, tmp_path / "3-roles")
        browser.emulate(width=390)
        assert browser.run(ROOM_BESIDE_LONG_HOLDER) > 100

        with n3.serf() as serf, Polity(serf, state_dir=str(n3.state_dir)) as library:
            for number in range(497):
                library.run_election(f"shard-{number}").result()
        browser.wait_for("document.querySelector('#all').innerText == 'Show all 500'")
        check_appearance(browser, tmp_path / "500-roles")
        assert "shard-2\n" in browser.run("document.querySelector('#roles').innerText"), "not after shard-199"

        # For n1 this is a partition.
        n2.pause()
        n3.pause()
        browser.wait_for("document.querySelector('#headline').innerText == 'n1 cannot reach a quorum.'")
        assert "as they were at" in browser.run("document.querySelector('#detail').innerText")
        assert HOSTILE in browser.run("document.querySelector('#roles').innerText")
        check_appearance(browser, tmp_path / "partition")
        assert browser.run(f"document.querySelector('#all').click(); {rows}") == 500


def cells(role):
    """A script for the texts of a role's row, by the classes of its cells."""
    return f"""Object.fromEntries([...document.querySelectorAll('tbody tr')]
        .filter((row) => row.firstChild.innerText == {json.dumps(role)})
        .flatMap((row) => [...row.querySelectorAll('td')]).map((td) => [td.classList[0], td.innerText]))"""


def text_of(selector):
    return f"document.querySelector({selector!r}).innerText"


ROLES = "[...document.querySelectorAll('#roles th')].map((it) => it.innerText)"


MARKED = "[...document.querySelectorAll('#roles :is(.error, .warning) th')].map((it) => it.innerText)"


def filtered(browser, words):
    browser.run(f"document.querySelector('#filter').value = {json.dumps(words)}; showRoles()")
    return browser.run(ROLES)


@pytest.mark.slow
def test_every_role_with_a_problem_has_a_marked_row_with_its_next_step(nodes, url, tmp_path):
    n1, _, n3 = nodes.nodes
    assert n3.polity("run", "upgrade", "--keep-on-failure", "--", "false").returncode == 1
    with n1.serf() as serf, Polity(serf, state_dir=str(n1.state_dir)) as library:
        for number in range(25):
            library.run_election(f"shard-{number}").result()
        library.run_election("zone-poller", lease_s=1).result()
        library.run_election("report", lease_s=3600).result()
    n3.kill()
    with Browser(tmp_path / "profile") as browser:
        browser.open(url)
        browser.wait_for(
            f"{cells('upgrade')}.cause?.includes('may have failed') && {cells('zone-poller')}.help"
        )
        assert browser.run(ROLES)[:2] == browser.run(MARKED) == ["zone-poller", "upgrade"]
        assert "check the cron entry" in browser.run(cells("zone-poller"))["help"]
        assert browser.run(cells("upgrade"))["help"].endswith("\npolity recall --holder n3 --term 1 upgrade")
        assert browser.run(cells("report"))["holder"].count("lease 60\N{NO-BREAK SPACE}min, ") == 1
        check_appearance(browser, tmp_path / "problems")
        assert filtered(browser, "not renewed") == ["zone-poller"]
        assert filtered(browser, "Has Failed") == ["upgrade"]
        assert filtered(browser, "60 min") == ["report"]
        assert len(filtered(browser, "")) == 24

        browser.run("document.querySelector('#all').focus()")
        for rows in (28, 24):
            browser.ask("Input.dispatchKeyEvent", type="keyDown", key="Enter", text="\r")
            browser.wait_for(f"{ROLES}.length == {rows}")
            browser.run("new Promise((done) => requestAnimationFrame(() => setTimeout(done)))")
            assert browser.run("document.activeElement.id") == "all"


@pytest.mark.slow
def test_the_page_agrees_with_the_status(nodes, url, tmp_path):
    n1, n2, n3 = nodes.nodes
    halted = [f"upgrade-{number}" for number in range(9)]
    for role in halted:
        seats = ("--max", "2") if role == halted[0] else ()
        assert n2.polity("run", role, *seats, "--keep-on-failure", "--", "false").returncode == 1
    with n1.serf() as serf, Polity(serf, state_dir=str(n1.state_dir)) as library:
        for role in ("scheduler", "primary"):
            library.run_election(role).result()
        library.run_recall_election("primary").result()
        for number in range(130):
            with library.hold(f"invoice-{number}"):
                pass
    with Browser(tmp_path / "profile") as browser:
        browser.open(url)
        browser.wait_for(f"{cells(halted[-1])}.holder?.endsWith('halted')")
        assert browser.run(ROLES)[:11] == [*halted, "scheduler", "primary"]
        for role in halted:
            assert f"polity recall --holder n2 --term 1 {role}" in browser.run(cells(role))["help"]
        assert browser.run(MARKED) == halted
        assert browser.run("document.querySelector('#omitted').offsetHeight")
        check_appearance(browser, tmp_path / "halts")
        assert filtered(browser, "halted") == halted

        n3.kill()
        browser.wait_for(f"{text_of('#state')}.includes('polity voters remove')")
        codes = browser.run("[...document.querySelectorAll('#state code')].map((it) => it.innerText)")
        assert "polity voters remove n3" in codes
        for command in dict.fromkeys(codes):
            done = n1.polity(*shlex.split(command)[1:])
            assert done.returncode == 0, (command, done.stderr)

        browser.open("about:blank")
        assert ask(n1, "transfer", "scheduler", "--to", "n2").code == OK
        n2.pause()
        browser.open(url)
        browser.wait_for(f"{text_of('#headline')} == 'n1 cannot reach a quorum.'")
        assert browser.run(cells("scheduler"))["holder"].startswith("n2")
        assert "come from the local records of n1" in browser.run(text_of("#detail"))


def lease_on_page(browser, role):
    return browser.run(cells(role))["holder"].partition("\nlease ")[2].replace("\N{NO-BREAK SPACE}", " ")


def lease_in_status(node, role):
    return re.search(rf"^{role}  .*  (\S.*)$", node.polity("status").stdout, re.MULTILINE)[1]


BROKEN_OPTIONS = """[...document.querySelectorAll('code, .help, #problems .soft')].flatMap((element) => {
    const walker = document.createTreeWalker(element, NodeFilter.SHOW_TEXT), found = [];
    while (walker.nextNode()) {
        for (const match of walker.currentNode.data.matchAll(/--\\w+/g)) {
            const range = new Range();
            range.setStart(walker.currentNode, match.index);
            range.setEnd(walker.currentNode, match.index + match[0].length);
            found.push([match[0], range.getClientRects().length > 1]);
        }
    }
    return found;
})"""


@pytest.mark.slow
def test_leases_times_and_commands_read_as_in_the_status(nodes, url, tmp_path):
    n1, n2, n3 = nodes.nodes
    for role, lease in (("long", "36000"), ("odd", "630"), ("lapsed", "1")):
        assert ask(n1, "elect", role, "--lease", lease).code == OK
    for node in (n1, n2):
        assert ask(node, "elect", "pair", "--lease", "36000", "--max", "2").code == OK
    assert n2.polity("run", "upgrade", "--keep-on-failure", "--", "false").returncode == 1
    assert n2.polity("run", "backup", "--slot", "* * * * *", "--", "true").returncode == 0
    with Browser(tmp_path / "profile") as browser:
        browser.ask("Emulation.setTimezoneOverride", timezoneId="Asia/Tokyo")
        browser.open(url)
        browser.wait_for(f"{cells('lapsed')}.help && {cells('upgrade')}.help && {cells('backup')}.schedule")
        assert lease_on_page(browser, "long") == lease_in_status(n1, "long") == "10 h, 10 h left"
        assert lease_on_page(browser, "lapsed") == lease_in_status(n1, "lapsed") == "1 s, not renewed"
        for shown in lease_on_page(browser, "odd"), lease_in_status(n1, "odd"):
            assert re.fullmatch(r"630 s, \d+ s left", shown)
        assert lease_on_page(browser, "pair") == "10 h, at least 10 h left"
        lengths = [1, 119, 120, 149, 150, 210, 600, 7199, 7200, 9000, 86_400, 172_800, 216_000, 31_536_000]
        assert browser.run(f"{lengths}.map((one) => [inUnits(one), inUnits(one, one)])") == [
            [duration(one), duration(one, lease_s=one)] for one in lengths
        ]

        assert browser.run(text_of("#seen")).endswith("time zone Asia/Tokyo")
        assert re.search(r"next run .*\d\d:\d\d Asia/Tokyo$", browser.run(cells("backup"))["schedule"])

        # A lease that counts down must not cancel the selection of a command.
        browser.run("""getSelection().selectAllChildren([...document.querySelectorAll('#roles code')]
            .find((one) => one.innerText.includes('--holder n2')))""")
        before = browser.run(cells("odd"))["holder"]
        browser.wait_for(f"{cells('odd')}.holder != {json.dumps(before)}")
        assert browser.run("getSelection().toString()") == "polity recall --holder n2 --term 1 upgrade"

        for width in range(280, 430, 5):
            browser.emulate(width=width)
            options = browser.run(BROKEN_OPTIONS)
            assert {"--holder", "--term", "--lease"} <= {option for option, _ in options}
            assert [option for option, is_broken in options if is_broken] == [], width
        check_appearance(browser, tmp_path / "leases")

        n2.pause()
        n3.pause()
        browser.wait_for(f"{text_of('#headline')} == 'n1 cannot reach a quorum.'")
        assert "left" not in lease_on_page(browser, "long")


@pytest.mark.release
def test_the_page_shows_the_current_state_and_the_next_step(cluster, tmp_path):
    db1, db2, db3 = (nodes := cluster(3, **OPTIONS)).nodes
    with Browser(tmp_path / "profile") as browser:

        def look_when(script, state):
            browser.wait_for(script)
            check_appearance(browser, tmp_path / state)

        wait_for(lambda: get(db1, "/health")[0] == 200, 20, "the agent to start")
        browser.open(url_of(db1))
        look_when(f"{text_of('#headline')} == 'db1 is not part of a cluster yet.'", "unfounded")
        assert "polity found" in browser.run(text_of("#advice"))

        with at_work(nodes), ExitStack() as runs:
            look_when(f"{cells('web')}.waiting?.length == 8 && {cells('backup')}.runs", "healthy")
            assert browser.run(text_of("#headline")) == "All work is being done: 1 service and 1 job."
            row = browser.run(cells("web"))
            assert row["holder"] == f"db1 {host_of(db1)}\nterm 1"
            assert sorted(row["waiting"].split(", ")) == ["db2", "db3"]
            assert browser.run(text_of("#voters")).split()[-2:] == ["db3", host_of(db3)]

            for slot, command in enumerate(("true", "false", "true"), start=1):
                db2.polity("run", "report", "--slot-id", str(slot), "--", command)
            db2.polity("run", "import", "--", "false")
            runs.enter_context(db2.popen("run", "import", *FOREVER))
            runs.enter_context(db2.popen("run", "report", "--slot-id", "4", *FOREVER))
            is_running = f"{cells('report')}.state == 'running' && {cells('import')}.term == 3"
            look_when(is_running, "running")
            assert browser.run(cells("import"))["why"] == ""
            changes = browser.run(text_of("#changes"))
            assert "import was acquired by db2 again" in changes
            assert "term 3 · the previous command ended with 1" in changes

            for node in nodes.nodes:
                node.polity("run", "api", "--service", "--lease", "10", "--", "false")
            look_when(f"{cells('api')}.state?.startsWith('keeps failing')", "bad-deploy")
            assert browser.run(text_of("#headline")) == "Work is not being done: api."
            assert "on db1, db2, db3: the command ended with 1" in browser.run(text_of("#problems"))
            polity(db1, "forget", "api")

            polity(db3, "elect", "--", UNRULY)
            runs.enter_context(db3.popen("run", "sync", "--slot-id", "1", *FOREVER))
            browser.wait_for(f"{cells('sync')}.state == 'running'")
            db3.kill()
            look_when(f"{cells(UNRULY)}.help", "dead-holder")
            browser.wait_for(f"{text_of('#headline')}.toLowerCase().includes('node db3 is down')")
            assert browser.run(cells(UNRULY))["holder"].endswith("has failed")
            assert "on db3, started, but the node is down" in browser.run(text_of("#jobs"))
            command = browser.run(cells(UNRULY))["help"].splitlines()[-1]
            assert shlex.split(command) == [
                "polity",
                "recall",
                "--holder",
                "db3",
                "--term",
                "1",
                "--",
                UNRULY,
            ]
            for role in (UNRULY, "sync"):
                polity(db2, *shlex.split(browser.run(cells(role))["help"].splitlines()[-1])[1:])
            look_when(f"{cells('sync')}.state.startsWith('interrupted')", "slots")
            assert browser.run(cells(UNRULY))["holder"] == "vacant"
            marks = browser.run("[...document.querySelectorAll('#jobs .mark')].map((it) => it.classList[1])")
            assert sorted(marks) == ["cut_off", "done", "done", "failed", "running", "running"]

            db2.pause()  # for db1 this is a partition
            look_when(f"{text_of('#headline')} == 'db1 cannot reach a quorum.'", "cut-off")
            assert "or db1 itself is partitioned and the cluster continues" in browser.run(text_of("#detail"))
            assert "help" not in browser.run(cells("scheduler"))


@pytest.mark.release
def test_the_page_shows_drains_and_pauses_with_their_reasons(nodes, url, tmp_path):
    n1, n2, _ = nodes.nodes
    ask(n1, "elect", "db")
    assert n1.polity("pause", "db", "--reason", HOSTILE).returncode == 0
    assert n2.polity("drain", "--reason", "new kernel").returncode == 0
    assert [row["role"] for row in status(url)["roles"]] == ["db"]
    with Browser(tmp_path / "profile") as browser:
        browser.open(url)
        browser.wait_for("document.querySelectorAll('#maintenance li').length == 2")
        shown = browser.run("document.querySelector('#maintenance').innerText")
        assert all(text in shown for text in ("n2 is drained", "new kernel", "db is paused", HOSTILE))
        text = browser.run("document.body.innerText")
        assert not any(word in text for word in ("polity:drained", "(paused)", "unknown to Serf"))
        assert browser.run("document.images.length") == 0
        check_appearance(browser, tmp_path / "maintenance")


@pytest.mark.release
def test_the_page_shows_a_pin_with_its_reason(nodes, url, tmp_path):
    with nodes["n1"].popen(
        "run", "db", "--service", "--lease", "30", "--", "sh", "-c", "echo; exec sleep 600"
    ) as run:
        run.stdout.readline()
        with open_session(settings.load(environ=nodes["n1"].env)) as session, session.changing_work_locks():
            lock = session.elect(lock_of("db")).tenure
            pins.pin(session, lock_of("db"), lock, HOSTILE, Deadline(20))
        with Browser(tmp_path / "profile") as browser:
            browser.open(url)
            browser.wait_for("document.querySelectorAll('#maintenance li').length == 1")
            shown = browser.run("document.querySelector('#maintenance').innerText")
            assert all(text in shown for text in ("db is pinned", HOSTILE))
