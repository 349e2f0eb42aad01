"""How the status is derived from the nodes' reports."""

import pytest

from polity_cli.core.operations.reports import cluster_time
from polity_cli.monitoring.status.evaluation import VoterHealth
from polity_cli.roles.run.slots.runs import SlotOutcome, SlotRun
from tests.monitoring.status.evidence import ADDED, DAY, MANAGED_SERVICE, UP, judged, kinds, node
from tests.monitoring.status.facts import NOW, SLOT_AT, TODAY, YESTERDAY, ended, held, job, service

TYPED = ADDED._replace(origin="run", called_at=SLOT_AT + 1)


@pytest.mark.parametrize(
    ("standby", "expected", "words"),
    [
        (node(MANAGED_SERVICE), [], ""),
        (None, [], ""),
        (node(), [], ""),
        (
            node(MANAGED_SERVICE._replace(failure="nginx ended with 1")),
            ["no_standby", "unfit"],
            "polity clear --node db2 web",
        ),
        (
            node(MANAGED_SERVICE, write_error="full"),
            ["cannot_write", "no_standby", "unfit"],
            "db2 cannot write: full",
        ),
        (node(pending_s=9), ["cannot_write", "no_standby", "unfit"], "hangs"),
        (
            node(MANAGED_SERVICE, config_error="?"),
            ["bad_config", "no_standby", "unfit"],
            "`polity doctor` on db2",
        ),
        (node(MANAGED_SERVICE._replace(phase="ended")), ["no_standby"], "`polity service add`"),
        (node(MANAGED_SERVICE._replace(phase="stopped")), ["no_standby"], "`systemctl start web.service`"),
        (
            node(MANAGED_SERVICE._replace(phase="blocked", why="/srv is busy")),
            ["no_standby", "stray"],
            "/srv is busy",
        ),
        (node(MANAGED_SERVICE, free_bytes=1 << 20, size_bytes=1 << 30), ["low_disk"], "1 MB"),
        (node(MANAGED_SERVICE, free_bytes=1 << 31, size_bytes=1 << 40), [], ""),
        (node(MANAGED_SERVICE, clock_at=NOW - 600), ["clock"], "db2 is 10 min behind"),
        (node(MANAGED_SERVICE._replace(lease_s=3)), ["differs"], "lease 10 s on db1, but 3 s on db2"),
        (node(MANAGED_SERVICE._replace(fence="manual")), ["differs"], "manual on db2"),
        (node(MANAGED_SERVICE._replace(members=("srv.mount", "web.service"))), ["differs"], "srv.mount"),
        (node(MANAGED_SERVICE._replace(role="shop")), ["two_roles"], "web on db1, but shop on db2"),
    ],
)
def test_problems_of_a_standby_are_reported(standby, expected, words):
    work = judged([service(held("db1"), waiting=["db2"])], node(UP), standby, node())
    assert kinds(work) == expected
    assert words in " ".join(f"{it.text} {it.hint}" for it in work.problems)


@pytest.mark.parametrize(
    ("holder", "verdict"),
    [
        (node(UP), ("running", True, [])),
        (None, ("running", None, [])),
        (node(UP._replace(phase="starting")), ("starting", False, [])),
        (node(UP._replace(phase="starting", phase_s=12)), ("starting", False, ["not_up"])),
        (node(UP._replace(term=7)), ("starting", False, [])),
        (node(UP._replace(phase="starting", phase_s=700)), ("starting", False, ["slow_start"])),
    ],
)
def test_a_service_is_shown_as_starting_until_its_holder_has_seen_it_up(holder, verdict):
    work = judged([service(held("db1", 3))], holder)
    assert (work.services[0].state, work.services[0].is_up, kinds(work)) == verdict
    assert ("All work" in work.headline) == (verdict[0] == "running")


def test_a_holder_is_not_its_own_standby():
    assert kinds(judged([service(held("db1"), waiting=["db1"])], node(UP))) == ["no_standby"]


def test_a_service_that_never_had_an_eligible_node_is_down():
    unfit = MANAGED_SERVICE._replace(phase="unfit", why="no watchdog device", phase_s=60)
    assert kinds(judged([], node(unfit))) == ["down", "unfit"]
    assert kinds(judged([], node(MANAGED_SERVICE._replace(phase="ended"), TYPED))) == [], (
        "these roles are retired"
    )


@pytest.mark.parametrize(
    ("nodes", "every_s", "state"),
    [("121", 2, "crashing"), ("123", 2, "finished"), ("111", 60, "finished")],
    ids=["a unit restarts it", "one turn each", "cron"],
)
def test_the_state_of_a_service_that_exits_with_0_depends_on_its_history(nodes, every_s, state):
    turns = [
        (held(f"db{it}", every_s * (2 - at) + 2), ended(0, every_s * (2 - at) + 1))
        for at, it in enumerate(nodes)
    ]
    assert (
        judged([service(*(step for turn in turns for step in turn), waiting=[])]).services[0].state == state
    )


def test_only_a_success_clears_the_failures_of_a_job():
    facts = job(SlotOutcome.RUNNING)
    earlier = [
        SlotRun(YESTERDAY, SlotOutcome.ENDED, "db1", 1, 0, SLOT_AT - DAY, code) for code in (2, 124, 0, 1)
    ]
    work = judged([facts._replace(seats=[facts.seats[0]._replace(runs=[*facts.seats[0].runs, *earlier])])])
    (found,) = work.jobs
    assert (found.state, found.failures, found.last_success) == ("running", 2, "2026-11-23T03:00:00Z")
    assert kinds(work) == ["failed"]


@pytest.mark.parametrize(
    ("slot", "entries", "expected"),
    [
        (None, [ADDED._replace(scheduled_at=SLOT_AT - 60)] * 2, ["missed"]),
        (None, [ADDED._replace(scheduled_at=SLOT_AT + 60)] * 2, []),
        (TODAY, [ADDED], ["one_node"]),
        (TODAY, [ADDED, ADDED._replace(failure="its timer is stopped")], ["one_node", "unfit"]),
        (TODAY, [ADDED, ADDED._replace(line="30 3 * * *", scheduled_at=NOW - 60)], []),
        (TODAY, [ADDED, ADDED._replace(line="0 2 * * *")], ["differs"]),
        (TODAY, [ADDED, ADDED._replace(zone="Europe/Berlin")], ["differs"]),
        (TODAY, [ADDED, ADDED._replace(line="00 03 * * *")], []),
        (TODAY, [TYPED, TYPED._replace(line="0 2 * * *")], ["differs"]),
        (TODAY, [TYPED, TYPED._replace(line="0 2 * * *", called_at=NOW - 3 * DAY)], []),
        (YESTERDAY, [TYPED._replace(line="0 0 7 * *", scheduled_at=NOW - DAY)] * 2, []),
        (YESTERDAY, [TYPED._replace(called_at=SLOT_AT - DAY)] * 2, ["missed"]),
        ("2027-11-24T03:00Z", [ADDED] * 2, ["future_slot"]),
    ],
)
def test_a_job_is_due_according_to_the_nodes_current_schedules(slot, entries, expected):
    assert kinds(judged([job(slot=slot)] if slot else [], *map(node, entries))) == expected


def test_a_node_without_a_report_may_have_the_job_too():
    assert kinds(judged([job()], node(ADDED), silent=["db2"])) == []


def test_voters_that_cannot_write_do_not_form_a_quorum():
    work = judged([service(held("db1"))], voters=VoterHealth(3, -1, "", ("db2", "db3")))
    assert (work.level, kinds(work)) == ("error", ["no_writes"])


@pytest.mark.parametrize("off_s", [-DAY, DAY])
def test_one_wrong_clock_changes_no_verdict(off_s):
    assert cluster_time({"a": node(clock_at=NOW + off_s), "b": node(), "c": node()}, "abc") == NOW


def test_with_two_disagreeing_clocks_neither_a_node_nor_a_job_is_blamed():
    work = judged([job(slot="2026-11-25T03:00Z")], node(), node(clock_at=NOW + DAY))
    assert [(it.kind, it.node) for it in work.problems] == [("clock", None)]
