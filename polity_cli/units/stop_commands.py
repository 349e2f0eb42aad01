"""Judges the stop commands of a service that is down, and runs them again.

systemd calls a unit stopped even if its ExecStop= has failed. It skips ExecStop= after a start that failed
half-way, and after a crash of the main process, which may have been a mere client of the real work.
"""

import os
import re
from typing import NamedTuple

from polity_cli.system import files, systemd
from polity_cli.system.systemd import State
from polity_cli.units.containers import Container, uses_engine

PROPERTIES = (
    *("Type", "RemainAfterExit", "Result", "ExecStop", "ExecStopPost", "TimeoutStopUSec", "ExecMainCode"),
    *("ExecMainStatus", *(f"{it}ExitTimestampMonotonic" for it in ("ExecMain", "Active", "Inactive"))),
)
_DAEMONS = ("forking", "notify", "notify-reload", "dbus")
"""With these types, the main process is the work itself."""
_NOT_COPIED = re.compile(
    r"Exec(Start|Stop|Condition|Reload).*|Restart.*|Timeout.*|Type|ExitType|RemainAfterExit|PIDFile|Sockets"
    r"|BusName|WatchdogSec|RuntimeMaxSec|SuccessExitStatus|(Failure|StartLimit)Action"
)


class Debt(NamedTuple):
    """The settings whose commands have not succeeded. Unless they `must_succeed`, one more try is enough."""

    keys: tuple[str, ...]
    must_succeed: bool


def debt_of(state: State, *, is_sick: bool = False) -> Debt | None:
    """For a service that is down. A stop command may rightly fail if it finds its daemon dead or sick."""
    is_oneshot = state["Type"] == "oneshot"
    if state["Result"] == "success" or (is_oneshot and state["RemainAfterExit"] != "yes"):
        return None
    container = Container.of(state)

    def is_settled(command: systemd.Command) -> bool:
        """The caller has the engine's word, and `docker stop` fails if the container is gone."""
        return command.has_succeeded or (container is not None and container.is_all_that_ends(command.line))

    keys = tuple(
        key
        for key in ("ExecStop", "ExecStopPost")
        if not all(map(is_settled, systemd.commands_in(state[key])))
    )
    if not keys:
        return None
    left_us = int(state["ActiveExitTimestampMonotonic"] or 0)
    has_started = left_us >= int(state["InactiveExitTimestampMonotonic"] or 0)
    has_crashed = not has_started or 0 < int(state["ExecMainExitTimestampMonotonic"] or 0) <= left_us
    was_killed = (state["ExecMainCode"], state["ExecMainStatus"]) == (str(os.CLD_KILLED), "9")
    if is_oneshot or (uses_engine(state) and container is None):
        return Debt(keys, must_succeed=True)
    if state["Type"] in _DAEMONS and (has_crashed or was_killed):
        return None
    return Debt(keys, must_succeed=not (has_crashed or is_sick))


def helper_of(unit: str) -> str:
    return f"polity-stop-{unit}"


def run(state: State, debt: Debt) -> None:
    """Run the commands as a copy of the unit, which has its user and environment. Raises Unfit, OSError."""
    unit = state["Id"]
    settings = systemd.settings(unit, "Service")
    lines = [f"{key}={value}" for key, value in settings if not _NOT_COPIED.fullmatch(key)]
    for wanted in debt.keys:
        commands: list[str] = []
        for value in (value for key, value in settings if key == wanted):
            commands = [*commands, f"ExecStart={value}"] if value else []
        lines += commands
    stem = unit.removesuffix(".service")
    names = {"%n": unit, "%N": stem, "%p": stem.partition("@")[0]}
    body = re.sub("%.", lambda found: names.get(found[0], found[0]), "\n".join(lines))
    text = f"""[Unit]
Description=polity: repeats the stop of {unit}
DefaultDependencies=no
CollectMode=inactive-or-failed
StartLimitIntervalSec=0

[Service]
{body}
Type=oneshot
TimeoutStartSec={state["TimeoutStopUSec"]}
Environment=SERVICE_RESULT={state["Result"]}
"""
    path = f"{systemd.unit_folder('/run/systemd/system')}/{helper_of(unit)}"
    files.replace(path, os.fsencode(text), 0o644)
    try:
        systemd.run("systemctl", "start", "--", helper_of(unit), timeout_s=None)
    finally:
        os.unlink(path)
