"""What a node reports of its half of a mirrored disk."""

from enum import StrEnum

from polity_cli.wire.fence import Fence
from polity_cli.wire.report import WorkReport


class MirrorState(StrEnum):
    """The values of `WorkReport.mirror_state`, the most telling first."""

    FROZEN = "frozen"
    DOWN = "down"
    DISKLESS = "diskless"
    PEER_DISKLESS = "peer_diskless"
    DISCONNECTED = "disconnected"
    RECEIVING = "receiving"
    SENDING = "sending"
    INCOMPLETE = "incomplete"
    IN_SYNC = "in_sync"


def has_mirror(work: WorkReport) -> bool:
    """Return whether a supervisor keeps these facts current."""
    return bool(work.mirror) and work.fence == Fence.DISK and work.is_running


def has_only_copy(node: str, work: WorkReport) -> bool:
    """Return whether the other half lacks writes that this node has."""
    is_ahead = work.mirror_state in (MirrorState.SENDING, MirrorState.PEER_DISKLESS)
    return has_mirror(work) and (is_ahead or work.only_copy_on == node)
