"""Drains and pauses in the status and in the list of slots."""

import pytest

from polity_cli.core.consensus.drain_marks import drained_in, mark_of, roles_in
from polity_cli.core.consensus.tenure import PAUSED, Tenure, check_role
from polity_cli.monitoring.status.work import RoleFacts
from polity_cli.roles.run.slots.runs import SlotOutcome, SlotRun, with_pauses
from tests.monitoring.status.facts import (
    NOW,
    SLOT_AT,
    TODAY,
    YESTERDAY,
    evaluate,
    held,
    job,
    seat,
    service,
    vacated,
)

SLOT_AGO_S, HOUR_S = NOW - SLOT_AT, 3600


def paused(ago_s):
    return PAUSED, ago_s, "migration", None


def problems(work):
    return [(it.level, it.kind, it.role) for it in work.problems]


def test_a_pause_and_a_drain_show_with_their_reasons_and_are_no_problem():
    marks = {"db1": seat(("db1", 60, "new kernel", None))}
    work = evaluate([service(held("db1"), paused(60)), service(held("db2"), role="mail")], NOW, marks=marks)
    assert work.headline == "All other work is being done: 1 service; web is paused; db1 is drained"
    assert (work.services[0].state, work.services[0].holders, work.problems) == ("paused", [], [])
    assert [it[:2] for it in (*work.drained, *work.paused)] == [("db1", "new kernel"), ("web", "migration")]


@pytest.mark.parametrize(("ago_s", "is_forgotten"), [(4 * HOUR_S - 1, False), (4 * HOUR_S, True)])
def test_a_forgotten_drain_or_pause_becomes_a_warning(ago_s, is_forgotten):
    work = evaluate([service(paused(ago_s))], NOW, marks={"db1": seat(("db1", ago_s, "", None))})
    assert (
        problems(work) == [("warning", "long_drain", None), ("warning", "long_pause", "web")] * is_forgotten
    )


def test_paused_seats_without_a_usage_record_are_shown_as_one_pause():
    roles = [RoleFacts(name, None, [seat(paused(5), name=name)]) for name in ("pool", "pool#2", "other#2")]
    work = evaluate(roles, NOW)
    assert ([it.name for it in work.paused], work.held, work.vacant) == (["pool", "other#2"], [], [])


def test_a_drained_node_does_not_count_as_a_standby():
    work = evaluate([service(held("db2"), waiting=[])._replace(drained=["db1"])], NOW)
    assert problems(work) == [("warning", "no_standby", "web")]
    assert "db1" in work.problems[0].hint


@pytest.mark.parametrize(
    ("begin_s", "end_s", "is_covered"),
    [(-500, 10, True), (30, 900, True), (-500, -1, False), (60, 900, False)],
)
def test_a_slot_in_a_pause_is_not_missed(begin_s, end_s, is_covered):
    log = seat(paused(SLOT_AGO_S - begin_s), vacated("resumed", SLOT_AGO_S - end_s)).log
    assert problems(evaluate([job(slot=YESTERDAY, log=log)], NOW)) == [("error", "missed", "backup")] * (
        not is_covered
    )
    (run,) = with_pauses([SlotRun(TODAY, SlotOutcome.MISSED)], log)
    assert (run.is_good, run.how_it_ended) == (
        is_covered,
        "was paused: migration" if is_covered else "was missed",
    )


@pytest.mark.parametrize("node", ["db1", "büro", "x" * 128, "a#2"])
def test_each_node_has_a_drain_mark_that_role_lists_omit(node):
    mark, tenure = check_role(mark_of(node)), Tenure(1, node, b"claim")
    listed = {mark: tenure, "web": tenure, mark_of("db9"): Tenure(2, None, b"claim"), mark_of("db8"): tenure}
    assert (mark.isascii(), [*drained_in(listed)], [*roles_in(listed)]) == (True, [node], ["web"])


@pytest.mark.parametrize(("fate", "kinds"), [(SlotOutcome.ENDED, ["failed"]), (SlotOutcome.CUT_OFF, [])])
def test_a_pause_hides_only_the_failure_that_it_caused(fate, kinds):
    facts = job(fate, 1, reason="migration")
    pause = seat(paused(5), name="backup")._replace(runs=facts.seats[0].runs)
    work = evaluate([facts._replace(seats=[pause])], NOW)
    assert (work.jobs[0].state, [it.kind for it in work.problems]) == ("paused", kinds)
