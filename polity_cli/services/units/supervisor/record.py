"""Defines the states of a supervisor, and the record through which local commands read its state."""

import json
from enum import StrEnum
from typing import NamedTuple


class Mode(StrEnum):
    """The named states. Commands of other versions read these values, so they must not change."""

    UNFIT = "unfit"
    """No resource is active, and the node is not eligible to start the service."""
    STANDING_BY = "standing_by"
    ADOPTING = "adopting"
    """The resources are running without the role, and the node is requesting it."""
    WITHDRAWING = "withdrawing"
    """The node leaves the role's queue."""
    AWAITING_LOCK = "awaiting_lock"
    """The node holds the role, but the service may still be running on another node."""
    RUNNING = "running"
    """The node holds the role and the work lock. It starts and monitors the resources."""
    PINNED = "pinned"
    """The node has no deadline, and leaves starting and stopping to the operator."""
    STOPPING = "stopping"
    BLOCKED = "blocked"
    """A stop has failed so far. The node keeps the work lock, and keeps trying."""
    RELEASING = "releasing"
    """All resources have stopped. The node releases the work lock and the role."""
    HANDING_OVER = "handing_over"
    """The resources were stopped for a new definition, and the new program will inherit the role."""
    STOPPED = "stopped"
    """An operator has stopped a unit, so the node is not a standby."""
    LET_GO = "let_go"
    """The resources keep running without the role while `polity service remove` finishes."""
    ENDED = "ended"


class Record(NamedTuple):
    mode: Mode | None
    """None if a supervisor of another version is in a state that has no name here."""
    text: str = ""
    """The status line in `systemctl status`. Programs should not parse it."""
    seat: int = 1
    is_waiting: bool = False
    """Whether a quorum has given a standby a reason to wait, such as another holder."""
    left: str = ""
    """What is still active when a stop is blocked."""
    is_unchecked: bool = False
    """Whether `left` only means that a resource's state could not be checked."""
    phase: str = ""
    """The `Phase` of the service while it is on this node."""
    why_not_up: str = ""
    up_since_s: float = 0.0
    """Since when the service has been up, by `time.monotonic`, or 0 while it is not."""
    is_down: bool = False
    """See `WorkReport.is_down`."""
    failure: str = ""
    failed_s: float = 0.0
    """Why and when this program last stopped the service for a failure, by `time.monotonic`."""
    awaits_retry: bool = False
    """Whether the role is vacant, and this node only waits out the delay after a failed start."""
    has_pending_change: bool = False
    is_rolling_back: bool = False
    change_failure: str = ""
    """The reason for that rollback."""

    def encode(self) -> bytes:
        return json.dumps(self._asdict()).encode()

    @staticmethod
    def decode(data: bytes) -> Record:
        """Decode a record from any version, ignoring unknown keys. Raises ValueError."""
        fields = json.loads(data)
        known = {name: fields[name] for name in Record._field_defaults if name in fields}
        mode = next((mode for mode in Mode if mode == fields.get("mode")), None)
        return Record(mode, **known)
