"""Records whether a role is a service, a job or a lock, so `polity status` knows what should be running."""

from math import inf

from polity_cli.client.session import Session
from polity_cli.consensus.tenure import Tenure
from polity_cli.consensus.uses import Kind, RoleUse
from polity_cli.errors import PolityError
from polity_cli.operations import uses
from polity_cli.run.job import QUERY_TIMEOUT_S, BlockSpec, Job
from polity_cli.run.slots.time_zone import zone_name
from polity_cli.system.clock import Deadline
from polity_cli.system.log import logger


def use_of(job: Job) -> RoleUse | None:
    """Return how the job uses its role, or None for a single-seat lock, which needs no record.

    A waiting block also counts as a lock unless it is declared as a service, because most blocks protect a
    short piece of work.
    """
    if job.slot:
        line = " ".join(job.slot.line.split())
        zone = zone_name() if line else ""
        return RoleUse(Kind.JOB, line=line, zone=zone)
    if isinstance(job.work, BlockSpec):
        return RoleUse(Kind.SERVICE, job.seats) if job.work.is_service else None
    waits_for_ever = job.wait and job.wait_for_s == inf
    if waits_for_ever and job.takes_over and not job.keep:
        return RoleUse(Kind.SERVICE, job.seats)
    return RoleUse(Kind.LOCK, job.seats) if job.seats > 1 else None


def is_service(job: Job) -> bool:
    use = use_of(job)
    return use is not None and use.kind is Kind.SERVICE


def record_use_if_held_permanently(session: Session, job: Job, tenure: Tenure) -> bool:
    """Record a job or service whose role is held permanently, since no run may ever win and record it."""
    if job.seats != 1 or job.keep:
        return False
    if tenure.is_vacant or tenure.is_of_a_run:
        return False
    return record_use(session, job.role, job, tenure, QUERY_TIMEOUT_S)


def record_use(session: Session, role: str, job: Job, won: Tenure, limit_s: float) -> bool:
    """Record how the role is used. Return False on failure, in which case the next run tries again."""
    use = use_of(job)
    if use is None:
        return True
    try:
        uses.record(session, role, use, won, Deadline(limit_s))
    except PolityError as error:  # the work matters more than its record
        logger.debug("%s: continuing, but could not record the role as a %s: %s", role, use.kind, error)
        return False
    return True
