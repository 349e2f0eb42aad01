"""Each state and each warning that the status can report."""

import re

import pytest

from polity_cli.core.consensus import endings
from polity_cli.core.consensus.tenure import LEASED, marked_claim
from polity_cli.core.consensus.uses import Kind, RoleUse
from polity_cli.core.wire.report import NodeReport
from polity_cli.monitoring.status.evaluation import VoterHealth
from polity_cli.monitoring.status.idle import IdleCause
from polity_cli.monitoring.status.work import Level, RoleFacts
from polity_cli.roles.run import reasons
from polity_cli.roles.run.slots.runs import SlotOutcome
from tests.monitoring.status.facts import (
    NIGHTLY,
    NOW,
    SLOT_AT,
    YESTERDAY,
    crashes,
    ended,
    evaluate,
    held,
    job,
    seat,
    service,
    vacated,
)

STOPPED, SICK = reasons.stopped(15, 0), reasons.unhealthy("no answer")


def kinds(work, level):
    return [problem.kind for problem in work.problems if problem.level is level]


SERVICES = {
    "held": ("running", service(held("db1"))),
    "just vacant": ("starting", service(held("db1"), vacated(STOPPED, 9))),
    "vacant beside standbys": ("down", service(held("db1"), vacated(STOPPED, 10))),
    "just vacant without a standby": ("down", service(held("db1"), vacated(STOPPED, 1), waiting=[])),
    "vacant without a log": ("down", service(held("db1"), ended(1, 1), log=[])),
    "ended with 0": ("finished", service(held("db1"), ended(0, 500), waiting=[])),
    "a command by hand ended with 0": ("down", service(held("db1"), vacated(reasons.ended_with(0), 500))),
    "lease over": ("idle", service(held("db1"), idle=IdleCause.LEASE_OVER)),
    "elected": ("idle", service(held("db1"), idle=IdleCause.NO_RUN)),
    "two crashes": ("running", service(*crashes(2), held("db1", 5))),
    "three crashes": ("crashing", service(*crashes(3), held("db1", 5))),
    "between crashes": ("crashing", service(*crashes(3), waiting=[])),
    "crashes whose reasons are lost": ("crashing", service(*crashes(3, reason=""), held("db1", 5))),
    "unhealthy": ("crashing", service(*[held("db1", 9), vacated(SICK, 8)] * 3, held("db1", 5))),
    "detaches": ("crashing", service(*[held("db1", 9), vacated(endings.DETACHED, 8)] * 3, held("db1", 5))),
    "restarted by hand": ("running", service(*[held("db1", 9), vacated(STOPPED, 8)] * 3, held("db1", 5))),
    "given up after crashes": ("down", service(*crashes(3, 61), waiting=[])),
    "recovered": ("running", service(*crashes(3, 61), held("db1", 61))),
    "one crash after it recovered": (
        "running",
        service(*crashes(3, 400), held("db1", 400), ended(1, 5), held("db2", 5)),
    ),
    "slow crashes": ("crashing", service(*crashes(3, 500, 300), held("db1", 500))),
    "rare crashes": ("running", service(*crashes(3, 5, 601), held("db1", 5))),
}


@pytest.mark.parametrize(("state", "facts"), SERVICES.values(), ids=SERVICES)
def test_a_service_gets_the_expected_state_and_errors(state, facts):
    work = evaluate([facts], NOW)
    assert work.services[0].state == state
    assert kinds(work, Level.ERROR) == [state] * (state in ("down", "idle", "crashing"))
    assert kinds(work, Level.WARNING) == []


JOBS = {
    "ended with 0": ("done", job(), NOW),
    "running": ("running", job(SlotOutcome.RUNNING), NOW),
    "forgotten end": ("unknown", job(SlotOutcome.UNKNOWN), NOW),
    "ended with 7": ("failed", job(code=7), NOW),
    "recalled": ("cut_off", job(SlotOutcome.CUT_OFF), NOW),
    "a little late": ("done", job(slot=YESTERDAY), SLOT_AT + 299),
    "five minutes late": ("missed", job(slot=YESTERDAY), SLOT_AT + 300),
    "still running": ("running", job(SlotOutcome.RUNNING, slot=YESTERDAY), SLOT_AT - 1),
    "running at its next time": ("overrun", job(SlotOutcome.RUNNING, slot=YESTERDAY), SLOT_AT),
    "not yet due in its zone": (
        "done",
        job(slot=YESTERDAY, use=NIGHTLY._replace(line="0 12 * * *", zone="Asia/Tokyo")),
        SLOT_AT - 1,
    ),
    "due in its zone": (
        "missed",
        job(slot=YESTERDAY, use=NIGHTLY._replace(line="0 12 * * *", zone="Asia/Tokyo")),
        NOW,
    ),
    "slots that are no times": ("done", job(slot="v7", use=RoleUse(Kind.JOB)), NOW),
    "no record, long ago": ("done", job(slot=YESTERDAY, use=None), NOW),
    "no record, recalled": ("unknown", job(SlotOutcome.CUT_OFF, use=None), NOW),
    "no record, killed": ("cut_off", job(SlotOutcome.CUT_OFF, use=None, reason=endings.KILLED), NOW),
    "no record, ended with 7": ("failed", job(code=7, use=None), NOW),
}


@pytest.mark.parametrize(("state", "facts", "now_s"), JOBS.values(), ids=JOBS)
def test_a_job_gets_the_expected_state_and_errors(state, facts, now_s):
    work = evaluate([facts], now_s)
    assert work.jobs[0].state == state
    assert kinds(work, Level.ERROR) == [state] * (state not in ("done", "running", "unknown"))
    is_result_lost = facts is JOBS["forgotten end"][1]
    assert kinds(work, Level.WARNING) == ["unknown_result"] * is_result_lost


DEAD_NODE = "running", job(SlotOutcome.RUNNING, gone=", and is failed in Serf"), NOW


@pytest.mark.parametrize(("state", "facts", "now_s"), [*JOBS.values(), DEAD_NODE], ids=[*JOBS, "dead node"])
def test_the_problems_of_a_job_need_no_knowledge_of_slots_terms_or_roles(state, facts, now_s):
    for problem in evaluate([facts], now_s).problems:
        without_commands = re.sub("`[^`]*`", "", f"{problem.text} {problem.hint}")
        assert not re.search(r"\b(slot|term|role)s?\b", without_commands)


WARNINGS = {
    "no standby": (["no_standby"], service(held("db1"), waiting=[])),
    "an unknown queue": ([], service(held("db1"), waiting=None)),
    "an unfit standby": (["unfit"], service(held("db1"), unfit={"db2": "it lags"})),
    "a holder that Serf lost": (["holder_gone"], service(held("db1"), gone=", and is failed in Serf")),
    "a job's holder that Serf lost": (
        ["holder_gone"],
        job(SlotOutcome.RUNNING, gone=", and is failed in Serf"),
    ),
    "an idle lock": (["idle"], service(held("db1"), use=None, idle=IdleCause.LEASE_OVER)),
    "a held lock": ([], service(held("db1"), use=None, waiting=[])),
    "a lock that failed": ([], service(*crashes(3), use=None, waiting=[])),
}


@pytest.mark.parametrize(("warnings", "facts"), WARNINGS.values(), ids=WARNINGS)
def test_each_warning_is_reported_without_an_error(warnings, facts):
    work = evaluate([facts], NOW)
    assert (kinds(work, Level.ERROR), kinds(work, Level.WARNING)) == ([], warnings)


@pytest.mark.parametrize(
    ("facts", "level"),
    [
        (service(held("db2")), Level.ERROR),
        (service(held("db2"), use=None), Level.WARNING),
        (job(SlotOutcome.RUNNING), Level.WARNING),
    ],
    ids=["service", "lock", "job"],
)
def test_a_command_is_suspended_only_if_its_holder_reports_that(facts, level):
    def levels(node):
        work = evaluate([facts], NOW, reports={node: NodeReport(clock_at=NOW, suspended=(facts.role,))})
        return [problem.level for problem in work.problems if problem.kind == "suspended"]

    assert (levels("db2"), levels("db3")) == ([level], [])


def test_a_halt_applies_only_to_its_own_holder_and_term():
    facts = service(held("db2"), use=None)
    term = facts.seats[0].tenure.term

    def texts(node, *halts):
        work = evaluate([facts], NOW, reports={node: NodeReport(clock_at=NOW, halts=halts)})
        return [problem.text for problem in work.problems if problem.kind == "halted"]

    halt = f"{term}\t{facts.role}\tit failed"
    assert texts("db2", "damaged", halt) == [f"{facts.role} has halted on db2 (term {term}): it failed"]
    assert texts("db3", halt) == []
    assert texts("db2", f"{term + 2}\t{facts.role}\tit failed", f"{term}\tother\tit failed") == []


@pytest.mark.parametrize(("voters", "spare"), [(1, 0), (3, 0), (3, 1)])
def test_a_quorum_that_tolerates_no_failure_is_a_warning(voters, spare):
    assert kinds(evaluate([], NOW, VoterHealth(voters, spare, "")), Level.WARNING) == ["no_spare"] * (
        not spare
    )


def test_a_service_works_while_one_of_its_seats_does():
    seats = [seat(held("db1")), seat(held("db2"), ended(1, 500))]
    work = evaluate([RoleFacts("web", RoleUse(Kind.SERVICE, 3), seats, [])], NOW)
    assert [problem.text for problem in work.problems] == [
        "web has no standby; 1 of its 3 instances are running"
    ]


@pytest.mark.parametrize(
    ("facts", "text", "hint"),
    [
        (
            service(held("db1"), ended(7, 99), waiting=[]),
            "web is down: on db1, the command ended with 7",
            "on db1",
        ),
        (
            service(held("db1"), ended(7, 99), log=[]),
            "web is down: the command ended with 7",
            "no standby is starting it: on db2, db3",
        ),
        (
            service(*crashes(3)),
            "web keeps failing on db1, db2, db3: the command ended with 1",
            "log web",
        ),
        (
            service(held("db1"), idle=IdleCause.NO_RUN),
            "db1 holds web (term 1); nothing is running",
            "--holder db1 --term 1",
        ),
        (
            job(code=7),
            "backup (run for 2026-11-24T03:00Z on db2) exited with status 7 after 60 s",
            "--rerun",
        ),
        (job(slot=YESTERDAY), "backup did not run at 2026-11-24T03:00Z (schedule '0 3 * * *')", "cron"),
        (job(code=7, role="a; reboot"), "a; reboot (run for", " 'a; reboot' -- COMMAND`"),
    ],
)
def test_an_error_reports_its_cause_and_the_fix(facts, text, hint):
    (problem,) = evaluate([facts], NOW).problems
    assert problem.text.startswith(text)
    assert hint in problem.hint
    assert "polity elect" not in problem.hint


def test_errors_come_first_and_make_the_headline():
    alone, broken = service(held("db1"), waiting=[]), [job(code=1, role=f"j{n}") for n in range(5)]
    work = evaluate([alone, *broken], NOW)
    assert (work.level, work.problems[-1].level) == (Level.ERROR, Level.WARNING)
    assert work.headline == "Work is not being done: j0, j1, j2 and 2 more"
    assert evaluate([alone, job()], NOW).headline == "All work is being done: 1 service and 1 job; 1 warning"
    assert evaluate([], NOW).headline == "No service or job is known"


@pytest.mark.parametrize(("ago_s", "warnings"), [(9, []), (10, ["vacant_seat"])])
def test_a_seat_that_stays_vacant_despite_a_standby_is_a_warning(ago_s, warnings):
    seats = [*service(held("db1")).seats, *service(held("db2"), vacated(STOPPED, ago_s)).seats]
    facts = RoleFacts("web", RoleUse(Kind.SERVICE, 2), seats, ["db3"])
    assert kinds(evaluate([facts], NOW), Level.WARNING) == warnings


@pytest.mark.parametrize(("idle", "recalls"), [(None, False), (IdleCause.LEASE_OVER, True)])
def test_the_hint_for_a_missed_slot_does_not_recall_a_running_command(idle, recalls):
    facts = job(slot=YESTERDAY)
    tenure = facts.seats[0].tenure.filled_by("db1", marked_claim(bytes(8), LEASED))
    work = evaluate(
        [facts._replace(seats=[facts.seats[0]._replace(tenure=tenure, idle=idle)])], SLOT_AT + 300
    )
    assert (work.problems[0].kind, "polity recall" in work.problems[0].hint) == ("missed", recalls)
