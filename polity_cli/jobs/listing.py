"""Collects the jobs of all nodes from their status reports, for `polity job list`."""

from collections import defaultdict
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from typing import NamedTuple

from polity_cli.core.client.session import Session
from polity_cli.core.config.settings import Settings
from polity_cli.core.consensus.uses import Kind
from polity_cli.core.operations.reports import read_reports, remaining_resources
from polity_cli.core.wire.report import Origin, WorkReport
from polity_cli.errors import BadInput
from polity_cli.jobs.definitions.schedule import Schedule
from polity_cli.jobs.inventory import added_jobs, catches_up
from polity_cli.jobs.schedulers.choice import stored_job
from polity_cli.roles.run.slots.cron import current_datetime
from polity_cli.serf.member_status import MemberStatus


class _Variant(NamedTuple):
    """What nodes must have in common to share a line of the list."""

    role: str
    schedule: Schedule
    is_added: bool
    command_hash: str
    catches_up: bool


class ListedJob(NamedTuple):
    """A job as it is defined on one or more nodes."""

    role: str
    schedule: Schedule
    is_added: bool
    next_time: datetime | None
    nodes: list[str]
    is_on_this_node: bool
    argv: tuple[str, ...] | None
    """The command, which is known only if the job is on this node, and not in another user's crontab."""
    problems: dict[str, str]
    """The job's problem on each node that reports one."""
    catches_up: bool


class JobListing(NamedTuple):
    jobs: list[ListedJob]
    services: dict[str, str]
    """The service of each job that has --with."""
    silent: list[str]
    """The nodes whose jobs are not known."""


def list_jobs(session: Session, settings: Settings) -> JobListing:
    """Ask all nodes for their jobs.

    If the local agent does not answer, read the local unit files instead. Raises SerfError.
    """
    work_by_node = {node: report.work for node, report in read_reports(session).items()}
    if session.node not in work_by_node:
        work_by_node[session.node] = tuple(added_jobs(settings))
    members = {member.name for member in remaining_resources(session) if member.status != MemberStatus.LEFT}
    all_work = [work for listed in work_by_node.values() for work in listed]
    variants = sorted(_variants_in(work_by_node).items())
    return JobListing(
        jobs=[_listed_job(variant, failures, session.node) for variant, failures in variants],
        services={work.role: work.with_service for work in all_work if work.with_service},
        silent=sorted(members - work_by_node.keys()),
    )


def _variants_in(work_by_node: Mapping[str, Sequence[WorkReport]]) -> dict[_Variant, dict[str, str]]:
    """Map each variant to its nodes, and each of those to its failure or ""."""
    variants = defaultdict[_Variant, dict[str, str]](dict)
    for node in sorted(work_by_node):
        for work in work_by_node[node]:
            if work.kind == Kind.JOB and work.line:
                is_added = work.origin == Origin.TIMER
                schedule = Schedule(work.line, work.zone)
                variant = _Variant(work.role, schedule, is_added, work.command, catches_up(work))
                variants[variant][node] = work.failure
    return variants


def _listed_job(variant: _Variant, failures: Mapping[str, str], own_node: str) -> ListedJob:
    own = None
    if variant.is_added and own_node in failures:
        own = stored_job(variant.role)
    return ListedJob(
        variant.role,
        variant.schedule,
        variant.is_added,
        _next_time(variant.schedule),
        nodes=list(failures),
        is_on_this_node=own_node in failures,
        argv=None if own is None else own.argv,
        problems={node: failure for node, failure in failures.items() if failure},
        catches_up=variant.catches_up,
    )


def _next_time(schedule: Schedule) -> datetime | None:
    try:
        return schedule.next(current_datetime(UTC))
    except BadInput:  # the schedule comes from another node
        return None
