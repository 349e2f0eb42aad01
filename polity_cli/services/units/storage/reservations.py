"""Uses SCSI reservations to make the holder of the work lock the only node that can write to a disk.

A reserved disk accepts writes and key removals only from paths with a registered key. A node therefore:

1. registers a key that no earlier term has used;
2. reads the other keys;
3. only then has a quorum confirm its lock, which proves that those keys belong to earlier holders;
4. removes those keys, and reserves the disk;
5. verifies that it has the reservation and the only key, and otherwise returns to step 2.

A node may be paused between any two steps. If it loses the lock before step 3, it removes no key. If it loses
the lock later, it does not know its successor's key, and the successor removes this node's key.

A disk cannot refuse step 1. While the file system is mounted, that step could let stale writes through, so it
is both preceded and followed by a confirmation of the lock and a read of the reservation.
"""

import hashlib
from contextlib import suppress
from typing import NamedTuple

from polity_cli.core.consensus.names import composed
from polity_cli.errors import PolityError, Unfit
from polity_cli.services.units.storage.interface import Access
from polity_cli.services.units.storage.scsi import Conflict, Reservation, ScsiDisk
from polity_cli.system.manual import manual_page

_MAX_ATTEMPTS = 5
"""The maximum number of attempts. Each former holder that resumes during an attempt may require another."""


class ReservationTaken(Unfit):
    """The disk is reserved by a node, role or program that this node must not preempt."""


class Key(NamedTuple):
    """A reservation key, with 24 bits for the role, 24 for the node, and 16 for the term.

    Disks store these keys, so the layout must not change.
    """

    role: int
    node: int
    term: int

    @staticmethod
    def of(role: str, node: str = "", term: int = 0) -> Key:
        return Key(_digest(role), _digest(node), term & 0xFFFF)

    @staticmethod
    def decode(number: int) -> Key:
        return Key(number >> 40, (number >> 16) & 0xFFFFFF, number & 0xFFFF)

    @property
    def number(self) -> int:
        return self.role << 40 | self.node << 16 | self.term

    def shares_role(self, reservation: Reservation) -> bool:
        return reservation.has_own_type and Key.decode(reservation.key).role == self.role

    def shares_node(self, reservation: Reservation) -> bool:
        return self.shares_role(reservation) and Key.decode(reservation.key).node == self.node


def _digest(name: str) -> int:
    return int.from_bytes(hashlib.sha256(composed(name).encode()).digest()[:3])


def reservation_of_role(disk: ScsiDisk, key: Key) -> Reservation | None:
    """Return the disk's reservation.

    Raises ReservationTaken if it belongs to another role or program, which this role's work lock does not
    cover.
    """
    reservation = disk.reservation()
    if reservation is not None and not key.shares_role(reservation):
        raise ReservationTaken(
            f"{disk.path} is reserved by another role or program, with the key {reservation.key:#x}",
            hint="give each role a whole disk; if no machine uses the disk any more, "
            f'see "Freeing a disk" in {manual_page("guides/disk-fence.md")}',
        )
    return reservation


def reservation_of_node(disk: ScsiDisk, key: Key) -> Reservation | None:
    """Return the disk's reservation.

    Raises ReservationTaken if it belongs to another node, which may have written to the disk while it was
    mounted here.
    """
    reservation = reservation_of_role(disk, key)
    if reservation is not None and not key.shares_node(reservation):
        raise ReservationTaken(
            f"another node has reserved {disk.path}",
            hint="polity stops the service and unmounts the disk on this node; "
            "check the result with `polity status`",
        )
    return reservation


def take(disk: ScsiDisk, key: Key, access: Access) -> None:
    """Reserve a disk that is not in use on this node. Raises PolityError."""
    reservation_of_role(disk, key)
    try:
        disk.register(key.number)
        shut_out_others(disk, key, access)
        restore_blocked_paths(disk, key, access)
    except PolityError:
        withdraw(disk, key)
        raise


def is_held(disk: ScsiDisk, key: Key) -> bool:
    """Return whether this node, and no other, can write. Raises ReservationTaken, Unfit."""
    reservation = reservation_of_node(disk, key)
    return reservation is not None and disk.keys() == {reservation.key} and not disk.blocked_paths()


def take_in_use(disk: ScsiDisk, key: Key, access: Access) -> None:
    """Reserve a mounted disk, for a node that has held the work lock throughout. Raises PolityError."""
    if reservation := reservation_of_node(disk, key):
        key = Key.decode(reservation.key)  # a pin gives the lock new terms
    try:
        if not disk.is_registered(key.number):
            register_in_use(disk, key, access)
        shut_out_others(disk, key, access)
        restore_blocked_paths(disk, key, access)
    except PolityError:
        withdraw(disk, key)
        raise


def register_in_use(disk: ScsiDisk, key: Key, access: Access) -> None:
    access.confirm()
    reservation_of_node(disk, key)
    disk.register(key.number)
    reservation_of_node(disk, key)


def restore_blocked_paths(disk: ScsiDisk, key: Key, access: Access) -> None:
    """Register again on the paths that cannot write although this node has the reservation.

    LIO tracks write access per initiator and portal group. Removing the key of this node's previous session
    therefore also blocks its new session, and only a new registration lifts that. The path that holds the
    reservation is never blocked, so the disk stays reserved.
    """
    blocked = disk.blocked_paths()
    if not blocked:
        return
    disk.unregister(key.number, blocked)
    register_in_use(disk, key, access)
    shut_out_others(disk, key, access)
    if blocked := disk.blocked_paths():
        raise Unfit(
            f"this node has reserved {disk.path}, but cannot write through {', '.join(blocked)}",
            hint=f"`sg_persist --read-full-status {blocked[0]}` shows which paths are registered",
        )


def shut_out_others(disk: ScsiDisk, key: Key, access: Access) -> None:
    """Remove the keys of earlier holders, and reserve the disk: steps 2 to 5 above."""
    for _ in range(_MAX_ATTEMPTS):
        others = confirmed_competitors(disk, key, access)
        with suppress(Conflict):  # a key has gone meanwhile, perhaps this node's
            for other in in_removal_order(disk, others):
                disk.preempt(key.number, other)
            if disk.reservation() is None:
                disk.reserve(key.number)
        if is_exclusive(disk, key):
            return
    raise Unfit(
        f"{disk.path} does not keep the reservation of this node",
        hint=f"`sg_persist -k {disk.path}` shows whether another machine keeps registering",
    )


def confirmed_competitors(disk: ScsiDisk, key: Key, access: Access) -> set[int]:
    others = disk.keys() - {key.number}
    access.confirm()
    return others


def in_removal_order(disk: ScsiDisk, others: set[int]) -> list[int]:
    """Put the reservation's key first. Until a path has the reservation, LIO may block it after a removal."""
    reservation = disk.reservation() if len(others) > 1 else None
    if reservation is None or reservation.key not in others:
        return sorted(others)
    return [reservation.key, *sorted(others - {reservation.key})]


def is_exclusive(disk: ScsiDisk, key: Key) -> bool:
    """Return whether this node has the reservation and the only key.

    The keys are read last. A node that registers after that sees this reservation, and withdraws.
    """
    return disk.reservation() == Reservation(key.number, has_own_type=True) and disk.keys() == {key.number}


def withdraw(disk: ScsiDisk, key: Key) -> None:
    """Remove this node's key, unless that would release the reservation and let every node write."""
    with suppress(Unfit):  # the holder's next check removes the key
        reservation = disk.reservation()
        if reservation is None or reservation.key != key.number:
            disk.unregister(key.number)
