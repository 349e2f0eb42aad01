"""What the properties of a unit say about it. These rules are pure."""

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
    """Return whether the service has ended by itself. A named service then waits for ever."""
    return state["SubState"] == SubState.AUTO_RESTART


def is_dying(state: State) -> bool:
    """Return whether systemd cleans up after a service that nobody has asked to stop."""
    is_service = state["Id"].endswith(".service")
    return is_service and state["ActiveState"] == ActiveState.DEACTIVATING and not state["Job"]


def is_task(state: State) -> bool:
    """Return whether the service is meant to end."""
    return state["Type"] == ServiceType.ONESHOT and state["RemainAfterExit"] != "yes"


def has_no_stop_timeout(state: State) -> bool:
    """Return whether systemd would wait indefinitely for this service to stop."""
    return state["TimeoutStopUSec"] == "infinity"


def was_main_killed(state: State) -> bool:
    return state["ExecMainCode"] == str(os.CLD_KILLED) and state["ExecMainStatus"] == str(signal.SIGKILL)


def has_main_ended_first(state: State) -> bool:
    """Return whether the main process had ended before the unit began to stop."""
    return 0 < time_of(state, "ExecMainExit") <= time_of(state, "ActiveExit")


def time_of(state: State, event: str) -> float:
    """Return when an event such as ActiveEnter last happened, by `time.monotonic`; 0 for never."""
    return int(state[f"{event}TimestampMonotonic"] or 0) / 1e6


def stop_began_s(state: State) -> float:
    """Return the time by which a stop had begun. systemd notes the beginning only for a unit that was up."""
    if time_of(state, "ActiveExit") > time_of(state, "InactiveExit"):
        return time_of(state, "ActiveExit")
    return time_of(state, "InactiveEnter") if is_down(state) else inf


def how_it_ended(unit: str, state: State) -> str:
    if step := failed_step(state):
        return f"{unit} did not start: {step}"
    text = f"{unit} has ended: {state['Result']}"
    if state["ExecMainStatus"] != "0" or state["Result"] == UnitResult.SUCCESS:
        return f"{text}, status {state['ExecMainStatus']}"
    return text


def failed_step(state: State) -> str:
    """Return the command of the start that has failed, or "". ExecMainStatus may be of an earlier start."""
    if state["Result"] == UnitResult.SUCCESS:
        return ""
    for key in ("ExecStartPre", "ExecStart", "ExecStartPost"):
        is_main_process = key == "ExecStart" and state["Type"] != ServiceType.FORKING
        if not is_main_process and (failure := systemd.failure_in(state[key])):
            return f"{key}={failure}"
    return ""
