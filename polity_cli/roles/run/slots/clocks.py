"""Rejects a slot that was computed from a clock that is far ahead, or that has run in another time zone.

Slots can only increase, so using a future slot would block the job until that time. And each node's cron
fires at its own local time, so one cron entry yields a separate slot in each time zone.
"""

from contextlib import suppress
from datetime import timedelta

from polity_cli.core.client.session import Session
from polity_cli.core.consensus.slot import is_after
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.core.operations import uses
from polity_cli.core.wire.report import REPORT, NodeReport
from polity_cli.errors import SerfError, SlotTaken, Unfit
from polity_cli.roles.run.slots.attempts import split_attempt
from polity_cli.roles.run.slots.cron import cron_zone, is_on_schedule, is_same_run, slot_of, time_of
from polity_cli.roles.run.slots.runs import MAY_TAKE_S, skip_message
from polity_cli.roles.run.slots.time_zone import zone_name
from polity_cli.roles.run.spec import RunSpec, Slot
from polity_cli.system.clock import Deadline, utc


def follows_other_schedule(slot: Slot | None, current: Tenure) -> bool:
    """Return whether the role's latest slot is not one of the times of this node's cron schedule."""
    used, _ = split_attempt(current.slot)
    if slot is None or not slot.line or not used:
        return False
    return not is_on_schedule(used, slot.line, cron_zone())


def check_not_run_in_other_zone(session: Session, spec: RunSpec, current: Tenure) -> None:
    """Raise SlotTaken if the role's latest slot was this run, in another time zone. Raises NoQuorum.

    Only the latest slot counts, so the job continues in this zone once no node of the other one runs it.
    """
    slot = spec.slot
    if slot is None or slot.is_rerun or slot.is_manual or not follows_other_schedule(slot, current):
        return
    use = uses.read(session, spec.role, Deadline(spec.query_timeout_s), trust_ledger=False)
    used, _ = split_attempt(current.slot)
    if use is not None and is_same_run(slot.plain_name, slot.line, cron_zone(), used, use):
        why = (
            f"it was already started at the same local time in {use.zone} ({used}), but {session.node} uses "
            f"{zone_name() or 'another time zone'}"
        )
        raise SlotTaken(
            skip_message(spec.role, slot.name, why),
            is_news=True,
            hint="use the same time zone on all nodes that have this job, and restart cron after a change",
        )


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
    voters_time = utc(int(max(behind)))
    why = f"this node's clock appears to be ahead, because the time on the voters is only {voters_time}"
    return Unfit(
        skip_message(role, slot.name, why),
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
