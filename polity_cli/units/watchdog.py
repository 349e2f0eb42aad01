"""A tie's claim on the watchdog device of its node (`watchdog_owner.py`)."""

import json
import os
import socket
from contextlib import suppress

from polity_cli.errors import Unfit
from polity_cli.system import files
from polity_cli.units.watchdog_owner import FOLDER, SOCKET, Claim, read_claim

UNIT = "polity-watchdog.service"
HINT = (
    "load the driver of the machine's watchdog, or the module softdog, also in /etc/modules-load.d. A device "
    "has one user, so RuntimeWatchdogSec= of systemd needs another device"
)
_ANSWER_S = 1.0
"""The owner answers from memory, and at a high priority."""


class Watchdog:
    def __init__(self, name: str) -> None:
        self._path = f"{FOLDER}/{name}.claim"

    @property
    def claim(self) -> Claim | None:
        """An earlier supervisor may have left a claim."""
        return read_claim(self._path)

    def timeout_s(self) -> int:
        """The time-out of the device. Raises Unfit without a usable device."""
        _, timeout_s, error = self._ask()
        if error:
            raise _unusable(error)
        return timeout_s

    def arm(self, claim: Claim) -> None:
        """Return when the device is armed. Raises Unfit, OSError."""
        self.extend(claim)
        is_armed, _, error = self._ask()
        if not is_armed:
            raise _unusable(error)

    def extend(self, claim: Claim) -> None:
        """Raises OSError."""
        files.replace(self._path, json.dumps(claim).encode(), 0o644)

    def disarm(self) -> None:
        """The answer is awaited because a shutdown may kill the owner next."""
        with suppress(FileNotFoundError):
            os.unlink(self._path)
            self._ask()

    def _ask(self) -> tuple[bool, int, str]:
        try:
            with socket.socket(socket.AF_UNIX) as owner:
                owner.settimeout(_ANSWER_S)
                owner.connect(SOCKET)
                is_armed, timeout_s, error, *_ = json.loads(owner.recv(4096))
        except (OSError, ValueError):
            return False, 0, f"{UNIT} does not answer"
        return is_armed, timeout_s, error


def _unusable(why: str) -> Unfit:
    return Unfit(f"no usable watchdog device: {why}", hint=HINT)
