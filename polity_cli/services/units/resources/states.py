"""Interprets the systemd properties of a unit. The functions are pure."""

import os
import signal
from math import inf

from polity_cli.system import systemd
from polity_cli.system.systemd import ActiveState, ServiceType, State, SubState, UnitResult, is_down


def is_up(state: State) -> bool:
    return state["ActiveState"] == ActiveState.ACTIVE and not state["Job"]


def is_running(state: State) -> bool:
    """Return whether the unit is active, even if it reloads or has a job queued."""
    return state["ActiveState"] in (ActiveState.ACTIVE, ActiveState.RELOADING, ActiveState.REFRESHING)


def awaits_restart(state: State) -> bool:
    """Return whether the service exited by itself. A listed service then stays in auto-restart forever."""
    return state["SubState"] == SubState.AUTO_RESTART


def is_dying(state: State) -> bool:
    """Return whether systemd cleans up after a service that nobody has asked to stop."""
    is_service = state["Id"].endswith(".service")
    return is_service and state["ActiveState"] == ActiveState.DEACTIVATING and not state["Job"]


def is_task(state: State) -> bool:
    """Return whether the service is a oneshot job that is meant to exit."""
    return state["Type"] == ServiceType.ONESHOT and state["RemainAfterExit"] != "yes"


def has_no_stop_timeout(state: State) -> bool:
    """Return whether systemd would wait indefinitely for this service to stop."""
    return state["TimeoutStopUSec"] == "infinity"


def was_main_killed(state: State) -> bool:
    return state["ExecMainCode"] == str(os.CLD_KILLED) and state["ExecMainStatus"] == str(signal.SIGKILL)


def has_main_ended_first(state: State) -> bool:
    """Return whether the main process had ended before the unit began to stop."""
    return 0 < time_of(state, "ExecMainExit") <= time_of(state, "ActiveExit")


def was_stopped_on_request(state: State) -> bool:
    """Return whether a service that is down was asked to stop, however badly that stop went.

    systemd does not record the request, so this is inferred from the order of events.
    """
    if not state["Id"].endswith(".service"):
        return False
    result = state["Result"]
    if state["ActiveState"] == ActiveState.INACTIVE:  # only a stop cancels a pending automatic restart
        return result != UnitResult.SUCCESS or state["Restart"] in ("always", "on-success")
    if time_of(state, "ActiveExit") < time_of(state, "InactiveExit"):
        return _was_start_terminated(state)
    if has_main_ended_first(state):
        return state["RemainAfterExit"] == "yes" and state["ExecMainStatus"] == "0"
    if result == UnitResult.TIMEOUT:
        ran_s = time_of(state, "ActiveExit") - time_of(state, "ActiveEnter")
        return ran_s < systemd.seconds_in(state["RuntimeMaxUSec"] or "infinity")
    return result in (UnitResult.EXIT_CODE, UnitResult.SIGNAL, UnitResult.CORE_DUMP)


def _was_start_terminated(state: State) -> bool:
    """Return whether SIGTERM interrupted the start of a failed service, without a start timeout."""
    step = failed_step(state)
    status = step.status if step else state["ExecMainStatus"]
    if state["Result"] == UnitResult.SIGNAL:
        return status == str(signal.SIGTERM)
    return state["Result"] == UnitResult.EXIT_CODE and status == str(128 + signal.SIGTERM)


def time_of(state: State, event: str) -> float:
    """Return when an event such as ActiveEnter last happened, by `time.monotonic`, or 0 for never."""
    return int(state[f"{event}TimestampMonotonic"] or 0) / 1e6


def stop_began_s(state: State) -> float:
    """Return when a stop began, at the latest. systemd records the exact time only for a unit that was up."""
    if time_of(state, "ActiveExit") > time_of(state, "InactiveExit"):
        return time_of(state, "ActiveExit")
    return time_of(state, "InactiveEnter") if is_down(state) else inf


def how_it_ended(unit: str, state: State) -> str:
    if step := failed_step(state):
        return f"{unit} did not start: {step.text}"
    text = f"{unit} has ended: {state['Result']}"
    if state["ExecMainStatus"] != "0" or state["Result"] == UnitResult.SUCCESS:
        return f"{text}, status {state['ExecMainStatus']}"
    return text


def failed_step(state: State) -> systemd.ExecFailure | None:
    """Return the start command that failed, if any. ExecMainStatus may belong to an earlier start."""
    if state["Result"] == UnitResult.SUCCESS:
        return None
    for key in ("ExecStartPre", "ExecStart", "ExecStartPost"):
        is_main_process = key == "ExecStart" and state["Type"] != ServiceType.FORKING
        if not is_main_process and (failure := systemd.failure_in(state, key)):
            return failure
    return None


def was_killed_in_earlier_stop(state: State) -> bool:
    """Return whether a running service was killed by `systemctl stop`, a shutdown or `last_resort.sh`."""
    if state["Result"] not in (UnitResult.TIMEOUT, UnitResult.SIGNAL):
        return False
    was_up = time_of(state, "ActiveExit") > time_of(state, "InactiveExit")
    if not was_up or has_main_ended_first(state):
        return False
    if state["Result"] == UnitResult.TIMEOUT:
        return was_killed_after_timeout(state)
    return was_main_killed(state)


def was_killed_after_timeout(state: State) -> bool:
    """Return whether a timeout led to SIGKILL. If a stop command timed out, SIGTERM may have been enough."""
    if not state["Id"].endswith(".service"):
        return False
    if was_main_killed(state) or state["SubState"].endswith("sigkill"):
        return True
    commands = systemd.commands_in(f"{state['ExecStop']} {state['ExecStopPost']}")
    return is_down(state) and all(command.has_succeeded for command in commands)
