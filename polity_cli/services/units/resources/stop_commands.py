"""Checks whether the stop commands of an inactive service succeeded, and reruns those that did not.

systemd reports a unit as stopped even if its ExecStop= failed. It also skips ExecStop= after a partial start,
and after a crash of the main process, which may have been only a client of the actual server.
"""

import os
import re
import signal
from typing import NamedTuple

from polity_cli.services.units.resources.compose_command import ComposeCommand
from polity_cli.services.units.resources.containers import Container, uses_engine
from polity_cli.services.units.resources.login_sessions import MARK_VARIABLE
from polity_cli.services.units.resources.states import has_main_ended_first, is_task, time_of, was_main_killed
from polity_cli.system import files, systemd
from polity_cli.system.systemd import ServiceType, State, UnitResult

PROPERTIES = (
    *("Type", "RemainAfterExit", "Result", "ExecStop", "ExecStopPost", "TimeoutStopUSec", "ExecMainCode"),
    *("ExecMainStatus", *(f"{event}ExitTimestampMonotonic" for event in ("ExecMain", "Active", "Inactive"))),
)
_DAEMON_TYPES = (ServiceType.FORKING, ServiceType.NOTIFY, ServiceType.NOTIFY_RELOAD, ServiceType.DBUS)
"""With these types, the main process is the server itself."""
_STOP_SIGNALS = (signal.SIGHUP, signal.SIGINT, signal.SIGQUIT, signal.SIGTERM)
_NOT_COPIED = re.compile(
    r"Exec(Start|Stop|Condition|Reload).*|Restart.*|Timeout.*|Type|ExitType|RemainAfterExit|PIDFile|Sockets"
    r"|BusName|WatchdogSec|RuntimeMaxSec|SuccessExitStatus|(Failure|StartLimit)Action"
)


class PendingStopCommands(NamedTuple):
    """The settings whose commands have not succeeded. Unless they `must_succeed`, one more try is enough."""

    keys: tuple[str, ...]
    must_succeed: bool


def pending_commands_of(
    state: State, *, is_unhealthy: bool = False, was_killed: bool = False
) -> PendingStopCommands | None:
    """Return the stop commands that still have to run for a service that is down.

    A stop command may legitimately fail if its daemon is dead or unhealthy. The caller supplies `was_killed`,
    because systemd records a kill only for a main process.
    """
    if state["Result"] == UnitResult.SUCCESS or is_task(state):
        return None
    container = Container.of(state) or ComposeCommand.of(state)
    keys = tuple(key for key in ("ExecStop", "ExecStopPost") if not _need_no_retry(state[key], container))
    if not keys:
        return None
    is_unobservable = state["Type"] == ServiceType.ONESHOT or (uses_engine(state) and container is None)
    if is_unobservable:
        return PendingStopCommands(keys, must_succeed=True)
    is_dead = _has_crashed(state) or was_main_killed(state)
    if is_dead and state["Type"] in _DAEMON_TYPES:
        return None
    # ExecStopPost= always runs after the daemon has exited, so a dead daemon does not explain its failure.
    if keys == ("ExecStop",) and state["Type"] in _DAEMON_TYPES and _has_main_failed(state):
        return PendingStopCommands(keys, must_succeed=False)
    return PendingStopCommands(keys, must_succeed=not (is_dead or was_killed or is_unhealthy))


def _need_no_retry(commands: str, container: Container | ComposeCommand | None) -> bool:
    """Return whether none of these commands needs another try."""
    failed = [command for command in systemd.commands_in(commands) if not command.has_succeeded]
    if container is None:
        return not failed
    # The engine has confirmed that the container is gone, so `docker stop` is expected to fail.
    return all(container.is_plain_stop_command(command.line) for command in failed)


def _has_crashed(state: State) -> bool:
    has_started = time_of(state, "ActiveExit") >= time_of(state, "InactiveExit")
    return not has_started or has_main_ended_first(state)


def _has_main_failed(state: State) -> bool:
    """Return whether the main process exited with an error, rather than because of a stop signal."""
    status = int(state["ExecMainStatus"] or 0)
    if not status:
        return False
    if state["ExecMainCode"] == str(os.CLD_EXITED):
        return status - 128 not in _STOP_SIGNALS  # shells and Java report a signal like this
    return status not in _STOP_SIGNALS


def stop_helper_unit(unit: str) -> str:
    return f"polity-stop-{unit}"


def run(state: State, pending: PendingStopCommands) -> None:
    """Run the commands as a copy of the unit, which has its user and environment. Raises Unfit, OSError."""
    helper = stop_helper_unit(state["Id"])
    path = f"{systemd.unit_folder('/run/systemd/system')}/{helper}"
    files.replace(path, os.fsencode(_helper_text(state, pending)), 0o644)
    try:
        systemd.run("systemctl", "start", "--", helper, timeout_s=None)
    finally:
        os.unlink(path)


def _helper_text(state: State, pending: PendingStopCommands) -> str:
    """Return the text of a oneshot unit that runs the pending stop commands with the service's settings."""
    unit = state["Id"]
    settings = systemd.settings(unit, "Service")
    lines = [f"{key}={value}" for key, value in settings if not _NOT_COPIED.fullmatch(key)]
    for wanted in pending.keys:
        commands: list[str] = []
        for value in (value for key, value in settings if key == wanted):
            commands = [*commands, f"ExecStart={value}"] if value else []  # an empty value clears the list
        lines += commands
    stem = unit.removesuffix(".service")
    names = {"%n": unit, "%N": stem, "%p": stem.partition("@")[0]}
    body = re.sub("%.", lambda match: names.get(match[0], match[0]), "\n".join(lines))
    return f"""[Unit]
Description=polity: repeats the stop of {unit}
DefaultDependencies=no
CollectMode=inactive-or-failed
StartLimitIntervalSec=0

[Service]
{body}
Type=oneshot
TimeoutStartSec={state["TimeoutStopUSec"]}
Environment=SERVICE_RESULT={state["Result"]}
# Otherwise a session of these commands would be ended as a leftover of the service.
UnsetEnvironment={MARK_VARIABLE}
"""
