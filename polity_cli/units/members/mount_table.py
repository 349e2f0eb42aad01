"""Reads what is mounted in each namespace, and which processes use it.

This reads only /proc and /sys, because a look into a file system itself would hang with its disk.
"""

import glob
import os
import re
from contextlib import suppress
from typing import NamedTuple

_IN_MEMORY = ("tmpfs", "ramfs", "overlay")


class Entry(NamedTuple):
    """A line of mountinfo, see proc(5)."""

    number: str
    root: str
    point: str
    type: str
    source: str

    def comes_from(self, source: str) -> bool:
        """Return whether this is a mount of that export or dataset. A mere label, as of tmpfs, is none."""
        labels = ("", "none", "/dev/fuse", *self.type.split("."))
        if self.type in _IN_MEMORY or source in labels:
            return False
        if self.type.startswith("nfs"):  # for a bind mount of a folder, NFS shows the folder's whole path
            return is_within(self.source, source)
        return self.source == source


class Namespace(NamedTuple):
    """A mount namespace. The `entries` are as the first of `pids` sees them."""

    pids: list[int]
    entries: list[Entry]


def own_entries() -> list[Entry]:
    """Return the mounts that this process sees. Raises OSError."""
    return _entries("self")


def namespaces() -> list[Namespace]:
    """Return each mount namespace that has a process. Raises OSError."""
    pids_by_namespace: dict[str, list[int]] = {}
    # The oldest process is the least likely to have changed its root.
    for pid in sorted(int(name) for name in os.listdir("/proc") if name.isdecimal()):
        with suppress(OSError):
            pids_by_namespace.setdefault(os.readlink(f"/proc/{pid}/ns/mnt"), []).append(pid)
    found = []
    for pids in pids_by_namespace.values():
        for index, pid in enumerate(pids):
            with suppress(OSError):  # the process has just ended
                found.append(Namespace(pids[index:], _entries(pid)))
                break
    return found


def images() -> dict[str, str]:
    """Return the file behind each loop device."""
    found = {}
    for path in glob.glob("/sys/block/loop*/loop/backing_file"):
        name = path.split("/")[3]
        with suppress(OSError), open(path, errors="surrogateescape") as file:
            found[f"/dev/{name}"] = file.read().removesuffix("\n").removesuffix(" (deleted)")
    return found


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


def is_within(path: str, folder: str) -> bool:
    return f"{path}/".startswith(f"{folder.rstrip('/')}/")


def _entries(pid: int | str) -> list[Entry]:
    with open(f"/proc/{pid}/mountinfo", errors="surrogateescape") as file:
        return [_parse(line) for line in file]


def _parse(line: str) -> Entry:
    words = line.split(" ")
    dash = words.index("-")
    fields = [*words[2:5], *words[dash + 1 : dash + 3]]
    return Entry(*map(_unescape, fields))


def _unescape(word: str) -> str:
    return re.sub(r"\\([0-7]{3})", lambda code: chr(int(code[1], 8)), word)
