"""Encodes the pages in which an agent sends the roles' logs to a new voter."""

from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from polity_cli.core.consensus.history import HistoryEntry
from polity_cli.core.consensus.tenure import MAX_ROLE_BYTES
from polity_cli.core.wire.codec import decode_history
from polity_cli.core.wire.fields import Garbled, array, text

LOG_PAGE = "log page"
"""The topic that asks for the logs of the roles `after` a name, in the cluster with the ID `polity`."""
LOGS_COPIED = "logs copied"
"""The topic that asks a voter whether it has entered an `epoch`, and has no logs left to copy."""


class LogPage(NamedTuple):
    """The logs of some consecutive roles. `is_complete` is False if their sender lacks its own copy."""

    logs: Mapping[str, Sequence[HistoryEntry]]
    more: bool
    is_complete: bool

    def data(self) -> dict[str, Any]:
        return self._asdict() | {"logs": list(self.logs.items())}

    @classmethod
    def of(cls, data: Mapping[str, Any], after: str) -> LogPage | None:
        """Decode the answer to a request for the roles `after` a name. Returns None if it is invalid."""
        try:
            pairs = [array(pair, 2) for pair in array(data.get("logs"))]
            logs = {text(role, 1, MAX_ROLE_BYTES): decode_history(log) for role, log in pairs}
        except Garbled:
            return None
        if any(role <= after for role in logs):
            return None
        return cls(logs, bool(logs) and data.get("more") is True, data.get("is_complete") is True)
