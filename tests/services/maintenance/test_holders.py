"""What a drain or a pause finds out about a role's holder."""

import pytest

from polity_cli.core.consensus.uses import Kind
from polity_cli.core.operations import holder_kinds
from polity_cli.core.operations.holder_kinds import work_of_holder
from polity_cli.core.wire.report import NodeReport, WorkReport
from polity_cli.services.maintenance.holders import KeptRoles
from polity_cli.services.maintenance.retry_loop import operation_deadline


@pytest.mark.parametrize(
    ("recorded", "reported", "kind"),
    [
        (None, WorkReport(), Kind.LOCK),
        (Kind.JOB, WorkReport(), Kind.JOB),
        (Kind.SERVICE, WorkReport(), Kind.SERVICE),
        (None, WorkReport("web", kind="service", seat="web", term=1), Kind.SERVICE),
        (None, WorkReport("web", kind="service", phase="standby"), Kind.LOCK),
    ],
)
def test_a_holder_is_a_lock_unless_a_record_or_its_own_report_says_otherwise(
    simulated, monkeypatch, recorded, reported, kind
):
    monkeypatch.setattr(holder_kinds, "read_reports", lambda *_, **__: {"n1": NodeReport(work=(reported,))})
    session = simulated(3).session("n1")
    assert work_of_holder(session, "web", session.elect("web", leased=True).tenure, recorded) is kind


@pytest.mark.parametrize("was_lock", [False, True])
def test_an_elected_holder_gets_time_for_a_first_lease_only_if_a_command_has_used_the_role(
    simulated, was_lock
):
    cluster, kept_roles = simulated(3), KeptRoles()
    session = cluster.session("n1")
    if was_lock:
        session.elect("report", leased=True)
        session.leases.renew("report", 1, 1, deadline=operation_deadline())
        session.recall("report", released=True)
        cluster.sleep(3)
    held = session.elect("report").tenure
    assert kept_roles.may_run_command(session, "report", held) == was_lock
    cluster.sleep(6)
    assert not kept_roles.may_run_command(session, "report", held)
