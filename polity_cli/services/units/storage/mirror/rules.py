"""Defines the rules that prevent a service from starting on a stale DRBD replica.

The rules are pure, and tests/proofs/mirror/model.py model-checks them. For each mirror the voters store a
*mark*, which records either that both replicas are up to date, or which one is. When a primary loses its
peer, DRBD suspends its writes until the mark names that replica.

Each change has three steps: read the mark, *then* observe DRBD, and write only if the mark still has the term
that was read. Every write begins a new term, even if the value is unchanged, which invalidates all other
writes to the mark that are in flight.
"""

from enum import Enum, StrEnum, auto
from typing import NamedTuple


class Current(Enum):
    """Which replicas have all acknowledged writes according to the mark, from one node's point of view."""

    BOTH = auto()
    QUESTIONED = auto()
    """Like BOTH, and the secondary waits for the primary to confirm that."""
    OWN = auto()
    OTHER = auto()
    """The mark names a disk of another node."""
    UNCONFIRMED = auto()
    """The mark names this node, but the attached disk has a different or unknown ID.

    Either the current disk was removed, or the stored mark has had the wrong ID since a disk
    replacement. Only the operator can tell which.
    """
    ACCEPTED = auto()
    """An operator has chosen this copy, and has accepted the loss of what it lacks."""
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
    """What DRBD shows on this node. It notices a lost link only after a timeout."""

    link: MirrorLink = MirrorLink.DOWN
    disk: DiskState = DiskState.DISKLESS
    peer_disk: DiskState = DiskState.UNKNOWN
    is_primary: bool = False
    is_peer_primary: bool = False
    is_frozen: bool = False
    synced_percent: int = 0
    """The progress of a resync."""
    was_proven: bool = False
    """Whether the supervisor has confirmed `is_proven`, and the disk has been up to date ever since."""
    has_asked: bool = False
    """Whether the supervisor has written QUESTIONED, and the disk has been up to date ever since."""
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
        """Whether the disk has consistent data, however old."""
        return self.disk in (DiskState.UP_TO_DATE, DiskState.CONSISTENT, DiskState.OUTDATED)

    @property
    def sees_peer_disk(self) -> bool:
        """Whether DRBD has compared the replicas. If the peer is diskless, it reports any as up to date."""
        return self.is_connected and self.peer_disk is not DiskState.DISKLESS

    @property
    def is_proven(self) -> bool:
        """Whether the state UpToDate can be trusted. Any handshake sets that state, even a failed one."""
        knows_peer_disk = self.peer_disk not in (DiskState.UNKNOWN, DiskState.DISKLESS)
        return self.is_up_to_date and (self.was_proven or self.is_primary or knows_peer_disk)


def needs_answer(replica: ReplicaState) -> bool:
    """Return whether the primary has to confirm, through the mark, that this replica is up to date.

    The last packet of a resync can be lost. The primary then considers this replica incomplete, and does not
    suspend writes when it loses the link. Without a quorum, it cannot update the mark either.
    """
    return replica.is_peer_primary and not replica.was_proven


def is_answered(current: Current, replica: ReplicaState) -> bool:
    """Return whether the peer has confirmed that this replica is up to date, after this node asked."""
    return replica.has_asked and current is Current.BOTH


def may_work_alone(current: Current, replica: ReplicaState) -> bool:
    """Return whether this replica may be recorded in the mark as the only current one.

    A failed disk falls behind immediately, but the mark is updated only later, and only if the primary
    survives. Such a disk comes back as Consistent, like any disk after a boot, so that state is never enough.
    """
    if current is Current.UNCONFIRMED:
        # The mark already excludes the peer, and a primary cannot switch to a disk with other data.
        return replica.is_primary and replica.is_up_to_date
    return replica.is_proven and current not in (Current.OTHER, Current.UNKNOWN)


def may_promote(current: Current, replica: ReplicaState) -> bool:
    """Return whether this replica may become the primary.

    DRBD does not ask the handler if its peer is diskless, or if it remembers that peer as outdated.
    """
    if current is Current.UNCONFIRMED:
        return False
    if current is Current.ACCEPTED:
        return replica.is_usable
    if current is Current.UNKNOWN:
        return replica.is_up_to_date and replica.sees_peer_disk
    if current is Current.OWN and replica.is_connected:
        return replica.is_up_to_date
    return may_work_alone(current, replica)


def next_mark(current: Current, replica: ReplicaState, *, is_working: bool) -> Current | None:
    """Return the value that this node should write to the mark, if any.

    `is_working` means that the node holds the work lock.
    """
    serves = is_working and replica.is_primary
    if current is Current.OTHER:  # this node may still show a link that the peer already knows to be lost
        return None
    if current is Current.UNCONFIRMED:
        return None
    if current is Current.UNKNOWN and not (serves and replica.sees_peer_disk):
        return None
    if replica.is_in_sync or (serves and replica.is_peer_up_to_date):
        if current is Current.ACCEPTED:  # releasing the mark must not overtake a forced promotion
            return Current.OWN
        if current in (Current.OWN, Current.UNKNOWN) or (
            current is Current.QUESTIONED and replica.is_primary
        ):
            return Current.BOTH
        return Current.QUESTIONED if needs_answer(replica) and not replica.has_asked else None
    # No handler is called if the other disk fails, or if the secondary disconnects cleanly.
    gets_writes = (serves and not replica.is_frozen) or replica.is_peer_primary
    if replica.is_up_to_date and gets_writes and current is not Current.OWN:
        return Current.OWN
    return None


def must_discard(current: Current, replica: ReplicaState, peer: PeerCopy) -> bool:
    """Return whether this node gives up its own changes if DRBD finds a split brain."""
    return current is Current.OTHER and peer is PeerCopy.CURRENT and not replica.is_primary


def must_keep_apart(current: Current, replica: ReplicaState, peer: PeerCopy) -> bool:
    """Return whether the nodes must not connect, because nobody knows which of their copies is better."""
    return replica.is_usable and (current is Current.UNCONFIRMED or peer is PeerCopy.UNCONFIRMED)


def may_preempt(current: Current, replica: ReplicaState) -> bool:
    """Return whether the node with the work lock may cut the link to a peer that stays primary."""
    return replica.is_peer_primary and replica.was_proven and may_work_alone(current, replica)


def must_disconnect(replica: ReplicaState) -> bool:
    """Return whether a primary must stop trying to connect to its peer before it is demoted.

    DRBD resumes the writes of a stale primary that connects to a diskless secondary.
    """
    return replica.disk is DiskState.DISKLESS and replica.link is MirrorLink.CONNECTING


def must_stop(current: Current, replica: ReplicaState) -> bool:
    """Return whether the service cannot continue on this replica."""
    if not replica.is_primary or not (replica.is_up_to_date or replica.is_peer_up_to_date):
        return True
    if replica.is_peer_up_to_date:
        return False
    return current is Current.OTHER or (current is Current.UNKNOWN and replica.is_frozen)
