"""The states of a supervisor, and the record in which it tells commands on its node what it does."""

import json
from enum import StrEnum
from typing import NamedTuple


class Mode(StrEnum):
    """The named states. Commands of other versions read these values, so they must not change."""

    UNFIT = "unfit"
    """No member is here, and the node could not start them."""
    STANDING_BY = "standing_by"
    ADOPTING = "adopting"
    """The members run without a role, and the node stands for it."""
    WITHDRAWING = "withdrawing"
    """The node leaves the role's queue."""
    AWAITING_LOCK = "awaiting_lock"
    """The node has the role, but earlier work may still be on another node."""
    RUNNING = "running"
    """The node has role and work lock. It starts the members, and judges them."""
    PINNED = "pinned"
    """The node has no deadline, and leaves the members to a person."""
    STOPPING = "stopping"
    BLOCKED = "blocked"
    """A stop has failed so far. The node keeps the work lock, and keeps trying."""
    RELEASING = "releasing"
    """No member is left to stop. The node gives back what it has."""
    HANDING_OVER = "handing_over"
    """The members are gone for a new line, whose program gets the role."""
    STOPPED = "stopped"
    """A person has stopped a member, so the node does not stand by."""
    LET_GO = "let_go"
    """The members run on without a role, until `polity service remove` has untied them."""
    ENDED = "ended"


class Record(NamedTuple):
    mode: Mode | None
    """None if a supervisor of another version is in a state that has no name here."""
    text: str = ""
    """The line of `systemctl status`. It is for people only."""
    seat: int = 1
    is_waiting: bool = False
    """Whether a quorum has given a standby a reason to wait, such as another holder."""
    left: str = ""
    """What a blocked stop has left."""
    is_unchecked: bool = False
    """Whether `left` only says that something does not answer."""
    has_held: bool = False
    """Whether this program has ever run the service. Only commands of earlier versions read this."""
    phase: str = ""
    """The `Phase` of the service while it is on this node. Earlier versions omit this and later fields."""
    why_not_up: str = ""
    up_since_s: float = 0.0
    """Since when the service has been up, by `time.monotonic`; 0 while it is not."""
    is_down: bool = False
    """See `WorkReport.is_down`."""
    failure: str = ""
    failed_s: float = 0.0
    """Why and when this program last stopped the service for a failure, by `time.monotonic`."""
    awaits_retry: bool = False
    """Whether the role is vacant, and this node only waits out the delay after a failed start."""
    has_pending_change: bool = False
    is_rolling_back: bool = False

    def encode(self) -> bytes:
        return json.dumps(self._asdict()).encode()

    @staticmethod
    def decode(data: bytes) -> "Record":
        """Undo `encode` of any version, and ignore the keys that this one lacks. Raises ValueError."""
        fields = json.loads(data)
        known = {name: fields[name] for name in Record._field_defaults if name in fields}
        mode = next((mode for mode in Mode if mode == fields.get("mode")), None)
        return Record(mode, **known)
