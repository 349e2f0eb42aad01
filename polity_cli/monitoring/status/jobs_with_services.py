"""Checks the jobs that were added with `--with`, which run only on the node where their service is up."""

from collections.abc import Iterator, Mapping
from typing import NamedTuple

from polity_cli.core.consensus.names import composed
from polity_cli.core.consensus.uses import Kind
from polity_cli.core.wire.report import NodeReport, Origin, Phase, WorkReport
from polity_cli.monitoring.status.kinds import ProblemKind
from polity_cli.monitoring.status.schedules import ReportedSchedule
from polity_cli.monitoring.status.work import Level, Problem, RoleFacts
from polity_cli.monitoring.view.progress import progress_of_report
from polity_cli.system.shell import shell_word


class Miss(NamedTuple):
    """Why a job has not started, and what to do about that."""

    cause: str
    hint: str


def miss_by_service(
    facts: RoleFacts, schedule: ReportedSchedule, reports: Mapping[str, NodeReport], late_s: float
) -> Miss | None:
    """Return why a slot that was due `late_s` seconds ago was missed, if the job's service is the cause."""
    service = _service_of(facts)
    if not service:
        return None
    manual_run_hint = (
        f"If the job still does not start, run `polity job run {shell_word(facts.role)}` on the service's "
        "node"
    )
    up = [
        (node, work)
        for node, work in _service_reports(service, reports)
        if progress_of_report(node, work).is_up
    ]
    if not up and facts.view.tenure(service).is_paused:
        resume = f"when the maintenance is over, run `polity resume {shell_word(service)}`"
        return Miss(f"{service} is paused", f"{resume}. {manual_run_hint}")
    if not up:
        return Miss(f"no node reports {service} as up", f"get {service} running again. {manual_run_hint}")

    node, work = up[0]
    job_report = next((report for report in facts.reported if report.node == node), None)
    where = f"{service} is up on {node}"
    if job_report is None or job_report.work.origin != Origin.TIMER:
        hint = f"run the same `polity job add` on {node}, and then `polity job run {shell_word(facts.role)}`"
        return Miss(f"{where}, which does not have the job", hint)
    if job_report not in schedule.nodes:
        cause = (
            f"{where}, which has the schedule '{job_report.work.line}' in "
            f"{job_report.work.zone or 'its own time zone'}"
        )
        return Miss(cause, "run the same `polity job add` command on all nodes, with the same --time-zone")
    if node in facts.view.leaving:
        hint = f"move {service}, or run `polity leave --cancel` on {node}. {manual_run_hint}"
        return Miss(f"{where}, which is leaving the cluster", hint)
    if job_report.is_drained:
        return Miss(f"{where}, which is drained", f"move {service}, or undrain {node}. {manual_run_hint}")
    if job_report.why_unfit:
        cause = f"{where}, which cannot run the job: {job_report.work.failure or job_report.why_unfit}"
        return Miss(cause, f"run `polity doctor` on {node}. {manual_run_hint}")
    if work.phase_s < late_s:
        hint = f"unless the job starts now, run `polity job run {shell_word(facts.role)}` on {node}"
        return Miss(f"{service} was not yet up on {node} at that time", hint)
    return None


def evaluate_placement(facts: RoleFacts, reports: Mapping[str, NodeReport]) -> Iterator[Problem]:
    """Warn if the job's service is gone, or can move to a node that lacks the job."""
    service = _service_of(facts)
    if not service:
        return
    role = facts.role
    nodes = {node for node, work in _service_reports(service, reports) if work.phase != Phase.ENDED}
    if not nodes and not facts.may_be_elsewhere:
        text = f"{role} cannot run: it needs the service {service}, which has no active node and no standby"
        hint = f"start {service} again. If it was renamed, repeat `polity job add --with` with the new name"
        yield Problem(Level.WARNING, ProblemKind.APART, role, text, hint)
    with_job = {report.node for report in facts.reported if report.work.origin == Origin.TIMER}
    for node in sorted(nodes - with_job):
        text = f"{node} does not have the job {role}, so the job will not run while {service} is on that node"
        yield Problem(
            Level.WARNING, ProblemKind.APART, role, text, f"run the same `polity job add` on {node}", node
        )


def _service_of(facts: RoleFacts) -> str:
    return max((report.work.with_service for report in facts.reported), default="")


def _service_reports(service: str, reports: Mapping[str, NodeReport]) -> list[tuple[str, WorkReport]]:
    """Return each node's reports about a service, as pairs of node and report."""
    return [
        (node, work)
        for node, report in reports.items()
        for work in report.work
        if work.kind == Kind.SERVICE and composed(work.role) == service
    ]
