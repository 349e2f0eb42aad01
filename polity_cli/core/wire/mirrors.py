"""Defines what a node reports about its replica of a DRBD mirror."""

from collections.abc import Iterable
from enum import StrEnum

from polity_cli.core.wire.fence import Fence
from polity_cli.core.wire.report import WorkReport


class MirrorState(StrEnum):
    """The values of `WorkReport.mirror_state`, the most significant first."""

    FROZEN = "frozen"
    DOWN = "down"
    DISKLESS = "diskless"
    PEER_DISKLESS = "peer_diskless"
    DISCONNECTED = "disconnected"
    RECEIVING = "receiving"
    SENDING = "sending"
    INCOMPLETE = "incomplete"
    IN_SYNC = "in_sync"


class DiskMatch(StrEnum):
    """Whether a node has the disk that the voters have recorded as the only current copy."""

    CONFIRMED = "confirmed"
    UNCONFIRMED = "unconfirmed"
    """The record names this node, but its attached disk has a different or unknown ID."""
    NOT_NAMED = "not_named"


def has_mirror(work: WorkReport) -> bool:
    """Return whether the service has a DRBD mirror whose state a running supervisor reports."""
    return bool(work.mirror) and work.fence == Fence.DISK and work.is_running


def has_only_copy(node: str, work: WorkReport) -> bool:
    """Return whether the other replica lacks writes that this node has."""
    is_ahead = work.mirror_state in (MirrorState.SENDING, MirrorState.PEER_DISKLESS)
    return has_mirror(work) and (is_ahead or work.only_copy_on == node)


def out_of_sync_warning(works: Iterable[WorkReport]) -> str:
    """Return a warning if the nodes' reports of one role show that its two copies differ, or else ""."""
    worst = max(filter(has_mirror, works), key=lambda work: work.mirror_out_of_sync_kib, default=None)
    if worst is None or not worst.mirror_out_of_sync_kib:
        return ""
    return (
        f"the mirror {worst.mirror} of {worst.role} has {worst.mirror_out_of_sync_kib:,} KiB out of sync, "
        "so the service reads different data in those blocks after a failover or switchover"
    )
