"""Checks that a file system is unmounted, and unmounts it: in every namespace, and never lazily."""

import errno
import os
import re
import signal
import stat
from collections.abc import Iterable
from contextlib import suppress

from polity_cli.errors import Unfit
from polity_cli.services.units.resources import cgroup, disks, mount_table
from polity_cli.services.units.resources.mount_table import MountEntry, Namespace, is_within
from polity_cli.system import processes, systemd
from polity_cli.system.log import logger

_SYSTEM_MOUNT_POINTS = re.compile(
    r"/(usr(/local)?|etc|run|tmp|var(/lib|/log|/tmp)?|(boot|efi|proc|sys|dev)(/.*)?)?"
)
_NO_DEVICE = (errno.ENOENT, errno.ENXIO, errno.ENODEV, errno.ENOMEDIUM)
_REFUSED_BY_DRBD = (errno.EMEDIUMTYPE, errno.EROFS, errno.ENODATA, errno.EAGAIN)
"""See `drbd_open`. Linux answers EBUSY for a mounted device before it asks the driver."""


class Mount:
    """A file system and its mount point. `device` is empty unless the mount has a block device to itself.

    `source` is any other origin, such as an image file, an NFS export or a ZFS dataset.
    """

    def __init__(self, point: str, device: str = "", source: str = "") -> None:
        self.point = point
        self.device = device
        self.source = source
        self._seen: frozenset[MountEntry] = frozenset()
        """The entries last seen at `point`. Copies of them may remain in other namespaces."""

    @staticmethod
    def of(unit: str) -> Mount:
        """Return the mount that a unit's files describe.

        systemd's own state is not used for the source, because for an active bind mount it shows the
        underlying disk. Raises Unfit.
        """
        settings = dict(systemd.settings(unit, "Mount"))
        point = systemd.show([unit], ["Where"])[0]["Where"]
        what = disks.path_of(settings.get("What", ""))
        if not what.startswith("/dev/"):
            is_bind = not {"bind", "rbind"}.isdisjoint(settings.get("Options", "").split(","))
            return Mount(point) if is_bind else Mount(point, source=what)
        mount = Mount(point, device=what)
        is_on_system_disk = any(
            map(is_system_mount_point, mount.points_of_device())
        )  # for example, a subvolume
        return Mount(point) if is_on_system_disk else mount

    @property
    def has_disk(self) -> bool:
        """Whether the file system is on a block device or an image, which a second mount damages."""
        return bool(self.device) or (self.source.startswith("/") and not self.source.startswith("//"))

    def points_of_device(self) -> list[str]:
        numbers = _device_numbers([self.device])
        return [entry.point for entry in mount_table.own_entries() if _is_on(entry, numbers)]

    def shares_device_with(self, other: Mount) -> bool:
        if self.source.startswith("/"):
            return self.source == other.source
        return bool(self.device) and os.path.realpath(self.device) == os.path.realpath(other.device)

    def record_if_mounted(self) -> bool:
        """Return whether anything is mounted, and record it to recognize its copies later. Raises OSError."""
        entries = [entry for entry in mount_table.own_entries() if entry.point == self.point]
        if not entries:
            return False
        self._seen = frozenset(entries)
        if self.source.startswith("/"):  # the kernel has resolved the links in the path of an image
            self.source = mount_table.images().get(entries[-1].source, self.source)
        return True

    def presence(self, *, is_thorough: bool = True) -> str:
        """Return evidence that the file system is in use here, or "" if there is none. Raises OSError.

        Only a thorough check reads the mount tables of all processes.
        """
        if self.record_if_mounted():
            return f"{self.point} is still mounted"
        for device in self._devices():
            if _is_busy(device):
                return f"{os.path.realpath(device)} of {self.point} is still in use"
        if not self.device and (is_thorough or self._seen):
            for namespace in mount_table.namespaces():
                if self._copies_in(namespace):
                    return f"{self.point} is still mounted in the namespace of process {namespace.pids[0]}"
        self._seen = frozenset()  # the kernel may now reuse these device numbers
        return ""

    def hides_files_of(self, pids: Iterable[int]) -> bool:
        """Return whether one of these processes uses files that the mount hides. Raises OSError."""
        hidden = mount_table.hidden_at(self.point, mount_table.own_entries())
        if hidden is None:
            return False
        used = (place for pid in pids for place in mount_table.locations_in_use(pid, self.point))
        return any(place.number == hidden.number and is_within(place.path, hidden.path) for place in used)

    def evict(self, signal_number: int | None) -> None:
        """Send this signal, if any, to the users of the file system, and try to unmount all its copies."""
        for namespace in mount_table.namespaces():
            points = self._copies_in(namespace)
            if points and signal_number is not None:
                users = [pid for pid in namespace.pids if _may_evict(pid, points)]
                logger.debug("sending signal %d to the users of %s: %s", signal_number, self.point, users)
                processes.signal_all(users, signal_number)
            for point in reversed(points):
                _try_to_unmount(point, namespace)

    def kill_users(self) -> None:
        """Send KILL to each user in any namespace, without touching a file system that may be frozen."""
        killed: set[int] = set()
        while users := self._users() - killed:
            processes.signal_all(users, signal.SIGKILL)
            killed |= users

    def _users(self) -> set[int]:
        users: set[int] = set()
        for namespace in mount_table.namespaces():
            if points := self._copies_in(namespace):
                users.update(pid for pid in namespace.pids if _may_evict(pid, points))
        return users

    def _devices(self) -> list[str]:
        if self.source.startswith("/"):
            return [device for device, image in mount_table.images().items() if image == self.source]
        return [self.device] if self.device else []

    def _copies_in(self, namespace: Namespace) -> list[str]:
        """Return the points at which a namespace has this file system."""
        numbers = _device_numbers(self._devices())
        return [
            entry.point
            for entry in namespace.entries
            if entry in self._seen or _is_on(entry, numbers) or self._has_same_source(entry)
        ]

    def _has_same_source(self, entry: MountEntry) -> bool:
        if not entry.comes_from(self.source):
            return False
        return entry.point == self.point or not self._is_source_shared()

    def _is_source_shared(self) -> bool:
        """Return whether the machine also mounts the source elsewhere. Such mounts must be left alone."""
        elsewhere = [entry for entry in mount_table.own_entries() if not is_within(entry.point, self.point)]
        return any(entry.comes_from(self.source) for entry in elsewhere)


def point_of(unit: str) -> str:
    """Return the Where= of a mount unit. It is derived from the name, so the unit need not exist."""
    escaped = os.fsencode(unit.removesuffix(".mount").replace("-", "/").lstrip("/"))
    return "/" + os.fsdecode(re.sub(rb"\\x([0-9a-f]{2})", lambda code: bytes([int(code[1], 16)]), escaped))


def is_system_mount_point(point: str) -> bool:
    """Return whether a mount point belongs to the operating system, such as /, /usr or /var."""
    return bool(_SYSTEM_MOUNT_POINTS.fullmatch(point))


def _is_busy(device: str) -> bool:
    """Return whether a block device is mounted in any namespace, even after a lazy unmount."""
    try:
        os.close(os.open(device, os.O_RDONLY | os.O_EXCL | os.O_NONBLOCK))
    except OSError as error:
        if error.errno == errno.EBUSY:
            return True
        if error.errno not in (*_NO_DEVICE, *_REFUSED_BY_DRBD):
            raise
    return False


def _is_on(entry: MountEntry, numbers: set[str]) -> bool:
    """Return whether a mount is on one of these devices. btrfs has its own numbers, so sources count too."""
    return entry.number in numbers or not numbers.isdisjoint(_device_numbers([entry.source]))


def _device_numbers(paths: list[str]) -> set[str]:
    """Return major:minor for those of the paths that are block devices."""
    numbers = set()
    for path in paths:
        if not path.startswith("/dev/"):
            continue
        with suppress(OSError):
            file_stat = os.stat(path)
            if stat.S_ISBLK(file_stat.st_mode):
                numbers.add(f"{os.major(file_stat.st_rdev)}:{os.minor(file_stat.st_rdev)}")
    return numbers


def _may_evict(pid: int, points: list[str]) -> bool:
    if pid in (1, os.getpid()):
        return False
    is_user = any(is_within(path, point) for path in mount_table.paths_in_use(pid) for point in points)
    return is_user and not cgroup.is_stop_command(pid)


def _try_to_unmount(point: str, namespace: Namespace) -> None:
    try:
        systemd.run("umount", "--no-canonicalize", "--recursive", f"--namespace={namespace.pids[0]}", point)
    except Unfit as error:
        logger.debug("%s", error)
