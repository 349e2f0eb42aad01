"""Decides whether a problem that has disappeared from the status is really resolved, and describes how."""

from collections.abc import Collection, Mapping

from polity_cli.monitoring.notify.journal import Incident, IncidentKind
from polity_cli.monitoring.notify.snapshot import find_row, is_unsettled
from polity_cli.monitoring.notify.subjects import is_failed_job
from polity_cli.monitoring.status.kinds import ProblemKind
from polity_cli.monitoring.status.work import JobState, Level, ScheduledJob, Service, Work
from polity_cli.roles.run.slots.runs import MAY_TAKE_S

_STATUS_UNAVAILABLE_KINDS = IncidentKind.NO_QUORUM, IncidentKind.NO_STATUS
_MULTI_NODE_KINDS = ProblemKind.TWO_ROLES, ProblemKind.HIDDEN_JOB
"""These problems are found by comparing reports, so any node without a report may be part of the conflict."""


def may_be_hidden(
    incident: Incident, work: Work, reports: Mapping[str, bool], blind: Collection[str]
) -> bool:
    """Return whether the status could fail to show this problem even though it still exists.

    `reports` maps each node to whether it sent a report. `blind` lists the voters that cannot read the
    status.
    """
    if incident.kind in _STATUS_UNAVAILABLE_KINDS:
        return incident.node in blind
    if incident.needs_report and reports.get(incident.node) is False:
        return True
    if incident.kind in _MULTI_NODE_KINDS and not all(reports.values()):
        return True
    row = find_row(work, incident.role)
    if incident.kind == ProblemKind.MISSED:
        if row is None:  # a job that has never run appears only in node reports
            return not all(reports.values())
        if isinstance(row, ScheduledJob) and _is_still_to_run(row, incident):
            return True
    if is_failed_job(incident.kind) and row is not None and row.state == JobState.UNKNOWN:
        return True
    return is_unsettled(work, incident.role)


def _is_still_to_run(job: ScheduledJob, missed: Incident) -> bool:
    """Return whether a job has not run since it missed a slot.

    The status no longer shows the missed slot after the job's schedule has changed.
    """
    if job.state == JobState.PAUSED:
        return False
    begun_at = job.last.begun_at if job.last else 0
    return begun_at is not None and begun_at < missed.began_at - MAY_TAKE_S


def outcome_of(incident: Incident, work: Work) -> str:
    """Describe the state of the service or job after an error has ended.

    It has not necessarily recovered, because a pause or `polity forget` also ends a problem.
    """
    role = incident.role
    if incident.kind == IncidentKind.NO_QUORUM:
        return f"the quorum is restored. {work.summary}"
    if not role or incident.level != Level.ERROR:
        return ""
    row = find_row(work, role)
    if row is None and incident.kind == ProblemKind.LEASE_EXPIRED:
        return f"{role} has been released or forgotten"
    if row is None:
        return f"{role} is no longer a service or a job"
    if isinstance(row, ScheduledJob) and row.state == JobState.DONE and row.last and row.last.node:
        return f"{role} has succeeded on {row.last.node}"
    if isinstance(row, Service) and row.holders:
        return f"{role} is {row.state} on {', '.join(row.holders)}"
    return f"{role} is {row.state}"
