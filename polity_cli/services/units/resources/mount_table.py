"""Reads what is mounted in each namespace, and which processes use it.

This reads only /proc and /sys, because access to a file system itself would hang with its disk.
"""

import glob
import os
import re
from contextlib import suppress
from typing import NamedTuple

_IN_MEMORY = ("tmpfs", "ramfs", "overlay")


class MountLocation(NamedTuple):
    """A file system's device number, and a path from its root. These are the same in every namespace."""

    number: str
    path: str


class MountEntry(NamedTuple):
    """A line of mountinfo, see proc(5)."""

    number: str
    root: str
    point: str
    type: str
    source: str

    def place_of(self, path: str) -> MountLocation:
        """Return where a path leads through this mount."""
        inner = os.path.relpath(path, self.point)
        return MountLocation(self.number, os.path.normpath(os.path.join(self.root, inner)))

    def comes_from(self, source: str) -> bool:
        """Return whether this is a mount of that export or dataset.

        A source that is only a label, such as that of a tmpfs, never matches.
        """
        labels = ("", "none", "/dev/fuse", *self.type.split("."))
        if self.type in _IN_MEMORY or source in labels:
            return False
        if self.type.startswith("nfs"):  # for a bind mount of a folder, NFS shows the folder's whole path
            return is_within(self.source, source)
        return self.source == source


class Namespace(NamedTuple):
    """A mount namespace. The `entries` are as the first of `pids` sees them."""

    pids: list[int]
    entries: list[MountEntry]


def own_entries() -> list[MountEntry]:
    """Return the mounts that this process sees. Raises OSError."""
    return _entries("self")


def type_and_options(point: str) -> tuple[str, set[str]] | None:
    """Return the type of the file system at `point`, with the options of both its mount and its superblock.

    Returns None if nothing is mounted there. Raises OSError.
    """
    with open("/proc/self/mountinfo", errors="surrogateescape") as file:
        lines = file.readlines()
    for line in reversed(lines):
        entry = _parse(line)
        if entry.point == point:
            fields = line.rstrip("\n").split(" ")
            return entry.type, {*fields[5].split(","), *fields[-1].split(",")}
    return None


def namespaces() -> list[Namespace]:
    """Return each mount namespace that has a process. Raises OSError."""
    pids_by_namespace: dict[str, list[int]] = {}
    # The oldest process is the least likely to have changed its root.
    for pid in sorted(int(name) for name in os.listdir("/proc") if name.isdecimal()):
        with suppress(OSError):
            pids_by_namespace.setdefault(os.readlink(f"/proc/{pid}/ns/mnt"), []).append(pid)
    result = []
    for pids in pids_by_namespace.values():
        for index, pid in enumerate(pids):
            with suppress(OSError):  # the process has just ended
                result.append(Namespace(pids[index:], _entries(pid)))
                break
    return result


def images() -> dict[str, str]:
    """Return the file behind each loop device."""
    result = {}
    for path in glob.glob("/sys/block/loop*/loop/backing_file"):
        name = path.split("/")[3]
        with suppress(OSError), open(path, errors="surrogateescape") as file:
            result[f"/dev/{name}"] = file.read().removesuffix("\n").removesuffix(" (deleted)")
    return result


def paths_in_use(pid: int) -> list[str]:
    """Return the files and folders that a process keeps busy."""
    paths = []
    links = ["cwd", "root", "exe"]
    with suppress(OSError), open(f"/proc/{pid}/maps", errors="surrogateescape") as maps:
        links += [f"fd/{fd}" for fd in os.listdir(f"/proc/{pid}/fd")]
        paths += [line.rstrip("\n").split(maxsplit=5)[-1] for line in maps]
    for link in links:
        with suppress(OSError):
            paths.append(os.readlink(f"/proc/{pid}/{link}"))
    return paths


def hidden_at(point: str, entries: list[MountEntry]) -> MountLocation | None:
    """Return the folder that a mount at this point hides, or None if nothing is hidden."""
    on_top = [entry for entry in entries if entry.point == point]
    around = [entry for entry in entries if entry.point != point and is_within(point, entry.point)]
    if not on_top or not around:
        return None
    parent = max(reversed(around), key=lambda entry: len(entry.point))
    hidden = parent.place_of(point)
    is_bound_to_itself = hidden == on_top[-1].place_of(point)
    return None if is_bound_to_itself else hidden


def locations_in_use(pid: int, folder: str) -> list[MountLocation]:
    """Return the open files and the working folder that a process has within a folder, unless deleted."""
    try:
        with open(f"/proc/{pid}/mountinfo", errors="surrogateescape") as file:
            entries = {line.partition(" ")[0]: _parse(line) for line in file}
        links = ["cwd", *(f"fd/{fd}" for fd in os.listdir(f"/proc/{pid}/fd"))]
    except OSError:  # the process has ended
        return []
    places = []
    for link in links:
        with suppress(OSError):
            if is_within(os.readlink(f"/proc/{pid}/{link}"), folder):
                path, mount_id = _path_and_mount_id(f"/proc/{pid}/{link}")
                if mount_id in entries and not path.endswith(" (deleted)"):
                    places.append(entries[mount_id].place_of(path))
    return places


def _path_and_mount_id(link: str) -> tuple[str, str]:
    """Return the path and mount ID behind a link in /proc.

    Both are read from a new descriptor, because the process may reuse its own at any time.
    """
    fd = os.open(link, os.O_PATH)  # this does not open the file itself
    try:
        with open(f"/proc/self/fdinfo/{fd}") as file:
            fields = file.read().split()
        return os.readlink(f"/proc/self/fd/{fd}"), fields[fields.index("mnt_id:") + 1]
    finally:
        os.close(fd)


def is_within(path: str, folder: str) -> bool:
    return f"{path}/".startswith(f"{folder.rstrip('/')}/")


def _entries(pid: int | str) -> list[MountEntry]:
    with open(f"/proc/{pid}/mountinfo", errors="surrogateescape") as file:
        return [_parse(line) for line in file]


def _parse(line: str) -> MountEntry:
    columns = line.split(" ")
    dash = columns.index("-")
    fields = [*columns[2:5], *columns[dash + 1 : dash + 3]]
    return MountEntry(*map(_unescape, fields))


def _unescape(word: str) -> str:
    return re.sub(r"\\([0-7]{3})", lambda code: chr(int(code[1], 8)), word)
