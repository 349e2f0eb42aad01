"""Defines the rules that prevent a service from starting on a stale DRBD replica.

The rules are pure, and tests/mirror/model.py model-checks them. For each mirror the voters store a *mark*,
which records either that both replicas are up to date, or which one is. When a primary loses its peer, DRBD
suspends its writes until the mark names that replica.

Each change has three steps: read the mark, *then* observe DRBD, and write only if the mark still has the term
that was read. Every write begins a new term, even if the value is unchanged, which invalidates all other
writes to the mark that are in flight.
"""

from enum import Enum, StrEnum, auto
from typing import NamedTuple


class Current(Enum):
    """Which copies have all confirmed writes, as the mark tells one half."""

    BOTH = auto()
    QUESTIONED = auto()
    """Like BOTH, and the secondary waits for the primary to confirm that."""
    OWN = auto()
    OTHER = auto()
    """The mark names a disk of another node."""
    UNCONFIRMED = auto()
    """The mark names this node, but the attached disk has a different or unknown ID.

    Either the current disk was removed, or the mark was written with the wrong ID, as version 0.3.0 did
    after a disk replacement. Only the operator can tell which.
    """
    ACCEPTED = auto()
    """A person has chosen this copy, and has accepted the loss of what it lacks."""
    UNKNOWN = auto()
    """The mirror is new to these voters, or a rescue may have lost a change of the mark."""


class PeerCopy(Enum):
    """Whether the peer that the mark names still has the disk that the mark names."""

    CURRENT = auto()
    UNCONFIRMED = auto()
    UNKNOWN = auto()


class MirrorLink(Enum):
    DOWN = auto()
    """The resource is not up."""
    STANDALONE = auto()
    """DRBD does not try to connect, as after a split brain."""
    CONNECTING = auto()
    CONNECTED = auto()


class DiskState(StrEnum):
    """DRBD's names, see drbdsetup(8)."""

    UP_TO_DATE = "UpToDate"
    CONSISTENT = "Consistent"
    OUTDATED = "Outdated"
    INCONSISTENT = "Inconsistent"
    DISKLESS = "Diskless"
    UNKNOWN = "DUnknown"


class ReplicaState(NamedTuple):
    """What DRBD shows on this node. It notices a lost link only after a time-out."""

    link: MirrorLink = MirrorLink.DOWN
    disk: DiskState = DiskState.DISKLESS
    peer_disk: DiskState = DiskState.UNKNOWN
    is_primary: bool = False
    is_peer_primary: bool = False
    is_frozen: bool = False
    synced_percent: int = 0
    """The progress of a resync."""
    was_proven: bool = False
    """Whether the supervisor has had a proof of `is_proven`, and the disk has been up to date ever since."""
    has_asked: bool = False
    """Whether it has written QUESTIONED, and the disk has been up to date ever since."""
    out_of_sync_kib: int = 0
    """The data that DRBD knows to differ although both disks are up to date."""
    is_sending_bitmap: bool = False
    """Whether this node is telling its peer which blocks a resync will copy."""

    @property
    def is_connected(self) -> bool:
        return self.link is MirrorLink.CONNECTED

    @property
    def is_up_to_date(self) -> bool:
        return self.disk is DiskState.UP_TO_DATE

    @property
    def is_peer_up_to_date(self) -> bool:
        return self.peer_disk is DiskState.UP_TO_DATE

    @property
    def is_in_sync(self) -> bool:
        return self.is_up_to_date and self.is_peer_up_to_date

    @property
    def is_usable(self) -> bool:
        """Whether the disk has the data of one moment, however old."""
        return self.disk in (DiskState.UP_TO_DATE, DiskState.CONSISTENT, DiskState.OUTDATED)

    @property
    def sees_peer_disk(self) -> bool:
        """Whether DRBD has compared the copies. Beside a diskless peer, it calls any copy up to date."""
        return self.is_connected and self.peer_disk is not DiskState.DISKLESS

    @property
    def is_proven(self) -> bool:
        """Whether "up to date" can be believed. Any handshake gives a disk that state, even a failed one."""
        knows_peer_disk = self.peer_disk not in (DiskState.UNKNOWN, DiskState.DISKLESS)
        return self.is_up_to_date and (self.was_proven or self.is_primary or knows_peer_disk)


def needs_answer(half: ReplicaState) -> bool:
    """Return whether only the primary can prove this copy, by an answer in the mark.

    The last packet of a resync can be lost. The primary then takes this copy for incomplete, and freezes
    nothing when it loses the link. Without a quorum, it cannot take the mark either.
    """
    return half.is_peer_primary and not half.was_proven


def is_answered(current: Current, half: ReplicaState) -> bool:
    """Return whether the other half has seen this copy up to date, after this half has."""
    return half.has_asked and current is Current.BOTH


def may_work_alone(current: Current, half: ReplicaState) -> bool:
    """Return whether this half may win the mark.

    A failed disk falls behind at once, and the mark follows later, if the primary lives that long. Such a
    disk returns as Consistent, as any disk does after a boot. So that state is never enough.
    """
    if current is Current.UNCONFIRMED:
        # The mark already excludes the peer, and a primary cannot switch to a disk with other data.
        return half.is_primary and half.is_up_to_date
    return half.is_proven and current not in (Current.OTHER, Current.UNKNOWN)


def may_promote(current: Current, half: ReplicaState) -> bool:
    """Return whether this half may become the primary.

    DRBD does not ask the handler if its peer is diskless, or if it remembers that peer as outdated.
    """
    if current is Current.UNCONFIRMED:
        return False
    if current is Current.ACCEPTED:
        return half.is_usable
    if current is Current.UNKNOWN:
        return half.is_up_to_date and half.sees_peer_disk
    if current is Current.OWN and half.is_connected:
        return half.is_up_to_date
    return may_work_alone(current, half)


def next_mark(current: Current, half: ReplicaState, *, is_working: bool) -> Current | None:
    """Return what this half should write, if anything. `is_working` says that it has the work lock."""
    serves = is_working and half.is_primary
    if current is Current.OTHER:  # this half may still show a link whose loss the other has acted on
        return None
    if current is Current.UNCONFIRMED:
        return None
    if current is Current.UNKNOWN and not (serves and half.sees_peer_disk):
        return None
    if half.is_in_sync or (serves and half.is_peer_up_to_date):
        if current is Current.ACCEPTED:  # a release must not overtake a promotion by force
            return Current.OWN
        if current in (Current.OWN, Current.UNKNOWN) or (current is Current.QUESTIONED and half.is_primary):
            return Current.BOTH
        return Current.QUESTIONED if needs_answer(half) and not half.has_asked else None
    # No handler is called if the other disk fails, or if the secondary leaves in order.
    gets_writes = (serves and not half.is_frozen) or half.is_peer_primary
    if half.is_up_to_date and gets_writes and current is not Current.OWN:
        return Current.OWN
    return None


def must_discard(current: Current, half: ReplicaState, peer: PeerCopy) -> bool:
    """Return whether this node gives up its own changes if DRBD finds a split brain."""
    return current is Current.OTHER and peer is PeerCopy.CURRENT and not half.is_primary


def must_keep_apart(current: Current, half: ReplicaState, peer: PeerCopy) -> bool:
    """Return whether the nodes must not connect, because nobody knows which of their copies is better.

    Connecting without discarding is not enough, since a peer on version 0.3.0 discards its own data.
    """
    return half.is_usable and (current is Current.UNCONFIRMED or peer is PeerCopy.UNCONFIRMED)


def may_preempt(current: Current, half: ReplicaState) -> bool:
    """Return whether the node with the work lock may cut the link to a peer that stays primary."""
    return half.is_peer_primary and half.was_proven and may_work_alone(current, half)


def must_disconnect(half: ReplicaState) -> bool:
    """Return whether a primary must stop calling its peer before it is demoted.

    DRBD thaws a stale primary that meets a diskless secondary.
    """
    return half.disk is DiskState.DISKLESS and half.link is MirrorLink.CONNECTING


def must_stop(current: Current, half: ReplicaState) -> bool:
    """Return whether the work on this half cannot go on."""
    if not half.is_primary or not (half.is_up_to_date or half.is_peer_up_to_date):
        return True
    if half.is_peer_up_to_date:
        return False
    return current is Current.OTHER or (current is Current.UNKNOWN and half.is_frozen)
