"""The screen of `polity status`, its options and its exit codes."""

import json
import time
from math import ceil

import pytest
from click.testing import CliRunner

from polity_cli.cli.common.interruption import Interruption
from polity_cli.cli.monitoring import status as command
from polity_cli.cli.monitoring.status_text import screen
from polity_cli.errors import NoQuorum
from polity_cli.monitoring.status.evaluation import VoterHealth
from polity_cli.monitoring.status.idle import IdleCause
from polity_cli.monitoring.status.status import StatusView
from polity_cli.roles.run.slots.runs import SlotOutcome
from tests.monitoring.status.facts import NOW, YESTERDAY, crashes, ended, evaluate, held, job, service
from tests.monitoring.status.statuses import STATUS
from tests.proofs.simulator.source import replace_source
from tests.support.commands import answer_of, environment, polity

WELL = [service(held("db1")), service(held("db1"), role="address"), job()]
ALONE = [service(held("db1"), waiting=[])]
DOWN = [service(held("db1"), ended(1, 99), role=role, waiting=[]) for role in ("web", "address")]
DEAD = [
    service(held("db1"), role=role, idle=IdleCause.LEASE_OVER, gone=", and is failed in Serf")
    for role in ("web", "address")
]


def view_of(roles, spare=1):
    work = evaluate(roles, NOW, VoterHealth(3, spare, ""))
    nodes = [
        {"node": it["node"], "status": it["status"], "is_voter": True, "has_report": True, "version": "1"}
        for it in STATUS["electorate"]["voters"]
    ]
    return StatusView(STATUS | {"work": work.data(), "nodes": nodes}, b"", work)


def test_status_lists_services_jobs_and_voters_when_all_work_is_being_done(monkeypatch):
    with monkeypatch.context() as patch:
        patch.setenv("TZ", "UTC")
        time.tzset()
        lines = screen(
            view_of([*WELL, service(held("db1"), ended(0, 5), role="hello", use=None)]), shows_all=False
        )
    time.tzset()
    assert lines == [
        "All work is being done: 2 services and 1 job",
        "",
        "SERVICE  STATE    HOLDER  SINCE             STANDBYS",
        "web      running  db1     2026-11-24 01:30  db2, db3",
        "address  running  db1     2026-11-24 01:30  db2, db3",
        "",
        "JOB     STATE  LAST                     NEXT              LAST SUCCESS",
        "backup  done   2026-11-24 03:00 on db2  2026-11-25 03:00  2026-11-24 03:01",
        "",
        "Vacant locks and other roles: hello",
        "",
        "2 of 3 voters answer; 0 may fail",
        "  voters, alive: n1, n2",
        "  voters, failed: n3",
    ]


def test_status_starts_with_the_elections_if_there_is_nothing_else():
    elected = service(held("db1"), role="primary", use=None, waiting=[])
    vacant = service(held("db1"), ended(0, 5), role="hello", use=None)
    view = view_of([elected, vacant])
    lines = screen(view, shows_all=False)
    assert lines[0] == "No problems found: 1 role is held"
    assert lines[2].startswith("ROLE ")
    assert "Vacant roles: hello" in lines
    assert view.data["work"]["headline"] == "No service or job is known", "its opening words are stable"
    assert view.data["work"]["summary"] == lines[0], "the status page shows this"
    assert screen(view_of([vacant], spare=0), shows_all=False)[0].startswith("One more failure would lose")
    assert "OTHER ROLE" in "".join(screen(view_of([*WELL, elected]), shows_all=False))


@pytest.mark.parametrize("columns", [80, 100])
@pytest.mark.parametrize(
    "roles",
    [
        WELL,
        [service(*crashes(3)), *WELL[1:]],
        [*DOWN, job(slot=YESTERDAY)],
        [*DEAD, job(SlotOutcome.CUT_OFF)],
    ],
    ids=["well", "a bad deploy", "all stopped", "a dead holder"],
)
def test_the_three_recipes_fit_one_screen(roles, columns, monkeypatch):
    monkeypatch.setattr(
        "polity_cli.cli.monitoring.status_text.manual_page", "/usr/share/polity/docs/{}".format
    )
    lines = screen(view_of(roles, spare=0), shows_all=False)
    # The hint for a job in a crontab has to spell out a whole command, which takes up to three more rows.
    limit = 27 if any("--rerun" in line for line in lines) else 24
    assert sum(ceil(len(line) / columns) or 1 for line in lines) <= limit, "\n".join(lines)


def test_hostile_names_stay_text():
    name = "x\x1b[2J\nFAIL\u202e"
    roles = [
        service(held(name), role=name, waiting=[name], unfit={name: name}),
        service(held(name), ended(1, 99, name), role=f"{name}1"),
        service(held(name), role=f"{name}2", use=None, idle=IdleCause.LEASE_OVER),
        service(held(name), ended(0, 1), role=f"{name}3", use=None),
        job(SlotOutcome.CUT_OFF, role=f"{name}4", reason=name),
    ]
    view = view_of(roles)
    view.data["nodes"].append({"node": name, "status": "alive", "has_report": True, "version": name})
    assert all(line.isprintable() for line in screen(view, shows_all=True))


@pytest.fixture
def status(monkeypatch):
    """Runs the command on these views in turn. Its last read is interrupted if it watches."""
    monkeypatch.setattr(Interruption, "listen", lambda *_, **__: None)
    replace_source(monkeypatch, sleep=lambda _: None)

    def run(views, *words):
        def read(_):
            if not views:
                raise KeyboardInterrupt
            return views.pop(0)

        monkeypatch.setattr(command.Status, "read", read)
        return (
            CliRunner().invoke(command.status, words, env=environment(), standalone_mode=False).return_value
        )

    return run


@pytest.mark.parametrize(("roles", "codes"), [(WELL, [0, 0]), (ALONE, [0, 3]), (DOWN, [3, 3])])
def test_the_exit_code_depends_on_the_problems_and_on_the_strict_option(status, roles, codes):
    assert [status([view_of(roles)], *words) for words in ([], ["--strict"])] == codes


def test_a_role_with_a_problem_is_always_shown_and_all_lists_the_rest(status, said):
    roles = [*(job(role=f"job-{number}") for number in range(50)), job(code=7, role="last")]
    status([view_of(roles)])
    short = said.pop()
    status([view_of(roles)], "--all")
    assert "\nlast  " in short
    assert "and 43 more; --all lists them" in short
    assert (short.count("job-"), said.pop().count("job-")) == (7, 50)


def test_the_roles_of_a_dead_node_share_an_entry_and_all_shows_each_command():
    roles = [service(held("db1"), role=f"a  {n}", use=None, gone=", and is failed") for n in range(20)]
    short, full = ("\n".join(screen(view_of(roles, spare=0), shows_all=flag)) for flag in (False, True))
    assert (short.count("\nwarn  "), full.count("\nwarn  ")) == (2, 21)
    assert "`polity recall --holder db1 --term 1 'a  19'`" in full


def test_json_output_lists_the_problems(status, said):
    assert status([view_of(DOWN)], "--json") == 3
    answer = json.loads(said.pop())
    assert (answer["exit_code"], answer["work"]["level"]) == (3, "error")
    assert [(it["role"], it["kind"]) for it in answer["work"]["problems"]] == [
        ("web", "down"),
        ("address", "down"),
    ]


def test_watch_shows_each_change_once_and_survives_a_lost_quorum(status, said):
    lost = StatusView(STATUS | {"work": None, "outcome": "no_quorum"}, b"", None, NoQuorum("nobody answers"))
    status([view_of(WELL), view_of(WELL), lost, view_of(DOWN)], "--watch")
    assert [text.partition(":")[0] for text in said] == [
        "All work is being done",
        "Unknown",
        "Work is not being done",
    ]


@pytest.fixture
def said(monkeypatch):
    said = []
    for name in (
        "polity_cli.cli.common.terminal.write_answer",
        "polity_cli.cli.monitoring.status.write_answer",
    ):
        monkeypatch.setattr(name, lambda text: said.append(text) or True)
    return said


def test_without_serf_nothing_is_reported_as_healthy(tmp_path):
    done = polity("status", "--json", POLITY_STATE_DIR=str(tmp_path))
    assert (done.returncode, answer_of(done)["outcome"]) == (7, "error")


def test_a_role_whose_holder_is_down_is_listed_before_the_healthy_ones():
    roles = [
        service(held("db1"), role=f"r{n}", use=None, gone=", and is failed" * (n == 19)) for n in range(20)
    ]
    lines = screen(view_of(roles), shows_all=False)
    head = next(index for index, line in enumerate(lines) if line.startswith("ROLE "))
    assert lines[head + 1].startswith("r19 ")
