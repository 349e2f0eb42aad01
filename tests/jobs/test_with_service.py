"""How a job with --with uses its node's report."""

from contextlib import nullcontext
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from polity_cli.core.consensus.endings import ending_of
from polity_cli.core.wire.report import NodeReport, WorkReport
from polity_cli.errors import NotFit
from polity_cli.jobs.definitions.definition import JobDefinition
from polity_cli.jobs.definitions.schedule import Schedule
from polity_cli.jobs.running import with_service
from polity_cli.jobs.running.service_command import ServiceCommand
from polity_cli.jobs.schedulers.choice import TIMERS, StoredJob
from polity_cli.roles.run.holding.runner import SupervisedCommand
from polity_cli.roles.run.spec import Bounds, CommandSpec, RunSpec
from polity_cli.roles.run.work import Ended
from tests.proofs.simulator.source import replace_source

DUMP = JobDefinition("dump", ("true",), Schedule("@daily", "UTC"), with_service="db")
RUN = RunSpec("dump", CommandSpec(("true",)), Bounds(grace_s=0.2), wait=True)
SESSION = Mock(node="db1", name_of=lambda role, deadline: role)


def command_with(
    phase: str | None, monkeypatch: pytest.MonkeyPatch, job: JobDefinition = DUMP
) -> ServiceCommand:
    """The service has this phase on the node. With None, the agent does not answer."""
    reports = {} if phase is None else {"db1": NodeReport(work=(WorkReport("db", "service", phase=phase),))}
    monkeypatch.setattr(with_service, "read_reports", lambda *_, **__: reports)
    recorder = Mock(attempt=lambda held, run: run(held), timing=nullcontext)
    monkeypatch.setattr("polity_cli.jobs.running.command.HistoryRecorder", lambda *_: recorder)
    return ServiceCommand(StoredJob(TIMERS, job), Mock(attempt=nullcontext), "", cancelled_by=int)


@pytest.mark.parametrize("phase", [None, "", "standby", "starting", "stopping", "blocked"])
def test_a_job_requests_its_role_only_where_its_service_is_up(
    phase: str | None, monkeypatch: pytest.MonkeyPatch
) -> None:
    command_with("up", monkeypatch).check_eligible(SESSION, RUN)
    with pytest.raises(NotFit, match="db is not up on db1"):
        command_with(phase, monkeypatch).check_eligible(SESSION, RUN)


def test_a_job_does_not_start_once_its_disk_is_about_to_be_unmounted(monkeypatch, tmp_path) -> None:
    service = Mock(runtime_folder=str(tmp_path / "db"), permit=tmp_path / "permit")
    service.definition.return_value = Mock(role="db", mounts=["tmp.mount"])
    monkeypatch.setattr(with_service.ManagedService, "all", lambda: [service])
    run = Mock(return_value=Ended(0))
    monkeypatch.setattr(SupervisedCommand, "run", run)
    held = SimpleNamespace(spec=RUN, node="db1", client=Mock(session=lambda: nullcontext(SESSION)))
    command = command_with("up", monkeypatch)

    assert ending_of(command.run(held).reason).calls_for_retry
    run.assert_not_called()
    service.permit.touch()
    assert command.run(held) == Ended(0)


def test_a_missing_service_directory_does_not_use_up_a_slot(monkeypatch: pytest.MonkeyPatch) -> None:
    with pytest.raises(NotFit, match="does not exist on this node"):
        command_with("up", monkeypatch, DUMP._replace(chdir="/no/such")).check_eligible(SESSION, RUN)


@pytest.mark.parametrize(
    ("phase", "is_retried"),
    [("up", False), ("starting", False), ("", False), (None, False), ("stopping", True), ("ended", True)],
)
def test_exit_status_0_is_not_a_success_if_the_service_has_moved_away(
    phase: str | None, is_retried: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(SupervisedCommand, "run", lambda *_: Ended(0))
    held = SimpleNamespace(spec=RUN, node="db1", client=Mock(session=lambda: nullcontext(SESSION)))
    ended = command_with(phase, monkeypatch).run(held)
    assert (ended.has_failed, ending_of(ended.reason).calls_for_retry) == (is_retried, is_retried)


@pytest.mark.parametrize(
    ("news", "why"),
    [({"phase": "stopping"}, "db is no longer up on db1"), ({"restarts": 2}, "db has crashed on db1")],
)
def test_a_service_crash_reported_just_after_the_job_exits_still_counts(
    news: dict[str, object], why: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    command = command_with("up", monkeypatch)
    up = WorkReport("db", "service", phase="up", restarts=1)
    reports = [{"db1": NodeReport(work=(work,))} for work in (up, up, up._replace(**news))]
    monkeypatch.setattr(with_service, "read_reports", Mock(side_effect=reports))
    monkeypatch.setattr(with_service, "start_thread", Mock())
    replace_source(monkeypatch, sleep=Mock())
    monkeypatch.setattr(SupervisedCommand, "run", lambda *_: Ended(0))
    command.check_eligible(SESSION, RUN)
    held = SimpleNamespace(
        spec=RUN._replace(bounds=Bounds()), node="db1", client=Mock(session=lambda: nullcontext(SESSION))
    )
    assert command.run(held).unhealthy == why
