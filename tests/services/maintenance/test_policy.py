"""Each command obeys whatever the policy table says. n1 runs db, and a job is running with it."""

import pytest

from polity_cli.core.consensus.uses import Kind, RoleUse
from polity_cli.core.consensus.work_locks import lock_of
from polity_cli.core.operations import uses
from polity_cli.core.wire.report import NodeReport, Origin, Phase, WorkReport
from polity_cli.errors import StillWorking
from polity_cli.monitoring.view import policy, reader
from polity_cli.monitoring.view.objections import Concern
from polity_cli.monitoring.view.policy import IGNORE, REFUSE, WAIT, WARN, Handling, Operation
from polity_cli.roles.run.takeover import DeadRunDetector
from polity_cli.services.maintenance.evacuation import DrainRequest, Evacuation
from polity_cli.services.maintenance.moved_services import MovedServices
from polity_cli.services.maintenance.node_checks import NodeChecks
from polity_cli.services.maintenance.pause import Pause
from polity_cli.services.maintenance.pin import Pinning
from polity_cli.services.maintenance.retry_loop import operation_deadline

SERVICE = WorkReport("db", origin=Origin.TIE, phase=Phase.UP, phase_s=60.0, seat="db", term=1)
JOB = WorkReport("dump", kind=Kind.JOB, with_service="db")


@pytest.fixture
def session(simulated, monkeypatch):
    n1 = simulated(3).session("n1")
    uses.record(n1, "db", RoleUse(Kind.SERVICE), n1.elect("db", leased=True).tenure, operation_deadline())
    n1.elect("dump", leased=True)
    with n1.changing_work_locks():
        n1.elect(lock_of("db"), leased=True)
    n1.leases.renew(lock_of("db"), 1, 60, deadline=operation_deadline())

    def read_reports(*_, roles, **__):
        return {"n1": NodeReport(work=(SERVICE,) if roles else (SERVICE, JOB))}

    monkeypatch.setattr(reader, "read_reports", read_reports)
    return n1


def pause(session):
    command = Pause("db", 1, "", force=False)
    return command._prepare(session), command.warnings


def pin(session):
    command = Pinning(["db"], "")
    command._find_seats(session)
    return command._pin_all(session), command.warnings


def drain(session):
    dead_run_detector = DeadRunDetector()
    request = DrainRequest("n1", "", force=False, kept=None)
    command = Evacuation(request, NodeChecks("n1", dead_run_detector), MovedServices("n1"), dead_run_detector)
    return command._move(session, "db", Kind.SERVICE, session.holders()), command.warnings


def mark(session):
    checks = NodeChecks("n1", DeadRunDetector())
    return checks.obstacle_to_drain(session, session.holders()), checks.warnings


def handling_of_job(step, session):
    try:
        obstacle, warnings = step(session)
    except StillWorking as error:
        return REFUSE if "dump" in str(error) else error
    if "dump" in str(obstacle):
        return WAIT
    return WARN if "dump" in str(warnings) else IGNORE


@pytest.mark.parametrize("handling", Handling)
@pytest.mark.parametrize("step", [pause, pin, drain, mark])
def test_a_command_obeys_every_policy_decision(session, monkeypatch, step, handling):
    monkeypatch.setitem(policy._TABLE, Concern.JOB_RUNNING, [handling] * len(Operation))
    # A drain marks the node before it waits, so that no other job starts.
    expected = IGNORE if (step, handling) == (mark, WAIT) else handling
    assert handling_of_job(step, session) is expected
