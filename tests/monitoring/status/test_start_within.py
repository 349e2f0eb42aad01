"""A job with --start-within counts as missed only after that time."""

from datetime import UTC

import pytest

from polity_cli.core.consensus.uses import Kind, RoleUse
from polity_cli.roles.run.slots.runs import due_slots
from tests.monitoring.status.evidence import ADDED, judged, kinds, node
from tests.monitoring.status.facts import NOW, SLOT_AT, TODAY, YESTERDAY, job

HOUR = 3600
IN_CRONTAB = ADDED._replace(origin="run", called_at=SLOT_AT)


@pytest.mark.parametrize("report", [ADDED, IN_CRONTAB], ids=["added", "crontab"])
@pytest.mark.parametrize(
    ("limits_s", "expected"),
    [
        ((0, 0), ["missed"]),
        ((HOUR / 2, HOUR / 2), ["missed"]),
        ((HOUR + 1, HOUR + 1), []),
        ((0, 2 * HOUR), []),
        ((1e11, 1e11), []),
    ],
)
def test_a_run_that_is_an_hour_late_is_missed_unless_a_node_may_still_start_it(report, limits_s, expected):
    nodes = [node(report._replace(start_within_s=limit_s)) for limit_s in limits_s]
    assert kinds(judged([job(slot=YESTERDAY)], *nodes)) == expected


@pytest.mark.parametrize(("last", "missed"), [("03:30", None), ("03:20", "03:30")])
def test_newer_slots_do_not_postpone_the_error_forever(last, missed):
    line = "*/10 * * * *"
    report = ADDED._replace(line=line, start_within_s=HOUR / 2)
    facts = job(slot=f"2026-11-24T{last}Z", use=RoleUse(Kind.JOB, line=line, zone="UTC"))
    texts = [problem.text for problem in judged([facts], node(report), node(report)).problems]
    assert [text.split()[5] for text in texts] == ([f"2026-11-24T{missed}Z"] if missed else [])


def test_a_short_limit_still_leaves_time_for_the_election():
    line = "58 3 * * *"
    report = ADDED._replace(line=line, start_within_s=10)
    facts = job(slot="2026-11-23T03:58Z", use=RoleUse(Kind.JOB, line=line, zone="UTC"))
    assert kinds(judged([facts], node(report), node(report))) == []


def test_polity_slots_follows_the_same_rule():
    assert due_slots("* * * * *", UTC, 2, NOW + 1, HOUR) == [TODAY, "2026-11-24T02:59Z"]
