"""Jobs that run with a service, that leave processes behind, or whose time zone this node lacks."""

import pytest

from polity_cli.core.wire.report import described
from polity_cli.roles.run.slots.runs import SlotOutcome
from tests.monitoring.status.evidence import ADDED, MANAGED_SERVICE, UP, judged, kinds, node
from tests.monitoring.status.facts import NIGHTLY, NOW, TODAY, YESTERDAY, ended, evaluate, job, seat

WITH = ADDED._replace(with_service="web")
LONG_UP = UP._replace(phase_s=9000)
TOMORROW = "2026-11-25T03:00Z"


def said(work):
    return " ".join(f"{problem.text}. {problem.hint}" for problem in work.problems)


@pytest.mark.parametrize(
    ("nodes", "cause"),
    [
        (
            [node(WITH, MANAGED_SERVICE), node(WITH, MANAGED_SERVICE._replace(phase="blocked"))],
            "no node reports web as up",
        ),
        ([node(WITH, MANAGED_SERVICE), node(LONG_UP)], "web is up on db2, which does not have the job"),
        ([node(WITH._replace(failure="its timer is stopped"), LONG_UP)], "the job: its timer is stopped"),
        ([node(WITH, UP._replace(phase_s=60))], "web was not yet up on db1"),
        (
            [node(WITH, MANAGED_SERVICE), node(WITH._replace(line="@yearly"), LONG_UP)],
            "has the schedule '@yearly'",
        ),
        ([node(WITH, LONG_UP)], f"it last ran for {YESTERDAY}"),
    ],
)
def test_a_missed_slot_is_reported_with_its_cause(nodes, cause):
    missed = judged([job(slot=YESTERDAY)], *nodes).problems[0]
    assert missed.kind == "missed"
    assert cause in missed.text
    assert missed.text.endswith(YESTERDAY) == cause.endswith(YESTERDAY)


def test_a_service_that_stays_on_a_drained_node_explains_a_miss():
    work = judged([job(slot=YESTERDAY)], node(WITH, LONG_UP), marks={"db1": seat(ended(0, 5))})
    assert "web is up on db1, which is drained" in said(work)


@pytest.mark.parametrize(
    ("nodes", "expected"),
    [
        ([node(WITH, UP), node(WITH, MANAGED_SERVICE), node()], []),
        ([node(WITH, UP), node(WITH), node(MANAGED_SERVICE._replace(phase="ended"))], []),
        ([node(WITH, UP), node(WITH), node(MANAGED_SERVICE)], [("apart", "db3")]),
        ([node(WITH), node(WITH)], [("apart", None)]),
    ],
)
def test_a_job_must_be_added_on_every_node_that_can_run_its_service(nodes, expected):
    assert [(problem.kind, problem.node) for problem in judged([job()], *nodes).problems] == expected


def test_an_unresponsive_node_may_have_the_service():
    assert kinds(judged([job()], node(WITH), node(WITH), silent=["db3"])) == []


@pytest.mark.parametrize(
    ("facts", "slot", "expected"),
    [
        (job(), TODAY, ["children_ended"]),
        (job(), YESTERDAY, []),
        (job(code=1), TODAY, ["failed"]),
        (job(SlotOutcome.RUNNING), TODAY, []),
    ],
)
def test_killed_children_are_reported_until_the_next_run_has_ended(facts, slot, expected):
    assert kinds(judged([facts], node(ADDED), node(ADDED._replace(children_ended_in=slot)))) == expected


@pytest.mark.parametrize(
    ("fate", "slot", "expected"),
    [
        (SlotOutcome.RUNNING, TODAY, ["overrun"]),
        (SlotOutcome.RUNNING, YESTERDAY, []),
        (SlotOutcome.ENDED, TODAY, []),
    ],
)
def test_a_process_that_cannot_be_stopped_is_an_error_while_its_run_lasts(fate, slot, expected):
    assert kinds(judged([job(fate)], node(ADDED), node(ADDED._replace(stuck_in=slot)))) == expected


@pytest.mark.parametrize(
    ("last", "slots", "state", "expected"),
    [
        (TODAY, (TODAY, TODAY, TOMORROW), "done", []),
        (YESTERDAY, (TODAY, TODAY, TOMORROW), "missed", ["missed"]),
        (YESTERDAY, (), "unknown", ["unknown_schedule"]),
        (YESTERDAY, (YESTERDAY, YESTERDAY, TODAY), "unknown", ["unknown_schedule"]),
        (TODAY, (TOMORROW, TOMORROW, TOMORROW), "unknown", ["unknown_schedule"]),
        (TODAY, ("a", TODAY, TOMORROW), "unknown", ["unknown_schedule"]),
    ],
)
def test_a_job_in_an_unknown_time_zone_is_checked_against_the_times_from_its_nodes(
    last, slots, state, expected
):
    entry = ADDED._replace(zone="Mars/Olympus", slots=slots)
    work = judged([job(slot=last)], node(entry), node(entry))
    assert (work.jobs[0].state, kinds(work)) == (state, expected)


@pytest.mark.parametrize(
    ("odd", "cause"),
    [
        ({"zone": "Mars/Olympus"}, "does not know its time zone Mars/Olympus"),
        ({"line": "often"}, "cannot read"),
    ],
)
def test_a_recorded_schedule_that_this_node_cannot_evaluate_is_not_reported_as_healthy(odd, cause):
    facts = job(slot=YESTERDAY)
    work = evaluate([facts._replace(use=facts.use._replace(**odd))], NOW)
    assert (work.jobs[0].state, kinds(work)) == ("unknown", ["unknown_schedule"])
    assert cause in said(work)


def test_a_job_whose_last_result_is_lost_gets_a_warning():
    work = evaluate([job(SlotOutcome.UNKNOWN)], NOW)
    assert (work.level, kinds(work)) == ("warning", ["unknown_result"])
    assert "may not have finished" in said(work)
    assert kinds(evaluate([job(SlotOutcome.UNKNOWN, use=None)], NOW)) == []


@pytest.mark.parametrize(
    ("fate", "last", "expected"),
    [
        (SlotOutcome.ENDED, "2026-11-24T02:00Z", ["differs"]),
        (SlotOutcome.RUNNING, "2026-11-24T02:00Z", ["differs"]),
        (SlotOutcome.ENDED, "2026-11-23T02:00Z", ["differs", "missed"]),
    ],
)
def test_a_slot_that_has_run_in_another_time_zone_is_not_missed(fate, last, expected):
    entry = ADDED._replace(origin="run", called_at=NOW)
    facts = job(fate, slot=last, use=NIGHTLY._replace(zone="Europe/Berlin"))
    assert kinds(judged([facts], node(entry._replace(zone="Europe/Berlin")), node(entry))) == expected


IN_CRONTAB = ADDED._replace(origin="run", called_at=NOW, user="ops")
RERUN = "`polity run --rerun --slot '0 3 * * *' backup -- COMMAND`"


@pytest.mark.parametrize(
    ("facts", "report", "parts"),
    [
        (job(code=1), IN_CRONTAB, ["cron's mail to ops on db2", f"{RERUN} as ops on db2"]),
        (job(slot=YESTERDAY), IN_CRONTAB, [f"{RERUN} as ops on db2", "`polity forget backup`"]),
        (job(SlotOutcome.UNKNOWN), IN_CRONTAB, [RERUN]),
        (
            job(SlotOutcome.RUNNING, slot=YESTERDAY),
            IN_CRONTAB,
            ["`polity recall --holder db2 --term 1 backup`"],
        ),
        (
            job(code=1),
            ADDED,
            [f"`polity job logs --failed --at {TODAY} backup`", "`polity job run backup` on db2"],
        ),
        (job(slot=YESTERDAY), ADDED, ["`polity job run backup` on db2", "`polity job remove backup`"]),
        (job(code=1), WITH, ["`polity job run backup` on the node that runs web"]),
        (job(code=1), IN_CRONTAB._replace(origin="block"), ["have its program hold the role"]),
    ],
)
def test_a_hint_has_the_complete_command_and_where_to_run_it(facts, report, parts):
    hint = judged([facts], node(report), node(report)).problems[0].hint
    assert [part for part in parts if part not in hint] == []


def test_a_run_whose_node_is_down_is_repeated_on_another():
    work = judged([job(SlotOutcome.CUT_OFF)], node(IN_CRONTAB), silent=["db2"])
    assert f"{RERUN} as ops on db1" in work.problems[0].hint


def test_the_hint_for_a_missed_job_in_a_crontab_names_cron_and_the_job_commands():
    hint = judged([job(slot=YESTERDAY)], node(ADDED._replace(user="ops"))).problems[0].hint
    assert hint.startswith("check the crontabs and cron's mail. To run it now, run `polity job run ")


@pytest.mark.parametrize(("fate", "kind"), [(SlotOutcome.ENDED, "failed"), (SlotOutcome.CUT_OFF, "cut_off")])
def test_a_missed_run_does_not_hide_the_failure_before_it(fate, kind):
    work = judged([job(fate, code=3, slot=YESTERDAY)], node(ADDED), node(ADDED))
    assert (kinds(work), work.jobs[0].state) == ([kind, "missed"], "missed")
    assert f"`polity job logs --failed --at {YESTERDAY} backup`" in said(work)
    assert ("exited with status 3" in said(work)) == (kind == "failed")


def test_the_hint_for_the_output_is_a_valid_command_for_a_name_with_a_dash():
    added = ADDED._replace(role="-x")
    assert f"`polity job logs --failed --at {TODAY} -- -x`" in said(
        judged([job(code=1, role="-x")], node(added))
    )


@pytest.mark.parametrize(
    ("report", "is_advised"),
    [
        (ADDED, True),
        (ADDED._replace(options=described({"--max-runtime": ["50"]})), False),
        (IN_CRONTAB, False),
    ],
)
def test_a_time_limit_is_advised_only_for_a_job_that_is_known_to_lack_one(report, is_advised):
    work = judged([job(SlotOutcome.RUNNING, slot=YESTERDAY)], node(report), node(report))
    assert (kinds(work), "--max-runtime" in said(work)) == (["overrun"], is_advised)
