"""Asks systemd about units, and starts them."""

import os
import subprocess
from contextlib import suppress
from typing import NamedTuple

from polity_cli.errors import Unfit

_PROPERTIES = "LoadState,SubState,MainPID,UnitFileState,ExecStart,User"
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


def find_unit(name: str) -> Unit | None:
    """Return the state of a service; None if there is no systemd, or systemd has no such service."""
    if not os.path.isdir("/run/systemd/system"):
        return None
    with suppress(Unfit):
        lines = systemctl("show", f"--property={_PROPERTIES}", name).splitlines()
        found = {key: value for key, _, value in (line.partition("=") for line in lines)}
        if found["LoadState"] != "not-found":
            return Unit(
                state=found["SubState"],
                pid=int(found["MainPID"]),
                is_enabled=found.get("UnitFileState") == "enabled",
                is_masked=found["LoadState"] == "masked",
                command=found.get("ExecStart", ""),
                user=found.get("User", ""),
            )
    return None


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
