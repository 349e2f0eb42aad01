"""The record of what a role is for, in a simulated cluster whose n4 does not vote."""

import pytest

from polity_cli.core.consensus.operation import Purpose
from polity_cli.core.consensus.uses import Kind, RoleUse, uses_in
from polity_cli.core.membership import voters
from polity_cli.core.operations import uses
from polity_cli.roles.run.spec import BlockSpec, CommandSpec, RunSpec, Slot
from polity_cli.roles.run.use import record_use, use_of
from polity_cli.system.clock import Deadline

LOCK = RunSpec("web", CommandSpec(("true",)))
SERVICE = LOCK._replace(wait=True, takes_over=True, is_service=True)
NIGHTLY = LOCK._replace(slot=Slot("2026-01-01T03:00Z", "0  3 * * *"))


@pytest.fixture
def cluster(simulated, monkeypatch):
    monkeypatch.setenv("CRON_TZ", "Europe/Berlin")
    return simulated(3, 4)


def run(cluster, spec, node="n1"):
    """Returns the number of records that the run has written."""
    session, before = cluster.session(node), len(cluster.done)
    record_use(session, spec.role, spec, session.elect(spec.role).tenure, 10)
    session.recall(spec.role)
    cluster.sleep(1)
    return sum(done.order.purpose is Purpose.USE for done in cluster.done[before:])


def recorded(cluster, node="n2"):
    return uses_in(cluster.session(node).holders()).get("web")


@pytest.mark.parametrize(
    ("spec", "use"),
    [
        (LOCK, None),
        (LOCK._replace(seats=3), RoleUse(Kind.LOCK, 3)),
        (SERVICE._replace(seats=2), RoleUse(Kind.SERVICE, 2)),
        (SERVICE._replace(is_service=False), None),
        (SERVICE._replace(work=BlockSpec(), seats=2), RoleUse(Kind.SERVICE, 2)),
        (LOCK._replace(work=BlockSpec(), seats=2), None),
        (NIGHTLY, RoleUse(Kind.JOB, 1, "0 3 * * *", "Europe/Berlin")),
        (NIGHTLY._replace(slot=Slot(NIGHTLY.slot.name)), RoleUse(Kind.JOB)),
    ],
)
def test_a_run_records_what_its_role_is_used_for(cluster, spec, use):
    run(cluster, spec)
    assert use_of(spec) == recorded(cluster) == use


def test_a_schedule_that_is_too_long_is_left_out_of_the_usage_record(cluster):
    line = ",".join(map(str, range(59))) + " * * * *"
    run(cluster, NIGHTLY._replace(slot=Slot(NIGHTLY.slot.name, line)))
    assert recorded(cluster) == RoleUse(Kind.JOB)


def test_only_the_first_run_of_a_service_writes_the_usage_record(cluster):
    assert [run(cluster, SERVICE, node) for node in ("n1", "n1", "n2", "n4")] == [1, 0, 0, 0]


def test_the_usage_record_follows_the_latest_service_or_job_and_ignores_plain_locks(cluster):
    for spec, kind in (SERVICE, Kind.SERVICE), (NIGHTLY, Kind.JOB), (SERVICE, Kind.SERVICE):
        run(cluster, spec)
        run(cluster, LOCK)
        run(cluster, LOCK._replace(seats=2))
        assert recorded(cluster).kind == kind


@pytest.mark.parametrize("node", ["n2", "n4"])
def test_forgetting_frees_the_name_for_another_use(cluster, node):
    run(cluster, SERVICE)
    uses.forget(cluster.session(node), "web", deadline=Deadline(10), retry=False, reason="")
    run(cluster, LOCK)
    assert recorded(cluster) is None
    run(cluster, SERVICE)
    assert recorded(cluster).kind == Kind.SERVICE


def test_a_usage_record_is_neither_a_role_nor_a_tombstone(cluster):
    """A tombstone would make coordinators of 290e780 raise a horizon."""
    run(cluster, SERVICE)
    assert [role for role, it in cluster.session("n2").holders().items() if it.term] == ["web"]


def test_a_usage_record_survives_the_replacement_of_all_voters(simulated):
    cluster = simulated(1, 2)
    run(cluster, SERVICE)
    session = cluster.session("n1")
    found = voters.read_voter_status(session, deadline=Deadline(10))
    voter_change = voters.change_to_add(session, ["n2"], found)._replace(remove=frozenset({"n1"}))
    voters.carry_out(session, voter_change, found, deadline=Deadline(30))
    cluster.kill("n1")
    assert recorded(cluster) == RoleUse(Kind.SERVICE)


def test_a_run_continues_without_a_quorum_for_its_usage_record(cluster):
    session = cluster.session("n1")
    won = session.elect("web").tenure
    cluster.kill("n2", "n3")
    started_s = cluster.now_s
    record_use(session, "web", SERVICE, won, 0.6)
    assert cluster.now_s - started_s < 1
