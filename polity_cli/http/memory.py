"""Remembers over a restart of the agent which roles this node holds, and since when it may say so.

Otherwise a holder would wait again, and load balancers would take its service away for that long. The file is
good for one start of the machine, since `boottime_s` begins anew with the next. Without it the holder waits.
"""

import json
from collections.abc import Mapping
from contextlib import suppress

from polity_cli.consensus.tenure import Tenure
from polity_cli.http.holding import Known
from polity_cli.system.clock import boot_id
from polity_cli.system.files import replace


class Memory:
    """The file at `path`, for the roles of `node`."""

    def __init__(self, path: str, node: str) -> None:
        self._path = path
        self._node = node
        self._boot = boot_id()
        self._saved: dict[str, list[object]] = {}

    def load(self) -> dict[str, Known]:
        """Return what was known of these roles. It is too old to count until they are read again."""
        with suppress(OSError, ValueError, TypeError, KeyError, AttributeError):
            with open(self._path, encoding="utf-8") as file:
                data = json.load(file)
            if self._boot and data["boot"] == self._boot:
                return {
                    role: Known(
                        Tenure(int(term), self._node, bytes.fromhex(claim)), float("-inf"), float(free_s)
                    )
                    for role, (term, claim, free_s) in data["roles"].items()
                }
        return {}

    def save(self, known: Mapping[str, Known]) -> None:
        """Write the file if these roles have changed."""
        held: dict[str, list[object]] = {
            role: [it.tenure.term, it.tenure.claim.hex(), it.free_s]
            for role, it in known.items()
            if it.tenure.holder == self._node
        }
        if self._boot and held != self._saved:
            self._saved = held
            with suppress(OSError):  # a full disk costs no more than the wait
                replace(self._path, json.dumps({"boot": self._boot, "roles": held}).encode(), 0o600)
