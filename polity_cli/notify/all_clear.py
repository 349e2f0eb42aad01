"""Decides whether a problem that has disappeared from the status is really resolved, and describes how."""

from collections.abc import Collection, Mapping

from polity_cli.notify.journal import Incident, IncidentKind
from polity_cli.notify.snapshot import find_row, is_unsettled
from polity_cli.notify.subjects import is_failed_job
from polity_cli.run.slots.runs import MAY_TAKE_S
from polity_cli.status.kinds import ProblemKind
from polity_cli.status.work import JobState, Level, ScheduledJob, Service, Work

_OF_A_BLIND_VOTER = IncidentKind.NO_QUORUM, IncidentKind.NO_STATUS
_OF_SEVERAL_NODES = ProblemKind.TWO_ROLES, ProblemKind.HIDDEN_JOB
"""These follow from a comparison of reports, so any silent node may be one side of the conflict."""


def may_be_hidden(
    incident: Incident, work: Work, reports: Mapping[str, bool], blind: Collection[str]
) -> bool:
    """Whether the status would not show this problem now, even if it were still there.

    `reports` says for each node whether it has given a report. The `blind` voters cannot read the status.
    """
    if incident.kind in _OF_A_BLIND_VOTER:
        return incident.node in blind
    if incident.needs_report and reports.get(incident.node) is False:
        return True
    if incident.kind in _OF_SEVERAL_NODES and not all(reports.values()):
        return True
    row = find_row(work, incident.role)
    if incident.kind == ProblemKind.MISSED:
        if row is None:  # a job that never ran is known only by reports
            return not all(reports.values())
        if isinstance(row, ScheduledJob) and _is_still_to_run(row, incident):
            return True
    if is_failed_job(incident.kind) and row is not None and row.state == JobState.UNKNOWN:
        return True
    return is_unsettled(work, incident.role)


def _is_still_to_run(job: ScheduledJob, missed: Incident) -> bool:
    """Whether a job has not run since it missed a slot. A new schedule hides that slot from the status."""
    if job.state == JobState.PAUSED:
        return False
    begun_at = job.last.begun_at if job.last else 0
    return begun_at is not None and begun_at < missed.began_at - MAY_TAKE_S


def outcome_of(incident: Incident, work: Work) -> str:
    """Say how the work stands after an error. A pause or `polity forget` ends a problem too."""
    role = incident.role
    if incident.kind in _OF_A_BLIND_VOTER:
        return f"the quorum is restored. {work.headline}"
    if not role or incident.level != Level.ERROR:
        return ""
    row = find_row(work, role)
    if row is None:
        return f"{role} is no longer a service or a job"
    if isinstance(row, ScheduledJob) and row.state == JobState.DONE and row.last and row.last.node:
        return f"{role} has succeeded on {row.last.node}"
    if isinstance(row, Service) and row.holders:
        return f"{role} is {row.state} on {', '.join(row.holders)}"
    return f"{role} is {row.state}"
