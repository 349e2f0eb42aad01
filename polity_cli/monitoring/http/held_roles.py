"""Saves the roles that this node holds, and when it began to wait as their new holder, across restarts.

Without this file, a holder would wait again after every restart of `polity agent` (see `holding.py`), and
load balancers would mark it as down in the meantime. A reboot resets `boottime_s` and invalidates the file.
"""

import json
from collections.abc import Mapping
from contextlib import suppress
from math import inf

from polity_cli.core.consensus.tenure import Tenure
from polity_cli.monitoring.http.holding import TenureReading
from polity_cli.system.clock import boot_id
from polity_cli.system.files import replace


class HeldRolesFile:
    """Stores the roles that `node` holds in the file at `path`."""

    def __init__(self, path: str, node: str) -> None:
        self._path = path
        self._node = node
        self._boot = boot_id()
        self._saved: dict[str, list[object]] = {}

    def load(self) -> dict[str, TenureReading]:
        """Return the saved readings, marked as expired: a quorum must confirm each role again."""
        with suppress(OSError, ValueError, TypeError, KeyError, AttributeError):
            with open(self._path, encoding="utf-8") as file:
                data = json.load(file)
            if self._boot and data["boot"] == self._boot:
                return {
                    role: TenureReading(
                        Tenure(int(term), self._node, bytes.fromhex(claim)), -inf, float(wait_from_s)
                    )
                    for role, (term, claim, wait_from_s) in data["roles"].items()
                }
        return {}

    def save(self, readings: Mapping[str, TenureReading]) -> None:
        """Write the file if the roles of this node have changed."""
        held: dict[str, list[object]] = {
            role: [reading.tenure.term, reading.tenure.claim.hex(), reading.wait_from_s]
            for role, reading in readings.items()
            if reading.tenure.holder == self._node
        }
        if self._boot and held != self._saved:
            self._saved = held
            with suppress(OSError):  # at worst, the holder waits again after a restart
                replace(self._path, json.dumps({"boot": self._boot, "roles": held}).encode(), 0o600)
