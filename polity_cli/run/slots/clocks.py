"""Refuses the slot of a clock that is far ahead. Slots only rise, so that slot would lock the job out."""

from contextlib import suppress
from datetime import timedelta

from polity_cli.client.session import Session
from polity_cli.consensus.slot import is_after
from polity_cli.errors import SerfError, Unfit
from polity_cli.run.job import Job
from polity_cli.run.slots.cron import cron_zone, slot_of, time_of
from polity_cli.run.slots.runs import MAY_TAKE_S
from polity_cli.system.clock import Deadline, utc
from polity_cli.wire.report import REPORT, NodeReport


def future_slot(session: Session, job: Job, used: str, deadline: Deadline) -> Unfit | None:
    """The error for a slot whose time is far off by most of the voters' clocks that are known.

    If the clocks are a tie, the job may still take the slot that follows the `used` one. That costs one run
    at worst, while a leap may cost a year.
    """
    voters = {it.node for it in session.electorate().voters}
    earliest = time_of(job.plain_slot).timestamp() - MAY_TAKE_S
    agreeing, behind = 0, list[float]()
    with suppress(SerfError):
        for _, answer in session.ask_agents(voters, REPORT, {"roles": []}, deadline):
            if (clock_at := NodeReport.of(answer).clock_at) >= earliest:
                agreeing += 1
            elif clock_at:
                behind.append(clock_at)
            if 2 * max(agreeing, len(behind)) > len(voters):
                break
    is_tie = len(behind) == agreeing or len(behind) < min(2, len(voters))
    if not behind or len(behind) < agreeing or (is_tie and _follows(job, used)):
        return None
    return Unfit(
        f"nothing was started for the slot {job.plain_slot} of {job.role}: by the voters' clocks it is only "
        f"{utc(int(max(behind)))}",
        hint=f"correct the clock of {session.node}; `timedatectl` shows it",
    )


def _follows(job: Job, used: str) -> bool:
    before = time_of(job.plain_slot) - timedelta(minutes=1)
    return not is_after(slot_of(job.line, before.astimezone(cron_zone())), used)
