"""Asks systemd about units, starts them, and notifies systemd."""

import os
import re
import shlex
import socket
import subprocess
from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from enum import StrEnum
from math import inf
from typing import NamedTuple

from polity_cli.errors import Unfit
from polity_cli.system.log import logger
from polity_cli.system.waits import waiting_for

_PROPERTIES = ("LoadState", "SubState", "MainPID", "UnitFileState", "ExecStart", "User", "UID")
_TIMEOUT_S = 120
"""The timeout for a command. It is longer than systemd itself waits for a unit to stop."""
FOLDER = "/etc/systemd/system"
FALLBACK_UNIT_FOLDER = "/usr/local/lib/systemd/system"
_COMMAND = re.compile(r"argv\[\]=(.*?) ; ignore_errors=(\w+) ; .*? ; code=(\S+) ; status=(\d+)", re.DOTALL)
_TIME_UNITS = {
    "us": 1e-6,
    "ms": 1e-3,
    "s": 1,
    "min": 60,
    "h": 3600,
    "d": 86400,
    "w": 604800,
    "month": 2629800,
    "y": 31557600,
}
SESSION_CLEANUP = "polity-stop-sessions"
"""The name of an ExecStopPost= script that polity adds. `show` omits it, because it is not the unit's own."""

type State = dict[str, str]
"""The properties of a unit."""


class ActiveState(StrEnum):
    """The values of this property that polity distinguishes. systemd has more."""

    ACTIVE = "active"
    RELOADING = "reloading"
    REFRESHING = "refreshing"
    INACTIVE = "inactive"
    FAILED = "failed"
    ACTIVATING = "activating"
    DEACTIVATING = "deactivating"


class LoadState(StrEnum):
    """The values of this property that polity distinguishes. systemd has more."""

    LOADED = "loaded"
    NOT_FOUND = "not-found"
    MASKED = "masked"


class SubState(StrEnum):
    """The values of this property that polity distinguishes. systemd has more."""

    DEAD = "dead"
    EXITED = "exited"
    FAILED = "failed"
    AUTO_RESTART = "auto-restart"


class UnitFileState(StrEnum):
    """The values of this property that polity distinguishes. systemd has more."""

    ENABLED = "enabled"


class ServiceType(StrEnum):
    """The values of `Type` that polity distinguishes. systemd has more."""

    SIMPLE = "simple"
    EXEC = "exec"
    FORKING = "forking"
    ONESHOT = "oneshot"
    DBUS = "dbus"
    NOTIFY = "notify"
    NOTIFY_RELOAD = "notify-reload"


class UnitResult(StrEnum):
    """The values of `Result` that polity distinguishes. systemd has more."""

    SUCCESS = "success"
    TIMEOUT = "timeout"
    EXIT_CODE = "exit-code"
    SIGNAL = "signal"
    CORE_DUMP = "core-dump"
    EXEC_CONDITION = "exec-condition"


class ExecFailure(NamedTuple):
    """How one of a unit's commands failed. `status` is its exit status or the number of the signal."""

    text: str
    status: str


class ExecLine(NamedTuple):
    """An unquoted command from ExecStart= or similar. `has_succeeded` refers to the unit's last run."""

    line: str
    has_succeeded: bool


class Unit(NamedTuple):
    """The state of a systemd service.

    `state` is its SubState, such as running or auto-restart. `pid` is 0 if it has no main process. `command`
    is ExecStart as systemctl shows it. `user` is empty for root.
    """

    state: str
    pid: int
    is_enabled: bool
    is_masked: bool
    command: str
    user: str
    uid: int | None = None
    """The ID of `user` while the service runs. With DynamicUser=, it may have no account."""


def is_running() -> bool:
    """Return whether systemd is this machine's service manager."""
    return os.path.isdir("/run/systemd/system")


def is_shutting_down(timeout_s: float = _TIMEOUT_S) -> bool | None:
    """Return whether the machine is shutting down, or None if systemd does not answer."""
    return _has_any_job(["shutdown.target"], timeout_s)


def is_powering_off(timeout_s: float = _TIMEOUT_S) -> bool | None:
    """Return whether the machine will stay off after its shutdown, or None if systemd does not answer."""
    return _has_any_job(["poweroff.target", "halt.target", "exit.target"], timeout_s)


def _has_any_job(units: Sequence[str], timeout_s: float) -> bool | None:
    with suppress(Unfit):
        output = run("systemctl", "show", "--property=Id,Job", "--", *units, timeout_s=timeout_s)
        return any(_parse_state(block, ["Job"])["Job"] for block in output.split("\n\n"))
    return None


def find_unit(name: str) -> Unit | None:
    """Return the state of a service; None if there is no systemd, or systemd has no such service."""
    if not is_running():
        return None
    with suppress(Unfit):
        (unit_state,) = show([name], _PROPERTIES)
        if unit_state["LoadState"] != LoadState.NOT_FOUND:
            return Unit(
                state=unit_state["SubState"],
                pid=int(unit_state["MainPID"]),
                is_enabled=unit_state["UnitFileState"] == UnitFileState.ENABLED,
                is_masked=unit_state["LoadState"] == LoadState.MASKED,
                command=unit_state["ExecStart"],
                user=unit_state["User"],
                uid=int(unit_state["UID"]) if unit_state["UID"].isdecimal() else None,
            )
    return None


def show(names: Sequence[str], properties: Collection[str], timeout_s: float = _TIMEOUT_S) -> list[State]:
    """Return these properties of each unit, with "" for those that a unit lacks. Raises Unfit."""
    if not names:
        return []
    output = run(
        "systemctl", "show", f"--property=Id,{','.join(properties)}", "--", *names, timeout_s=timeout_s
    )
    output = _COMMAND.sub(lambda match: match[0].replace("\n", " "), output)
    return [_parse_state(block, properties) for block in output.split("\n\n")]


def _parse_state(block: str, properties: Collection[str]) -> State:
    state = dict.fromkeys(properties, "")
    for line in filter(None, block.split("\n")):
        key, _, value = line.partition("=")
        if key == "ExecStopPost" and f" {SESSION_CLEANUP} " in value:
            continue
        state[key] = f"{state[key]} {value}" if state.get(key) else value  # each command has a line
    return state


def closure(names: Iterable[str], relations: Collection[str], more: Collection[str] = ()) -> dict[str, State]:
    """Return these units and all units reachable through `relations`.

    Each state includes the `relations` and the properties in `more`. Raises Unfit.
    """
    states_by_name: dict[str, State] = {}
    new = sorted(names)
    while new:
        states = show(new, [*relations, *more])
        states_by_name.update(zip(new, states, strict=True))
        related = {name for state in states for key in relations for name in names_in(state[key])}
        new = sorted(related - states_by_name.keys())
    return states_by_name


def is_down(state: State) -> bool:
    return state["ActiveState"] in (ActiveState.INACTIVE, ActiveState.FAILED)


def job_type(unit: str) -> str:
    """Return what is queued for a unit, such as start or stop; "" if nothing is. Raises Unfit."""
    for line in systemctl("list-jobs", "--no-legend", "--full").splitlines():
        match line.split():
            case [_, name, kind, _] if name == unit:
                return kind
    return ""


def seconds_in(value: str) -> float:
    """Parse a time span as `systemctl show` prints it, such as "1min 30s" or "infinity"."""
    if value == "infinity":
        return inf
    return sum(float(number) * _TIME_UNITS[unit] for number, unit in re.findall(r"([\d.]+)([a-z]+)", value))


def commands_in(value: str) -> list[ExecLine]:
    return [
        ExecLine(line, code == "exited" and (status == "0" or ignores_errors == "yes"))
        for line, ignores_errors, code, status in _COMMAND.findall(value)
    ]


def failure_in(state: State, key: str) -> ExecFailure | None:
    """Describe how a command in ExecStartPre= or a similar setting failed, or return None.

    The command's arguments are omitted because they may contain secrets.
    """
    for line, ignores_errors, code, status in _COMMAND.findall(state[key]):
        if code in ("exited", "killed", "dumped") and status != "0" and ignores_errors != "yes":
            how = "ended with" if code == "exited" else "got the signal"
            return ExecFailure(f"{key}={os.path.basename(line.partition(' ')[0])} {how} {status}", status)
    return None


def settings(unit: str, section: str) -> list[tuple[str, str]]:
    """Return the keys and values of a section of a unit's files (systemd.syntax(7)). Raises Unfit."""
    text = re.sub(r"(?m)^[ \t]*[#;].*\n", "", systemctl("cat", "--", unit))
    result = []
    current = ""
    for line in map(str.strip, text.replace("\\\n", " ").split("\n")):
        if line.startswith("["):
            current = line
        elif current == f"[{section}]" and "=" in line:
            key, _, value = line.partition("=")
            result.append((key.strip(), value.strip()))
    return result


def unit_folder(wanted: str) -> str:
    """Return `wanted` if it is in systemd's unit search path, otherwise `FOLDER`. Raises Unfit."""
    return wanted if wanted in systemctl("show", "--property=UnitPath", "--value").split() else FOLDER


def names_in(value: str) -> list[str]:
    """Split a property that lists units. systemctl quotes the names that have a backslash."""
    return [re.sub(r"\\(.)", r"\1", arg[1:-1]) if arg[0] == '"' else arg for arg in value.split()]


def notify(address: str, state: str, *, may_wait: bool = False) -> None:
    """Send a state to the socket that NOTIFY_SOCKET names, see sd_notify(3). Raises OSError."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as channel:
        channel.sendto(state.encode(), 0 if may_wait else socket.MSG_DONTWAIT, re.sub("^@", "\0", address))


def notify_if_service(state: str) -> None:
    """Send a state if systemd has started this process. Waits for a busy systemd, and only logs a failure."""
    if address := os.environ.get("NOTIFY_SOCKET"):
        try:
            notify(address, state, may_wait=True)
        except OSError as error:
            logger.warning("cannot notify systemd: %s", error)


def systemctl(*args: str) -> str:
    """Run systemctl and return its output. Raises Unfit."""
    return run("systemctl", *args)


def journal(unit: str) -> list[str]:
    """Return the last lines that a unit has logged since the boot; none if this user cannot read them."""
    with suppress(Unfit):
        return run("journalctl", "--unit", unit, "--boot", "--lines=40", "--output=cat", "-q").splitlines()
    return []


def run(
    *args: str,
    timeout_s: float | None = _TIMEOUT_S,
    folder: str | None = None,
    environment: Mapping[str, str] | None = None,
    stdin: str = "",
) -> str:
    """Run a program and return its output. Raises Unfit."""
    try:
        with waiting_for(f"`{shlex.join(args)}`"):
            done = subprocess.run(
                args,
                input=stdin or None,
                stdin=None if stdin else subprocess.DEVNULL,
                capture_output=True,
                errors="replace",
                timeout=timeout_s,
                cwd=folder,
                env=environment,
            )
    except (OSError, subprocess.TimeoutExpired) as error:
        raise Unfit(f"`{shlex.join(args)}` failed: {error}") from None
    if done.returncode:
        raise Unfit(f"`{shlex.join(args)}` failed: {' '.join(done.stderr.split())}")
    return done.stdout
