"""Records what a run's role is for, so that `polity status` knows which work should be going on."""

from math import inf

from polity_cli.client import uses
from polity_cli.client.session import Session
from polity_cli.consensus.tenure import Tenure
from polity_cli.consensus.uses import Kind, RoleUse
from polity_cli.errors import PolityError
from polity_cli.run.job import Job
from polity_cli.run.slots.cron import zone_name
from polity_cli.system.clock import Deadline
from polity_cli.system.log import logger


def use_of(job: Job) -> RoleUse | None:
    """None for a lock with one seat, which is what a role without a record is taken for.

    A block that waits is a lock too: most blocks guard a short piece of work.
    """
    if job.slot:
        line = " ".join(job.line.split())
        return RoleUse(Kind.JOB, line=line, zone=line and zone_name())
    if job.is_block:
        return None
    if job.wait and job.wait_for_s == inf and job.takes_over and not job.keep:
        return RoleUse(Kind.SERVICE, job.seats)
    return RoleUse(Kind.LOCK, job.seats) if job.seats > 1 else None


def record_use(session: Session, role: str, job: Job, won: Tenure, limit_s: float) -> None:
    """The work matters more than its record, so a failure is left to the next run."""
    if use := use_of(job):
        try:
            uses.record(session, role, use, won, Deadline(limit_s))
        except PolityError as error:
            logger.debug("%s is not recorded as a %s: %s", role, use.kind, error)
