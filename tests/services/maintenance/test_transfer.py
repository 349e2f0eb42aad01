"""Transfers on simulated voters, with scripted reports. n1 has the service db, and n2 stands by."""

from contextlib import nullcontext
from functools import partial

import pytest

from polity_cli.core.client.session import Session
from polity_cli.core.consensus.places import Place
from polity_cli.core.consensus.tenure import LEASED, MANUAL, OTHER_USER, PAUSED, SURVIVORS, VACANT
from polity_cli.core.consensus.uses import Kind, RoleUse
from polity_cli.core.consensus.work_locks import lock_of
from polity_cli.core.operations import own_voter, uses
from polity_cli.core.wire.report import NodeReport, WorkReport
from polity_cli.errors import BadInput, Pinned, StillWorking
from polity_cli.monitoring.status.idle import IdleCause, IdleRoles
from polity_cli.monitoring.status.role_log import LoggedMove, move_of
from polity_cli.monitoring.view import reader
from polity_cli.roles.run import disk_pins, pins
from polity_cli.services.maintenance.pause import Pause
from polity_cli.services.maintenance.pin_checks import unless_pinned
from polity_cli.services.maintenance.retry_loop import RetryLoop, operation_deadline
from polity_cli.services.maintenance.transfer import Transfer, TransferRequest
from polity_cli.system.clock import Deadline
from polity_cli.system.stop import Stop
from tests.proofs.simulator.dialer import SimSerf

DUMP = WorkReport("dump", with_service="db")


@pytest.fixture
def reports(monkeypatch):
    by_node = {
        "n1": NodeReport(work=(WorkReport("db", phase="up", phase_s=60, seat="db", term=1), DUMP)),
        "n2": NodeReport(work=(WorkReport("db", phase="standby"), DUMP)),
    }
    monkeypatch.setattr(reader, "read_reports", lambda *_, **__: dict(by_node))
    return by_node


@pytest.fixture
def cluster(simulated, reports):
    made = simulated(3)
    n1 = made.session("n1")
    uses.record(n1, "db", RoleUse(Kind.SERVICE), n1.elect("db", leased=True).tenure, operation_deadline())
    made.session("n2").leases.renew_place("db", Place("n2", 0, 2, 0), 600, deadline=operation_deadline())
    return made


def transfer(cluster, to="n2", role="db", **options):
    """Return the new tenure and the warnings."""
    work = Transfer(TransferRequest(to, **options))
    retries = RetryLoop(cluster.client("n3").session, Deadline(30), Stop(), print)
    if options.get("wait_for_jobs"):
        outcome = work.attempt_after_jobs(retries, role)
    else:
        outcome = work.attempt(cluster.session("n3"), role, deadline=operation_deadline())
    if options.get("until_up"):
        work.await_service(retries, outcome)
    return outcome.tenure, work.warnings


@pytest.mark.parametrize("role", ["db", "other"], ids=["service", "elected"])
@pytest.mark.parametrize("is_late", [False, True], ids=["paused", "paused after the checks"])
def test_a_transfer_does_not_end_a_pause(cluster, role, is_late):
    n1 = cluster.session("n1")
    n1.elect("other")
    pause = partial(n1.transfer, role, PAUSED, anew=True)
    cluster.before("transfer", pause) if is_late else pause()
    transfer(cluster, role=role, force=True)
    assert n1.tenure_of(role).is_paused


def test_the_request_for_a_disk_pin_protects_the_pause_that_it_has_replaced(cluster):
    n1 = cluster.session("n1")
    pause = n1.transfer("db", PAUSED, anew=True).tenure
    request = n1.transfer("db", "n1", mark=disk_pins.mark_after(pause)).tenure
    n1.recall("db", keeps_pause=True)
    transfer(cluster, force=True)
    assert n1.tenure_of("db") == request


@pytest.mark.parametrize("options", [{}, {"to": "n3", "force": True}])
def test_the_transfer_of_a_service_expires_but_is_not_logged_as_a_failover(cluster, options):
    n1 = cluster.session("n1")
    tenure, _ = transfer(cluster, **options)
    assert tenure.kind.expires
    assert move_of(*n1.tenures("db", limit=2)) is LoggedMove.TRANSFER


@pytest.mark.parametrize("is_lock", [False, True])
def test_an_elected_role_and_a_lock_without_a_waiter_move_permanently(cluster, is_lock):
    cluster.session("n1").elect("other", leased=is_lock)
    tenure, _ = transfer(cluster, role="other", force=is_lock)
    assert (tenure.holder, tenure.kind.expires) == ("n2", False)


@pytest.mark.parametrize("mark", [LEASED, MANUAL, OTHER_USER, SURVIVORS])
def test_a_running_lock_of_any_kind_is_transferred_only_to_a_waiter(cluster, mark):
    n1 = cluster.session("n1")
    held = n1.elect("other", mark=mark).tenure
    with pytest.raises(BadInput, match="n2 is not a standby for other"):
        transfer(cluster, role="other", standby_wait_s=0)
    assert n1.tenure_of("other") == held
    cluster.session("n2").leases.renew_place(
        "other", Place("n2", 0, 2, 0), 600, deadline=operation_deadline()
    )
    tenure, _ = transfer(cluster, role="other")
    assert (tenure.holder, tenure.kind.expires) == ("n2", True)


@pytest.mark.parametrize("mark", [LEASED, MANUAL, OTHER_USER, SURVIVORS])
def test_a_lock_of_any_kind_is_idle_after_a_forced_transfer_without_a_waiter(cluster, mark):
    n1 = cluster.session("n1")
    n1.elect("other", mark=mark)
    tenure, _ = transfer(cluster, role="other", force=True)
    idle_roles = IdleRoles(lambda: n1.tenures("other", limit=1)[0].at + 60)
    assert idle_roles.find(n1, {"other": tenure}, 10) == {"other": IdleCause.NO_RUN}


def test_a_target_without_a_report_is_refused_only_if_it_ignores_pings(cluster, reports):
    reports.clear()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(SimSerf, "query", lambda *_, **__: [])
        with pytest.raises(BadInput, match="n2 does not respond, so nothing was transferred"):
            transfer(cluster)
    tenure, warnings = transfer(cluster)
    assert (tenure.term, warnings) == (3, [])


def test_a_running_job_refuses_a_transfer_until_it_is_recalled(cluster):
    n1 = cluster.session("n1")
    n1.elect("dump", leased=True)
    with pytest.raises(StillWorking, match="the job dump is running with db on n1, so nothing") as refused:
        transfer(cluster)
    assert "`polity recall dump`" in refused.value.hint
    assert n1.tenure_of("db").term == 1
    n1.recall("dump")
    assert transfer(cluster)[0].holder == "n2"


def test_a_wrong_target_is_reported_before_a_running_job(cluster):
    cluster.session("n1").elect("dump", leased=True)
    with pytest.raises(BadInput, match="n3 is not a standby"):
        transfer(cluster, to="n3", standby_wait_s=0)


@pytest.mark.parametrize("wait_for_jobs", [False, True])
def test_a_pause_is_refused_or_waits_while_a_job_runs(cluster, wait_for_jobs):
    n1 = cluster.session("n1")
    n1.elect("dump", leased=True)
    cluster.at(cluster.now_s + 10, n1.recall, "dump")
    client = cluster.client("n3")
    pause = Pause("db", 1, "", force=False, wait_for_jobs=wait_for_jobs)
    with nullcontext() if wait_for_jobs else pytest.raises(StillWorking, match="the job dump is running"):
        pause.run(RetryLoop(client.session, Deadline(300), Stop(), print), client)
    assert n1.tenure_of("db").is_paused == wait_for_jobs
    assert (n1.tenure_of("dump").holder, pause.warnings) == (None if wait_for_jobs else "n1", [])


def test_a_forced_transfer_reports_the_job_that_it_interrupts(cluster):
    cluster.session("n1").elect("dump", leased=True)
    tenure, warnings = transfer(cluster, force=True)
    assert tenure.holder == "n2"
    assert warnings == ["the job dump is running with db on n1, and will be interrupted"]


@pytest.mark.parametrize("force", [False, True])
def test_a_transfer_can_wait_for_the_job(cluster, force):
    n1 = cluster.session("n1")
    n1.elect("dump", leased=True)
    with pytest.raises(StillWorking, match="db has not been transferred: the job dump is running"):
        transfer(cluster, wait_for_jobs=True, force=force)
    cluster.at(cluster.now_s + 10, n1.recall, "dump")
    tenure, warnings = transfer(cluster, wait_for_jobs=True, force=force)
    assert (tenure.term, warnings, n1.tenure_of("dump").holder) == (3, [], None)


def test_an_unresponsive_holder_may_be_running_a_job(cluster, reports):
    del reports["n1"]
    with pytest.raises(StillWorking, match="n1 does not report whether a job is running"):
        transfer(cluster, wait_for_jobs=True)


def test_a_target_that_stops_responding_is_not_up_although_it_has_a_lease(cluster, reports):
    cluster.before("transfer", reports.clear)
    cluster.at(
        cluster.now_s + 2, cluster.session("n2").leases.renew, "db", 3, 60, deadline=operation_deadline()
    )
    with pytest.raises(StillWorking, match="db is not up yet on n2"):
        transfer(cluster, until_up=True)


def test_a_holder_that_has_just_died_is_not_up_although_it_has_a_lease(cluster, reports, monkeypatch):
    reports.clear()
    cluster.session("n1").leases.renew("db", 1, 60, deadline=operation_deadline())
    transfer(cluster, to="n1", until_up=True)
    monkeypatch.setattr(SimSerf, "query", lambda *_, **__: [])
    with pytest.raises(StillWorking, match="db is not up yet on n1"):
        transfer(cluster, to="n1", until_up=True)


def test_the_recall_of_an_elected_role_reads_no_work_lock(cluster, monkeypatch):
    n1 = cluster.session("n1")
    n1.elect("leader")
    monkeypatch.delattr(Session, "query")
    assert unless_pinned(n1, n1.recall)("leader", deadline=operation_deadline(), retry=False).tenure.is_vacant


def test_a_recall_reports_a_pin_that_this_ledger_has_missed(cluster, monkeypatch):
    n1, n2 = cluster.session("n1"), cluster.session("n2")
    with n1.changing_work_locks():
        lock = n1.elect(lock_of("db")).tenure
    pins.pin(n1, lock_of("db"), lock, "", operation_deadline())
    outdated = {"db": VACANT.filled_by("n3", b"long ago")}
    monkeypatch.setattr(own_voter, "latest", lambda _, name: outdated.get(name, VACANT))
    cluster.at(cluster.now_s + 3, n1.elect, "db")  # The supervisor acquires its role again.
    with pytest.raises(Pinned):
        unless_pinned(n2, n2.recall)("db", deadline=operation_deadline(), retry=False)
