"""Determines whether a unit of a running service has crashed, failed or been stopped. The rules are pure."""

from enum import Enum, auto
from typing import NamedTuple

from polity_cli.services.units.resources.snapshot import UnitSnapshot
from polity_cli.services.units.resources.states import (
    awaits_restart,
    failed_step,
    has_main_ended_first,
    how_it_ended,
    is_dying,
    time_of,
    was_stopped_on_request,
)
from polity_cli.system.systemd import ActiveState, State, UnitResult, is_down


class UnitEnding(Enum):
    CRASHED = auto()
    """The unit was up, so a restart in place may help."""
    FAILED = auto()
    TAKEN_ALONG = auto()
    """The unit was stopped by the crash of a resource that it needs. That resource gets its own verdict."""
    STOPPED = auto()
    """An operator has stopped the unit, or a unit that it needs."""


class UnitVerdict(NamedTuple):
    ending: UnitEnding
    unit: str
    why: str = ""


def evaluate_unit(unit: str, since_s: float, snapshot: UnitSnapshot, refusal: str) -> UnitVerdict | None:
    """Return why a listed unit stopped, or None. It should have been starting or running since `since_s`.

    `refusal` is the error with which systemd rejected polity's latest start.
    """
    state = snapshot.states[unit]
    has_been_up = time_of(state, "ActiveEnter") >= since_s
    if not has_been_up and time_of(state, "Condition") < since_s:
        return None if state["Job"] and not refusal else _failed_start(unit, snapshot, refusal)
    # Check this before the job, because a start that is queued now would wait forever.
    if is_dying(state) or awaits_restart(state):
        ending = UnitEnding.CRASHED if has_been_up and not failed_step(state) else UnitEnding.FAILED
        return UnitVerdict(ending, unit, how_it_ended(unit, state))
    if state["Job"]:
        return None
    if lost := snapshot.observations[unit].lost:
        return UnitVerdict(UnitEnding.CRASHED, unit, lost)
    if not is_down(state):
        return None
    if unit in snapshot.definition.services:
        return evaluate_down_service(unit, snapshot)
    return (
        UnitVerdict(UnitEnding.FAILED, unit, f"{unit} was unmounted")
        if has_been_up
        else _failed_start(unit, snapshot)
    )


def evaluate_down_service(unit: str, snapshot: UnitSnapshot) -> UnitVerdict | None:
    """Return why a service is down.

    One that exits by itself does not count as down, as it awaits a restart.
    """
    state = snapshot.states[unit]
    needed = snapshot.failed_needs.get(unit)
    if needed in snapshot.definition.units:
        return UnitVerdict(UnitEnding.TAKEN_ALONG, unit)
    if needed:
        return UnitVerdict(UnitEnding.CRASHED, unit, f"{needed} has ended, and {unit} needs it")
    if _was_skipped(state) or state["Result"] == UnitResult.EXEC_CONDITION:
        return _failed_start(unit, snapshot)
    if any(snapshot.states[mount]["Job"] for mount in snapshot.definition.mounts_before(unit)):
        return None  # the mount gets the verdict, if its stop succeeds
    return UnitVerdict(UnitEnding.STOPPED, unit)


def why_follower_ended(name: str, leader: str, snapshot: UnitSnapshot) -> str:
    """Return how a follower exited or failed by itself, or "" if it has not."""
    state = snapshot.states[name]
    if lost := snapshot.observations[name].lost:
        return lost
    if state["Job"] or not is_down(state):
        return ""
    has_failed = state["ActiveState"] == ActiveState.FAILED
    if was_stopped_on_request(state) and not (has_failed and name in snapshot.self_stopped):
        return ""
    if has_failed:
        return f"{name} has failed: {state['Result']}"
    has_exited = has_main_ended_first(state) and state["RemainAfterExit"] != "yes"
    return how_it_ended(name, state) if has_exited and snapshot.has_dropped_out(name, leader) else ""


def _was_skipped(state: State) -> bool:
    """Return whether systemd skipped the latest start. A queued start cancelled by a stop does not count."""
    tried_s = time_of(state, "Condition")
    was_cancelled = state["ConditionResult"] == "yes" and tried_s < time_of(state, "InactiveEnter")
    return tried_s > time_of(state, "InactiveExit") and not was_cancelled


def _failed_start(unit: str, snapshot: UnitSnapshot, refusal: str = "") -> UnitVerdict:
    state = snapshot.states[unit]
    if refusal:
        why = f"{unit} cannot be started: {refusal}"
    elif failed_step(state):
        why = how_it_ended(unit, state)
    else:
        why = f"{unit} did not start"
    return UnitVerdict(UnitEnding.FAILED, unit, why)
