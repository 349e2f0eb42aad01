"""Checks that a file system is unmounted, and unmounts it: in every namespace, and never lazily.

This reads only /proc, because a look into the file system itself would hang with its disk.
"""

import errno
import os
import re
import stat
from collections.abc import Iterator
from contextlib import suppress
from typing import NamedTuple

from polity_cli.errors import Unfit
from polity_cli.system import processes, systemd
from polity_cli.units import cgroup

_SYSTEM = re.compile(r"/(usr(/local)?|etc|run|tmp|var(/lib|/log|/tmp)?|(boot|efi|proc|sys|dev)(/.*)?)?")
_NO_DISK = (errno.ENOENT, errno.ENXIO, errno.ENODEV, errno.ENOMEDIUM, errno.EMEDIUMTYPE, errno.EROFS)
"""A standby may lack the device, or may not open it, as with DRBD."""


class Entry(NamedTuple):
    """A line of mountinfo, see proc(5)."""

    number: str
    root: str
    point: str
    source: str


class Mount(NamedTuple):
    """`device` is empty unless the mount has a block device to itself."""

    point: str
    device: str = ""

    @staticmethod
    def of(unit: str) -> "Mount":
        """Read the unit's files: for an active bind mount, systemd shows the disk below it. Raises Unfit."""
        settings = dict(systemd.settings(unit, "Mount"))
        what = settings.get("What", "")
        if tag := re.fullmatch(r'((?:PART)?(?:UUID|LABEL))="?(.*?)"?', what):
            what = f"/dev/disk/by-{tag[1].lower()}/{tag[2]}"
        mount = Mount(systemd.show([unit], ["Where"])[0]["Where"], what if what.startswith("/dev/") else "")
        # A subvolume of the system's own disk.
        is_shared = any(map(is_of_the_system, mount.points_of_device()))
        return Mount(mount.point) if is_shared else mount

    def points_of_device(self) -> list[str]:
        return [entry.point for entry in _entries("self") if self._is_on_device(entry)]

    def shares_device_with(self, other: "Mount") -> bool:
        return bool(self.device) and os.path.realpath(self.device) == os.path.realpath(other.device)

    def presence(self) -> str:
        """What shows that the file system is still in use here; "" if nothing does. Raises OSError."""
        if any(entry.point == self.point for entry in _entries("self")):
            return f"{self.point} is still mounted"
        try:
            if self.device:
                os.close(os.open(self.device, os.O_RDONLY | os.O_EXCL | os.O_NONBLOCK))
        except OSError as error:
            if error.errno == errno.EBUSY:
                return f"{os.path.realpath(self.device)} of {self.point} is still in use"
            if error.errno not in _NO_DISK:
                raise
        return ""

    def evict(self, number: int) -> None:
        """Send this signal to the processes that use the file system, and try to unmount all its copies."""
        own = {entry[:3] for entry in _entries("self") if entry.point == self.point}
        for pids in _by_namespace():
            with suppress(OSError):  # the namespace has just ended
                copies = [it.point for it in _entries(pids[0]) if it[:3] in own or self._is_on_device(it)]
                users = {int(pid) for pid in pids if copies and _uses(pid, copies)} - {1, os.getpid()}
                processes.signal_all((pid for pid in users if not cgroup.is_stop_command(pid)), number)
                for point in reversed(copies):
                    with suppress(Unfit):
                        systemd.run(
                            "umount", "--no-canonicalize", "--recursive", "--namespace", pids[0], point
                        )

    def _is_on_device(self, entry: Entry) -> bool:
        """btrfs shows a number of its own, so the source counts too."""
        if not (number := _number_of(self.device)):
            return False
        return number in (entry.number, _number_of(entry.source))


def is_of_the_system(point: str) -> bool:
    return bool(_SYSTEM.fullmatch(point))


def _number_of(path: str) -> str:
    with suppress(OSError):
        if path.startswith("/dev/") and stat.S_ISBLK((found := os.stat(path)).st_mode):
            return f"{os.major(found.st_rdev)}:{os.minor(found.st_rdev)}"
    return ""


def _entries(pid: str) -> Iterator[Entry]:
    with open(f"/proc/{pid}/mountinfo", errors="surrogateescape") as file:
        for line in file:
            words = [re.sub(r"\\([0-7]{3})", lambda it: chr(int(it[1], 8)), word) for word in line.split(" ")]
            yield Entry(words[2], words[3], words[4], words[words.index("-") + 2])


def _by_namespace() -> list[list[str]]:
    """The oldest process comes first, which is the least likely to have changed its root."""
    found: dict[str, list[str]] = {}
    for pid in sorted(filter(str.isdecimal, os.listdir("/proc")), key=int):
        with suppress(OSError):
            found.setdefault(os.readlink(f"/proc/{pid}/ns/mnt"), []).append(pid)
    return list(found.values())


def _uses(pid: str, points: list[str]) -> bool:
    paths, links = [], ["cwd", "root", "exe"]
    with suppress(OSError), open(f"/proc/{pid}/maps", errors="surrogateescape") as maps:
        links += [f"fd/{fd}" for fd in os.listdir(f"/proc/{pid}/fd")]
        paths += [line.rstrip("\n").split(maxsplit=5)[-1] for line in maps]
    for link in links:
        with suppress(OSError):
            paths.append(os.readlink(f"/proc/{pid}/{link}"))
    folders = tuple(f"{point.rstrip('/')}/" for point in points)
    return any(f"{path}/".startswith(folders) for path in paths)
