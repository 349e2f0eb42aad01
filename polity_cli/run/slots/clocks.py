"""Refuses the slot of a clock that is far ahead. Slots only rise, so that slot would lock the job out."""

from contextlib import suppress

from polity_cli.client.session import Session
from polity_cli.errors import SerfError, Unfit
from polity_cli.run.job import Job
from polity_cli.run.slots.cron import time_of
from polity_cli.run.slots.runs import MAY_TAKE_S
from polity_cli.system.clock import Deadline, utc
from polity_cli.wire.report import REPORT, NodeReport


def future_slot(session: Session, job: Job, deadline: Deadline) -> Unfit | None:
    """The error for a slot whose time is far off by most of the voters' clocks that are known.

    One clock among several voters refuses nothing, because it may be the wrong one.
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
    if len(behind) <= agreeing or len(behind) < min(2, len(voters)):
        return None
    return Unfit(
        f"nothing was started for the slot {job.plain_slot} of {job.role}: by the voters' clocks it is only "
        f"{utc(int(max(behind)))}",
        hint=f"correct the clock of {session.node}; `timedatectl` shows it",
    )
