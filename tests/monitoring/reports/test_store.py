"""What an agent remembers of its runs, on a clock that the test moves."""

import threading
from contextlib import closing

import pytest

from polity_cli.core.config.settings import Settings
from polity_cli.core.voter.ledger import Ledger
from polity_cli.core.wire.report import CLEAR, REPORT, STEADY_S, NodeReport, WorkReport
from polity_cli.monitoring.reports.inspector import Inspector
from polity_cli.monitoring.reports.store import ReportStore
from polity_cli.system.disks import HUNG_S
from polity_cli.system.stop import Stop
from tests.proofs.simulator.source import replace_source

WEB = WorkReport("web", "service", "run", command="1234", phase="standby")
NIGHTLY = WorkReport("backup", "job", "run", line="0 3 * * *", zone="UTC")


@pytest.fixture
def clock(monkeypatch):
    now = [1000.0]
    replace_source(monkeypatch, monotonic=lambda: now[0], time=lambda: now[0])
    return now


@pytest.fixture
def report_store(clock):
    return ReportStore()


def report(report_store, **question):
    return NodeReport.of(report_store.topics[REPORT].answer(question))


def run(report_store, work):
    heard = []
    with report_store.connection() as send_report:
        send_report(work.data(), heard.append)
    return heard


def test_recent_quorum_losses_are_remembered_after_their_runs_exit(report_store):
    losses = [f"{term} 900" for term in range(1, 13)]
    for loss in losses:
        for _ in range(2):  # each report of a run repeats it
            run(report_store, WEB._replace(lost_quorums=(loss,)))
    with report_store.connection() as send_report:
        send_report(WEB.data(), print)
        [work] = report(report_store).work
    assert list(work.lost_quorums) == losses[-10:]


def test_a_double_mount_is_remembered_across_changes_and_restarts_until_cleared(report_store, clock):
    service = WEB._replace(origin="tie", members=("srv.mount",))
    run(report_store, service._replace(mounted_beside="db2"))
    restarted = ReportStore()
    restarted.restore(report_store.remembered().values())
    with restarted.connection() as send_report:
        send_report(service._replace(phase="up", members=("srv.mount", "web.service")).data(), print)
        clock[0] += STEADY_S
        assert [work.mounted_beside for work in report(restarted).work] == ["db2"]
        restarted.topics[CLEAR].answer({"role": "web", "keeps_tie": True})
        assert [work.mounted_beside for work in report(restarted).work] == [""]


def test_only_supervisors_receive_the_log_level_and_its_changes(report_store):
    report_store.announce_log_level("info")
    assert run(report_store, WEB) == [{"is_unfit": False}]
    heard = []
    with report_store.connection() as send_report:
        send_report(WEB._replace(origin="tie", failure="no file").data(), heard.append)
        report_store.announce_log_level("debug")
    assert heard == [{"is_unfit": True, "log_level": "info"}, {"is_unfit": True, "log_level": "debug"}]


@pytest.mark.parametrize(("up_s", "failure"), [(STEADY_S - 1, "no file"), (STEADY_S, "")])
def test_a_failed_start_is_remembered_until_a_later_start_is_stable(report_store, clock, up_s, failure):
    run(report_store, WEB._replace(failure="no file"))
    with report_store.connection() as send_report:
        send_report(WEB._replace(phase="up").data(), print)
        clock[0] += up_s
    assert [it.failure for it in report(report_store).work] == [failure]
    assert run(report_store, WEB) == [{"is_unfit": bool(failure)}]


def test_a_renamed_service_leaves_no_old_role_that_appears_to_share_its_address(report_store):
    for role, address in [("other", "10.0.0.8/24"), ("before", "10.0.0.9/24"), ("after", "10.0.0.9/24")]:
        run(report_store, WEB._replace(role=role, origin="tie", members=(address,)))
    assert [work.role for work in report(report_store).work] == ["other", "after"]


def test_changing_the_command_clears_a_recorded_failure(report_store):
    run(report_store, WEB._replace(failure="no file"))
    assert run(report_store, WEB._replace(command="5678")) == [{"is_unfit": False}]


def test_a_standby_is_notified_of_each_change_in_its_eligibility(report_store):
    heard = []
    with report_store.connection() as send_report:
        send_report(WEB._replace(failure="no file").data(), heard.append)
        report_store.topics[CLEAR].answer({"role": "web"})
        for error in ("full", "full", ""):
            report_store.inspect(lambda error=error: NodeReport(write_error=error))
    assert [it["is_unfit"] for it in heard] == [True, False, True, False]


def test_a_restarted_agent_gives_the_runs_time_to_return(report_store, clock):
    report_store.restore([WEB._replace(phase="")])
    assert report(report_store).work[0].phase == ""
    clock[0] += 60
    assert report(report_store).work[0].phase == "ended"


def test_a_schedule_keeps_its_age_until_it_changes(report_store, clock):
    ages = []
    for line in ("0 3 * * *", "0 3 * * *", "0 4 * * *"):
        run(report_store, NIGHTLY._replace(line=line))
        ages.append(clock[0] - report(report_store).work[0].scheduled_at)
        clock[0] += 100
    assert ages == [0, 100, 0]


def test_the_report_store_answers_while_the_inspection_hangs(report_store, clock):
    recovered = threading.Event()
    assert report(report_store, fresh_s=1).is_stale
    inspector = threading.Thread(
        target=report_store.inspect, args=(lambda: recovered.wait() and NodeReport(),)
    )
    inspector.start()
    clock[0] += HUNG_S
    hung = report(report_store, fresh_s=1)
    recovered.set()
    inspector.join()
    assert (hung.is_stale, "hangs" in hung.disk_fault, report(report_store).disk_fault) == (False, True, "")


def test_the_report_store_remembers_at_most_1000_roles(report_store):
    for number in range(3000):
        run(report_store, NIGHTLY._replace(role=f"build-{number}"))
    assert len(report_store.remembered()) == 1000


@pytest.mark.parametrize("is_damaged", [False, True])
def test_the_file_survives_an_agent_restart_and_is_written_only_after_a_change(tmp_path, is_damaged):
    settings, path = Settings("", None, str(tmp_path), "polity", None), tmp_path / "polity@n1.report"

    def agent(work):
        inspector, stop = Inspector(report_store := ReportStore(), settings, "n1", lambda: settings), Stop()
        heard = run(report_store, work)
        stop.set()
        inspector.run(stop)
        return heard[0]["is_unfit"], path.stat().st_ino

    _, inode = agent(WEB._replace(failure="no file"))
    if is_damaged:
        path.write_bytes(b"\x81\xa4work\xdd\xff")
    is_unfit, later = agent(WEB)
    assert (is_unfit, later == inode) == (not is_damaged, not is_damaged)


def test_a_probe_writes_but_changes_nothing_and_keeps_the_log_short(tmp_path):
    with closing(Ledger.open(str(tmp_path / "l"), "n1")) as ledger:
        before, sizes = ledger.me(), set()
        for _ in range(100):
            ledger.write_probe()
            sizes.add((tmp_path / "l-wal").stat().st_size)
    assert len(sizes) > 10
    assert max(sizes) < 70 * 4096
    with closing(Ledger.open(str(tmp_path / "l"), "n1")) as ledger:
        assert (ledger.me(), ledger.check()) == (before, [])


def test_killed_children_are_remembered_after_a_later_start_that_runs_nothing(report_store):
    run(report_store, NIGHTLY._replace(children_ended_in="2026-11-24T03:00Z"))
    run(report_store, NIGHTLY)
    report_store.inspect(lambda: NodeReport(work=(NIGHTLY._replace(origin="timer"),)))
    assert [work.children_ended_in for work in report(report_store).work] == ["2026-11-24T03:00Z"]
