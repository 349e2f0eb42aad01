"""Inspects the disk of a directory: its file system, and whether it hangs."""

import os
import re
import subprocess
from contextlib import suppress

from polity_cli.errors import Unfit

HUNG_S = 3.0
"""The write time at which a disk counts as hung. An election, with up to three writes, would time out."""
_MOUNTS = "/proc/mounts"
_NETWORK_TYPES = r"nfs4?|cifs|smb3|9p|afs|ceph|lustre|gpfs|beegfs|gfs2|ocfs2|vboxsf|virtiofs|fuse(\..*)?"
"""FUSE counts, because it includes sshfs, GlusterFS and object stores. Local disks have `fuseblk`."""
_CONTAINER_ROOT_TYPE = "fuse.fuse-overlayfs"


def file_system(path: str) -> str:
    """Return the type of the file system that contains a path, or "unknown" if /proc is unreadable."""
    longest, kind = b"", "unknown"
    real = os.fsencode(os.path.realpath(path)) + b"/"
    with suppress(OSError), open(_MOUNTS, "rb") as mounts:
        for line in mounts:
            _, escaped, fs_type, *_ = line.split(b" ")
            mount_point = re.sub(rb"\\([0-7]{3})", lambda match: bytes([int(match[1], 8)]), escaped)
            if real.startswith(mount_point.rstrip(b"/") + b"/") and len(mount_point) >= len(longest):
                longest, kind = mount_point, fs_type.decode(errors="replace")
    return kind


def is_on_network(path: str) -> bool:
    """Return whether a path is on a file system that other machines may have mounted too."""
    kind = file_system(path)
    return kind != _CONTAINER_ROOT_TYPE and re.fullmatch(_NETWORK_TYPES, kind) is not None


def is_read_only(device: int) -> bool:
    """Return whether a whole file system is read-only, as after disk errors. A bind mount does not count."""
    number = f"{os.major(device)}:{os.minor(device)}".encode()
    with suppress(OSError), open("/proc/self/mountinfo", "rb") as mounts:
        for line in mounts:
            _, _, mounted_device, *_, superblock_options = line.split()
            if mounted_device == number:
                return b"ro" in superblock_options.split(b",")
    return False


def hung_disk(folder: str) -> Unfit:
    """Return the error for a directory whose disk does not respond."""
    return Unfit(
        f"the disk of {folder} hangs",
        hint="check `dmesg` for disk errors. `polity status` and `polity drain` still work without that disk",
    )


def is_hung(folder: str, limit_s: float) -> bool:
    """Return whether a write in this directory takes longer than `limit_s`; False without permission.

    A child process does the write, because a process cannot exit while one of its threads waits for a disk.
    """
    if not os.access(folder, os.W_OK):
        return False
    args, null = ["/bin/sh", "-c", 'touch -c -- "$0" && exec sync -- "$0"', folder], subprocess.DEVNULL
    try:
        writer = subprocess.Popen(args, stdin=null, stdout=subprocess.PIPE, stderr=null)
        writer.communicate(timeout=limit_s)  # sees the pipe close at once, whereas `wait` only polls
    except subprocess.TimeoutExpired:
        writer.kill()
        return True
    except OSError:  # too many processes, or no shell
        pass
    return False
