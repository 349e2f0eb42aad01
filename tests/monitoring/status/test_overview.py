"""Bad news comes first in the summary line and in the list of problems."""

import pytest

from polity_cli.monitoring.status.idle import IdleCause
from polity_cli.monitoring.status.node_problems import VoterHealth
from polity_cli.monitoring.status.overview import overview
from tests.monitoring.status.facts import NOW, ended, evaluate, held, job, service

GONE = ", and is failed in Serf"
WEB = service(held("db1"))


def elected(node, count, **fields):
    return [service(held(node), role=f"{node}-{n}", use=None, waiting=[], **fields) for n in range(count)]


def work_of(roles, margin=1, down=()):
    return evaluate(roles, NOW, VoterHealth(5, margin, "", silent=down))


@pytest.mark.parametrize(
    ("roles", "margin", "down", "summary"),
    [
        ([WEB], 1, (), "All work is being done: 1 service"),
        ([], 1, (), "No problems found: no role is held"),
        (elected("db1", 40), 1, (), "No problems found: 40 roles are held"),
        (elected("db1", 1), 1, ("n4",), "Node n4 is down; 1 role is held"),
        ([WEB, *elected("n4", 2, gone=GONE)], 1, ("n4",), "Node n4 is down, but still holds 2 roles"),
        ([WEB, *elected("n4", 1, gone=GONE)], 1, (), "Node n4 is down, but still holds 1 role"),
        (
            [*elected("n4", 1, gone=GONE), *elected("n5", 1, gone=GONE, idle=IdleCause.LEASE_OVER)],
            0,
            ("n4", "n5"),
            "One more failure would lose the quorum; nodes n4, n5 are down, but still hold 2 roles",
        ),
        ([service(held("db1"), waiting=[])], 1, (), "1 warning; all work is being done: 1 service"),
        ([job(code=1)], 0, ("n4",), "Work is not being done: backup; node n4 is down"),
    ],
)
def test_the_summary_is_a_verdict_that_starts_with_the_bad_news(roles, margin, down, summary):
    assert work_of(roles, margin, down).summary == summary


def test_a_quorum_that_cannot_write_outranks_all_other_errors():
    work = evaluate([job(code=1)], NOW, VoterHealth(3, -1, "", ("db1", "db2")))
    assert work.summary.startswith("There is no quorum")
    assert [entry.kind for entry in overview(work)] == ["no_writes", "failed"]


def test_the_risk_to_the_quorum_comes_first_and_then_one_entry_for_each_node():
    work = work_of([*elected("n4", 40, gone=GONE), *elected("n5", 40, gone=GONE)], 0, ("n4", "n5"))
    risk, *nodes = overview(work)
    assert risk == work.problems[0]
    assert risk.kind == "no_spare"
    assert [entry.text for entry in nodes] == [
        f"{node} is down, but still holds {node}-0, {node}-1, {node}-2 and 37 more" for node in ("n4", "n5")
    ]
    assert len({problem.role for problem in work.problems if problem.kind == "holder_gone"}) == 80


def test_the_entry_of_a_node_is_an_error_if_a_service_is_among_its_roles():
    dead = service(held("n4"), gone=GONE, idle=IdleCause.LEASE_OVER)
    (entry,) = overview(work_of([*elected("n4", 5, gone=GONE), dead]))
    assert entry.level == "error"
    assert entry.text.endswith("; not running: web")


def test_a_few_roles_keep_their_commands():
    entries = overview(work_of(elected("n4", 2, gone=GONE)))
    assert ["polity recall --holder n4" in entry.hint for entry in entries] == [True, True]


def test_errors_do_not_push_the_risk_to_the_quorum_off_the_screen():
    down = [service(held("db1"), ended(1, 99), role=f"web{n}", waiting=[]) for n in range(20)]
    work = work_of(down, 0)
    assert [entry.kind for entry in overview(work)] == ["no_spare", *["down"] * 20]
    assert work.level == "error"


@pytest.mark.parametrize(("count", "entries"), [(8, 8), (9, 1)])
def test_similar_warnings_are_merged_only_if_they_would_not_fit(count, entries):
    found = overview(work_of([service(held("db1"), role=f"web{n}", waiting=[]) for n in range(count)]))
    assert len(found) == entries
    assert found[0].text.endswith("similar warnings for web1, web2, web3 and 5 more") == (entries == 1)
