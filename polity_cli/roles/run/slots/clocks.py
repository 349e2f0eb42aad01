"""Rejects a slot that was computed from a clock that is far ahead.

Slots can only increase, so using such a slot would block the job until that time.
"""

from contextlib import suppress
from datetime import timedelta

from polity_cli.core.client.session import Session
from polity_cli.core.consensus.slot import is_after
from polity_cli.core.wire.report import REPORT, NodeReport
from polity_cli.errors import SerfError, Unfit
from polity_cli.roles.run.slots.cron import cron_zone, slot_of, time_of
from polity_cli.roles.run.slots.runs import MAY_TAKE_S
from polity_cli.roles.run.spec import Slot
from polity_cli.system.clock import Deadline, utc


def future_slot(session: Session, role: str, slot: Slot, used: str, deadline: Deadline) -> Unfit | None:
    """Return an error if most of the responding voters' clocks put the slot far in the future.

    In a tie, the job may still use the slot directly after `used`. At worst that loses one run, whereas a
    larger jump could block the job for a year.
    """
    voters = {voter.node for voter in session.voter_list().voters}
    earliest_at = time_of(slot.plain_name).timestamp() - MAY_TAKE_S
    agreeing, behind = _ask_clocks(session, voters, earliest_at, deadline)
    if not behind or len(behind) < agreeing:
        return None
    is_undecided = len(behind) == agreeing or len(behind) < min(2, len(voters))
    if is_undecided and _is_next_slot(slot, used):
        return None
    return Unfit(
        f"nothing was started for the slot {slot.plain_name} of {role}: this node's clock appears to be "
        f"ahead, because the time on the voters is only {utc(int(max(behind)))}",
        hint=f"correct the clock of {session.node}; check it with `timedatectl`",
    )


def _ask_clocks(
    session: Session, voters: set[str], earliest_at: float, deadline: Deadline
) -> tuple[int, list[float]]:
    """Return how many voters' clocks have reached `earliest_at`, and the times of those that have not.

    This waits only until one side has a majority.
    """
    agreeing = 0
    behind = []
    with suppress(SerfError):
        for _, answer in session.ask_agents(voters, REPORT, {"roles": []}, deadline):
            clock_at = NodeReport.of(answer).clock_at
            if clock_at >= earliest_at:
                agreeing += 1
            elif clock_at:
                behind.append(clock_at)
            if 2 * max(agreeing, len(behind)) > len(voters):
                break
    return agreeing, behind


def _is_next_slot(slot: Slot, used: str) -> bool:
    """Return whether the job's schedule has no other slot between `used` and `slot`."""
    before = time_of(slot.plain_name) - timedelta(minutes=1)
    return not is_after(slot_of(slot.line, before.astimezone(cron_zone())), used)
