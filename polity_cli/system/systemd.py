"""Asks systemd about units, starts them, and notifies systemd."""

import os
import re
import socket
import subprocess
from collections.abc import Collection, Sequence
from contextlib import suppress
from typing import NamedTuple

from polity_cli.errors import Unfit

_PROPERTIES = ("LoadState", "SubState", "MainPID", "UnitFileState", "ExecStart", "User")
_TIMEOUT_S = 120
"""Longer than systemd itself waits for a unit to stop."""


class Unit(NamedTuple):
    """`state` is the unit's SubState, such as running or auto-restart. `pid` is 0 without a main process.

    `command` is ExecStart as systemctl shows it. `user` is empty for root.
    """

    state: str
    pid: int
    is_enabled: bool
    is_masked: bool
    command: str
    user: str


def is_running() -> bool:
    """Return whether systemd is this machine's service manager."""
    return os.path.isdir("/run/systemd/system")


def find_unit(name: str) -> Unit | None:
    """Return the state of a service; None if there is no systemd, or systemd has no such service."""
    if not is_running():
        return None
    with suppress(Unfit):
        (found,) = show([name], _PROPERTIES)
        if found["LoadState"] != "not-found":
            return Unit(
                state=found["SubState"],
                pid=int(found["MainPID"]),
                is_enabled=found["UnitFileState"] == "enabled",
                is_masked=found["LoadState"] == "masked",
                command=found["ExecStart"],
                user=found["User"],
            )
    return None


def show(names: Sequence[str], properties: Collection[str]) -> list[dict[str, str]]:
    """Return these properties of each unit, with "" for those that a unit lacks. Raises Unfit."""
    blocks = systemctl("show", f"--property=Id,{','.join(properties)}", "--", *names).split("\n\n")
    return [
        dict.fromkeys(properties, "") | dict(line.partition("=")[::2] for line in block.splitlines())
        for block in blocks
    ]


def names_in(value: str) -> list[str]:
    """Split a property that lists units. systemctl quotes the names that have a backslash."""
    return [re.sub(r"\\(.)", r"\1", word[1:-1]) if word[0] == '"' else word for word in value.split()]


def notify(address: str, state: str) -> None:
    """Send a state to the socket that NOTIFY_SOCKET names, see sd_notify(3). Never waits. Raises OSError."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as channel:
        channel.sendto(state.encode(), socket.MSG_DONTWAIT, re.sub("^@", "\0", address))


def systemctl(*words: str) -> str:
    """Run systemctl and return its output. Raises Unfit."""
    return _run("systemctl", *words)


def journal(unit: str) -> list[str]:
    """Return the last lines that a unit has logged since the boot; none if this user cannot read them."""
    with suppress(Unfit):
        return _run("journalctl", "--unit", unit, "--boot", "--lines=40", "--output=cat", "-q").splitlines()
    return []


def _run(*words: str) -> str:
    try:
        done = subprocess.run(
            words, stdin=subprocess.DEVNULL, capture_output=True, errors="replace", timeout=_TIMEOUT_S
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        raise Unfit(f"`{' '.join(words)}` failed: {error}") from None
    if done.returncode:
        raise Unfit(f"`{' '.join(words)}` failed: {' '.join(done.stderr.split())}")
    return done.stdout
