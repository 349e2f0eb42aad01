"""The routes of the page, and the page in Chromium.

`tests/real/cluster/test_page.py` shows a real cluster.
"""

import asyncio
import json

import pytest

from polity_cli.monitoring.http.server import HttpResponse
from polity_cli.monitoring.http.web import file_routes
from polity_cli.monitoring.status.node_problems import VoterHealth, evaluate_voters
from polity_cli.monitoring.status.overview import overview
from polity_cli.monitoring.status.work import Level, Problem, ScheduledJob, Service, Work
from tests.monitoring.http.servers import blocking_route, serving
from tests.monitoring.status.evidence import ADDED, judged, node
from tests.monitoring.status.facts import YESTERDAY, job
from tests.monitoring.status.statuses import AT, STATUS
from tests.project.docs.json_reference import HTTP
from tests.support.browser import Browser
from tests.support.shapes import differences


def test_the_page_may_load_nothing_from_elsewhere():
    for route in file_routes().values():
        headers = dict(asyncio.run(route("")).headers)
        assert headers["Content-Security-Policy"].startswith("default-src 'none'; ")
        assert "unsafe" not in headers["Content-Security-Policy"]


@pytest.fixture
def url():
    status = blocking_route(lambda: HttpResponse(200, "application/json", json.dumps(STATUS).encode()))
    with serving(file_routes() | {"/status": status}) as address:
        yield "http://{}:{}/".format(*address)


@pytest.mark.release
def test_with_many_roles_the_page_shows_some_and_can_search_the_rest(url, tmp_path):
    assert differences(STATUS, HTTP["GET /status"]) == []
    with Browser(tmp_path / "profile") as browser:
        browser.open(url, width=390, height=844)
        browser.wait_for("document.querySelector('#headline').innerText.startsWith('One more failure')")
        rows = "document.querySelectorAll('#roles tr').length"
        first = browser.run(
            "[...document.querySelectorAll('#roles tr')].slice(0, 3).map((row) => row.innerText)"
        )
        assert [text[:9] for text in first] == ["shard-001", "shard-499", "shard-000"]
        assert "n4\nis unknown to Serf" in first[0]
        assert browser.run(rows) == 24
        field = "document.querySelector('#filter')"
        for text, count in (("SHARD-27", 10), ("n3", 1), ("nothing", 0), ("", 24)):
            browser.run(f"{field}.value = {text!r}; {field}.dispatchEvent(new Event('input'))")
            assert browser.run(rows) == count
        browser.run("document.querySelector('#all').click()")
        assert browser.run(rows) == 500
        assert browser.run("document.documentElement.scrollWidth") <= 390
        assert browser.errors == []


@pytest.fixture(scope="module")
def show(tmp_path_factory):
    """Shows STATUS with some keys changed, and returns the browser."""
    shown = {}
    status = blocking_route(lambda: HttpResponse(200, "application/json", json.dumps(shown).encode()))
    profile = tmp_path_factory.mktemp("page") / "profile"
    with serving(file_routes() | {"/status": status}) as address, Browser(profile) as browser:

        def show(**changes):
            shown.update(STATUS | changes)
            shown["overview"] = changes.get("overview", (shown["work"] or {}).get("problems", []))
            assert differences(shown, HTTP["GET /status"]) == []
            browser.open("about:blank")
            browser.open("http://{}:{}/".format(*address))
            browser.wait_for("document.querySelector('#seen')?.innerText")
            return browser

        yield show
        assert browser.errors == []


def texts(browser, selector):
    return browser.run(f"[...document.querySelectorAll({selector!r})].map((one) => one.innerText)")


ROW = STATUS["roles"][0] | {"role": "web"}
VOTERS = STATUS["electorate"]["voters"]


@pytest.mark.slow
def test_the_page_shows_idle_roles_and_waiters(show):
    roles = [
        ROW | {"role": "deploy", "waiting": ["<b>n3</b>", *(f"n{number}" for number in range(4, 10))]},
        ROW | {"idle": "no_run", "waiting": ["n1"], "recall": "polity recall '<i>  `a`'"},
    ]
    problem = Problem(Level.ERROR, "idle", "web", "<i>web</i> is idle", "see `polity log web`")
    work = Work([problem], [Service("web", "idle", ["n2"], 1, AT, ["n1"], {}, [])]).data()
    browser = show(roles=roles, work=work, electorate=STATUS["electorate"] | {"voters": VOTERS[:2]})
    assert browser.run("document.querySelector('#state').className") == "trouble"
    assert browser.run("document.title") == "Work is not being done: web · polity"
    assert texts(browser, "#problems li") == ["<i>web</i> is idle\nsee polity log web"]
    assert texts(browser, ".holder") == ["n2 10.0.0.2\nnot running there\nterm 1", "n2 10.0.0.2"]
    assert texts(browser, ".waiting") == ["n1", "<b>n3</b>, n4, n5, n6, n7 and 2 more"]
    assert texts(browser, ".help") == [
        "see polity log web",
        "Start polity run on n2, or release the role from any node:\npolity recall '<i>  `a`'",
    ]
    for width in (1400, 390):
        browser.emulate(width=width)
        assert browser.run("document.documentElement.scrollWidth") <= width


@pytest.mark.slow
def test_services_and_jobs_have_tables_of_their_own_with_causes_in_full(show, tmp_path):
    web = Service("web", "running", ["n2", "n1"], 3, AT, [], {"n3": "no disk"}, ["n4"])
    web = web._replace(members=["10.0.0.100/24", "srv.mount", "<b>shop.service"])
    backup = ScheduledJob("backup", "failed", "0 3 * * *", "Europe/Berlin", None, AT, AT, failures=2)
    new = ScheduledJob("added", "unknown", "0 4 * * *", "UTC", None, AT)
    cause = "<i>backup has failed: " + "a long cause, " * 20 + "to its end"
    run = {"role": "backup", "slot": "1", "node": "n2", "term": 1, "begun": AT, "ended": AT, "reason": ""}
    browser = show(
        work=Work([Problem(Level.ERROR, "failed", "backup", cause, "")], [web], [new, backup]).data(),
        roles=[ROW, ROW | {"role": "web#2", "holder": "n1"}, ROW | {"role": "lock"}],
        slots=[run | {"attempt": 1, "fate": "ended", "exit_code": code} for code in (2, 2, 0)],
    )
    names = [texts(browser, f"#{table} th") for table in ("services", "jobs", "roles")]
    assert names == [["web"], ["backup", "added"], ["lock"]]
    assert texts(browser, "#services td")[1:] == [
        "n2 10.0.0.2\nn1 10.0.0.1\n2 of 3 seats",
        "none\nnot eligible: n3\ndrained: n4",
        "\n".join(web.members),
    ]
    assert texts(browser, "#jobs .state") == ["failed\n2 failures in a row", "has not run yet"]
    assert browser.run("document.querySelector('.success time').dateTime") == AT
    marks = browser.run("[...document.querySelectorAll('#jobs .mark')].map((it) => it.classList[1])")
    assert (marks, texts(browser, ".cause")) == (["done", "failed", "failed"], [cause])
    for width in (1400, 390):
        browser.emulate(width=width)
        browser.screenshot(tmp_path / f"{width}.png", whole=True)
        assert browser.run("document.documentElement.scrollWidth") <= width


@pytest.mark.slow
def test_a_voter_that_cannot_write_does_not_count_and_a_missing_report_shows(show):
    voters = [VOTERS[0] | {"can_write": False, "disk_fault": "full"}, *VOTERS[1:]]
    nodes = [
        {"node": node, "status": "alive", "is_voter": True, "has_report": bool(version), "version": version}
        for node, version in (("n1", "1.0"), ("n2", "1.1"), ("n4", None))
    ]
    voter_list = STATUS["electorate"] | {"voters": voters, "has_quorum": False}
    browser = show(electorate=voter_list, nodes=nodes, work=Work().data())
    assert texts(browser, "#detail") == [
        "n3 is not responding. n1 cannot write to disk, and so cannot vote. "
        "Without a quorum, all elections fail."
    ]
    assert texts(browser, "#voters .accent")[0] == "n1 10.0.0.1 cannot write"
    assert texts(browser, "#nodes li") == [
        "No status report from n4, so disk, clock and startup problems there cannot be detected.",
        "Versions differ: 1.0 on n1; 1.1 on n2.",
    ]


@pytest.mark.slow
def test_the_page_warns_once_that_the_next_failure_stops_everything(show):
    work = Work(list(evaluate_voters(VoterHealth(3, 0, "start n3"), has_work=True))).data()
    browser = show(work=work, electorate=STATUS["electorate"] | {"may_fail": 0})
    assert texts(browser, "#detail") == ["n3 is not responding."]
    assert texts(browser, "#state")[0].count("all services and jobs stop") == 1
    assert "all services and jobs stop" in texts(browser, "#problems .warning")[0]


@pytest.mark.slow
def test_columns_have_visible_headings(show):
    headings = ["Role", "Holder", "Standbys", "Term", "Since", "Reason"]
    browser = show(roles=[ROW | {"holder": "constructor", "waiting": ["n1"], "reason": "why"}])
    on_top = """[...document.querySelectorAll('.roles thead th')].map((it) => it.getBoundingClientRect())
        .map((box) => document.elementFromPoint(box.x + 5, box.y + 5).innerText)"""
    assert browser.run(on_top) == headings
    assert texts(browser, ".holder") == ["constructor"]
    browser.emulate(width=390)
    beside = "[...document.querySelectorAll('td')].map((cell) => getComputedStyle(cell, '::before').content)"
    assert browser.run(beside) == [f'"{heading}"' for heading in headings[1:]]


@pytest.mark.slow
def test_the_legend_explains_each_mark_and_no_two_look_alike(show):
    run = {"role": "job", "slot": "1", "node": "n2", "term": 1, "begun": AT, "ended": None, "reason": ""}
    fates = (("unknown", None), ("cut_off", None), ("ended", 3), ("running", None), ("ended", 0))
    browser = show(slots=[run | {"attempt": 1, "fate": fate, "exit_code": code} for fate, code in fates])
    shapes = """[...document.querySelectorAll('{} .mark')].map((mark) => getComputedStyle(mark))
        .map((it) => [it.backgroundColor.startsWith('rgba'), it.borderStyle, it.transform].join())"""
    assert texts(browser, "#legend li") == ["done", "running", "failed", "interrupted", "result unknown"]
    assert browser.run(shapes.format("#slots")) == browser.run(shapes.format("#legend"))
    assert len(set(browser.run(shapes.format("#legend")))) == len(fates)


@pytest.mark.slow
def test_each_change_is_described_in_a_sentence(show):
    change = {"role": "web", "term": 3, "at": AT, "reason": "", "transferred": False}
    pairs = ((None, "n1"), ("n1", "n2"), ("n2", "n2"), ("n2", None))
    browser = show(changes=[change | {"previous_holder": old, "holder": new} for old, new in pairs])
    assert [text.splitlines()[0] for text in texts(browser, "#changes li")] == [
        "web was acquired by n1",
        "web moved from n1 to n2",
        "web was acquired by n2 again",
        "web is no longer held by n2",
    ]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("answers", "words"),
    [
        (
            "n1",
            "Either n2 and n3 are down, or n1 itself is partitioned and the cluster continues "
            "without it. The",
        ),
        ("n2", "Either n3 is down, or n1 itself is partitioned. The"),
        ("n2 n3", "The roles below"),
        (None, "Either the voters are down, or n1 itself is partitioned and"),
    ],
)
def test_without_a_quorum_the_page_blames_no_holder(show, answers, words):
    voters = [voter | {"answers": voter["node"] in (answers or "")} for voter in VOTERS]
    voter_list = answers and STATUS["electorate"] | {"voters": voters, "has_quorum": False}
    roles = [ROW | {"holder_status": "failed", "recall": "polity recall web"}]
    browser = show(outcome="no_quorum", electorate=voter_list, roles=roles)
    assert texts(browser, "#detail")[0].startswith(words)
    assert (texts(browser, ".holder"), texts(browser, ".help")) == (["n2 10.0.0.2"], [])


ELECTED = ROW | {"role": "primary", "is_elected": True}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("others", "title"),
    [([], "Elected roles"), ([ROW | {"holder": None}], "Roles"), ([ROW], "Elected roles and locks")],
)
def test_elected_roles_have_their_own_heading(show, others, title):
    assert texts(show(roles=[ELECTED, *others]), "#roles-title") == [title]


@pytest.mark.slow
def test_empty_columns_are_omitted_and_leave_no_gap(show):
    web = Service("web", "running", ["n2"], 1, AT, ["n1"], {}, [])
    browser = show(roles=[ELECTED, ROW], work=Work(services=[web]).data())
    assert texts(browser, ".roles thead th:not([hidden])") == ["Role", "Holder", "Term", "Since"]
    assert texts(browser, ".services thead th:not([hidden])") == ["Service", "State", "Holder", "Standbys"]
    edges = """[...document.querySelectorAll('.roles tr, .roles .since')]
        .map((it) => it.getBoundingClientRect().right)"""
    assert len({round(edge) for edge in browser.run(edges)}) == 1
    browser.run("state.roles[0].reason = 'a new reason'; render()")
    assert texts(browser, ".roles thead th:not([hidden])")[-1] == "Reason"


HEALTHY = {"work": Work().data(), "electorate": STATUS["electorate"] | {"voters": VOTERS[:2], "may_fail": 1}}
HEADLINE = "document.querySelector('#headline').innerText"
COLOUR = "getComputedStyle(document.querySelector('#headline')).color"


@pytest.mark.slow
def test_a_dead_holder_leads_the_page_in_the_colour_of_a_warning(show):
    healthy_colour = show(**HEALTHY).run(COLOUR)
    gone = [Problem(Level.WARNING, "holder_gone", f"r{n}", "", "", down_holder="n3") for n in range(40)]
    work = Work(gone, [Service("web", "running", ["n2"], 1, AT, ["n1"], {}, [])])
    browser = show(work=work.data(), overview=[entry.data() for entry in overview(work)])
    assert browser.run(HEADLINE) == "Node n3 is down, but still holds 40 roles."
    assert browser.run(COLOUR) != healthy_colour
    assert texts(browser, "#problems b") == ["n3 is down, but still holds r0, r1, r2 and 37 more"]


@pytest.mark.slow
def test_no_problem_is_hidden_behind_show_all_or_lacks_a_row(show):
    names = [f"r{n}" for n in range(30)]
    problems = [Problem(Level.WARNING, "unfit", name, "is unwell", "see a doctor") for name in [*names, "x"]]
    browser = show(roles=[ROW | {"role": name} for name in ["a", *names]], work=Work(problems).data())
    assert texts(browser, "#roles .warning th") == texts(browser, "#roles th") == [*names, "x"]
    assert texts(browser, "#roles .help") == ["see a doctor"] * 31


def clock_time(browser, iso, length):
    return browser.run(f"new Date({iso!r}).toLocaleTimeString('en-GB')")[:length]


@pytest.mark.slow
def test_the_page_dates_its_data_by_the_agents_clock(show):
    asked = "2026-12-01T12:34:56Z"
    browser = show(outcome="no_quorum", work=None, asked=asked, confirmed=AT)
    assert f"{clock_time(browser, asked, 8)} · time zone" in texts(browser, "#seen")[0]
    browser.run("window.fetch = () => Promise.reject(new Error())")
    browser.wait_for(f"{HEADLINE} == 'n1 is not responding.'")
    roles = texts(browser, "#detail")[0].partition("The roles below are as they were at")[2]
    assert clock_time(browser, AT, 5) in roles


@pytest.mark.slow
def test_a_status_stops_being_current_before_the_request_to_a_frozen_agent_times_out(show):
    browser = show(**HEALTHY)
    browser.run("window.fetch = () => new Promise(() => {})")
    browser.wait_for(f"{HEADLINE} == 'Waiting for a current status from n1.'")
    assert browser.run("document.title").startswith("Waiting")
    assert browser.run("document.querySelector('#data').className") == "old"


@pytest.mark.slow
def test_a_hidden_tab_does_not_claim_to_be_healthy(show):
    browser = show(**HEALTHY)
    assert browser.run("document.title").startswith("No problems found")
    other = browser.ask("Target.createTarget", on_page=False, url="about:blank")["targetId"]
    try:
        browser.wait_for("document.hidden")
        browser.wait_for("document.title.startsWith('Not updated since')")
    finally:
        browser.ask("Target.closeTarget", on_page=False, targetId=other)
        browser.ask("Page.bringToFront")
    browser.wait_for("document.title.startsWith('No problems found')")


@pytest.mark.slow
@pytest.mark.parametrize("role", ["a  b", "a  `b`"])
def test_a_copied_hint_keeps_the_spaces_in_a_name(show, role):
    command = f"polity log '{role}'"
    browser = show(work=Work([Problem(Level.ERROR, "down", role, "is down", f"see `{command}`")]).data())
    browser.run("getSelection().selectAllChildren(document.querySelector('#problems'))")
    assert command in browser.run("getSelection().toString()")


@pytest.mark.slow
def test_a_missed_job_still_shows_its_failure_and_where_the_output_is(show):
    work = judged([job(code=3, slot=YESTERDAY)], node(ADDED), node(ADDED))
    browser = show(work=work.data(), roles=[])
    row = texts(browser, "#jobs tr")[0].replace("\xa0", " ")
    for part in ("did not run at", "exited with status 3", "polity job logs --failed --at"):
        assert part in row
