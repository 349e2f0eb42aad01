"""Checks whether a service's mounted file systems can still be written.

A file or mail server keeps running on a full or read-only disk, so nothing else would report the problem.
The result only goes into the node's report. Moving the service would not help, because the disk moves too.
The check writes nothing to the disk.
"""

import errno
import os
import signal
import subprocess
from typing import NamedTuple

from polity_cli.core.wire.managed_services import Effect, ServiceProblem
from polity_cli.errors import Unfit
from polity_cli.services.units.resources import mount_table
from polity_cli.services.units.resources.mounts import point_of
from polity_cli.system import systemd
from polity_cli.system.shell import shell_word

_TIMEOUT_S = 10.0
"""The timeout for one probe. A busy NFS server may need several seconds to answer."""
_READ_ONLY_TYPES = {"cramfs", "erofs", "iso9660", "romfs", "squashfs"}
_READ_ONLY_OPTIONS = {"ro", "emergency_ro", "shutdown"}
"""After an error, ext4 in recent kernels keeps `rw` and adds one of the last two."""
_DISK_ERRORS = (errno.EIO, errno.ESTALE, errno.ENOTCONN, errno.EHOSTDOWN)
_PROBE = 'stat --printf= -- "$0" && exec stat --file-system --format="%S %a %b %d %c" -- "$0"'
"""XFS still reports its free space after it has shut down, but fails a plain `stat`."""

# Each limit is the smaller of a fraction and an absolute size, so that it suits both tiny and huge disks.
_FULL_SHARE, _FULL_BYTES = 0.01, 1 << 20
_LOW_SHARE, _LOW_BYTES = 0.1, 10 << 30


class DiskUsage(NamedTuple):
    """The space available to an ordinary user. A total of 0 means that the file system reports no limit."""

    block_bytes: int
    free_blocks: int
    blocks: int
    free_inodes: int
    inodes: int


class DataDisk:
    """Checks the file system of one mount unit."""

    def __init__(self, unit: str) -> None:
        self._unit = unit
        self._point = point_of(unit)
        self._probe: subprocess.Popen[str] | None = None

    def check(self) -> ServiceProblem | None:
        """Return the problem, or None if the disk is healthy or not mounted here."""
        try:
            return self._check()
        except (Unfit, OSError, ValueError) as error:
            text = f"polity cannot check whether {self._point} is writable: {error}"
            return ServiceProblem(Effect.DOUBTFUL, text, f"check it with `df -h {shell_word(self._point)}`")

    def _check(self) -> ServiceProblem | None:
        mounted = mount_table.type_and_options(self._point)
        if mounted is None:
            return None
        file_system, options = mounted
        if options & _READ_ONLY_OPTIONS:
            if file_system in _READ_ONLY_TYPES or self._is_configured_read_only():
                return None
            hint = (
                "look for disk errors with `journalctl -k`. If the mount is meant to be read-only, add `ro` "
                "to its options"
            )
            return ServiceProblem(Effect.UNWRITABLE, f"{self._point} is read-only", hint)
        problem = self._check_space()
        # After an unmount, the probe would have measured the file system below the mount point.
        return problem if mount_table.type_and_options(self._point) else None

    def _is_configured_read_only(self) -> bool:
        """Return whether the unit's files specify `ro`.

        `systemctl show` would report the kernel's current options instead.
        """
        options = dict(systemd.settings(self._unit, "Mount")).get("Options", "").split(",")
        modes = [option for option in options if option in ("ro", "rw")]
        return bool(modes) and modes[-1] == "ro"

    def _check_space(self) -> ServiceProblem | None:
        """Probe the disk in a child process. A thread stuck on a disk would block the supervisor's exit."""
        if self._probe is None:
            self._probe = subprocess.Popen(
                ["/bin/sh", "-c", _PROBE, self._point],
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                errors="replace",
                env={"PATH": os.defpath, "LC_ALL": "C"},
                start_new_session=True,
            )
        probe = self._probe
        try:
            output, _ = probe.communicate(timeout=_TIMEOUT_S)
        except subprocess.TimeoutExpired:
            # A waiting probe keeps the mount busy. If it cannot be killed, no second one is started.
            os.killpg(probe.pid, signal.SIGKILL)
            return self._failure("does not respond")
        self._probe = None
        if probe.returncode == 0:
            return evaluate_usage(self._point, DiskUsage(*map(int, output.split())))
        if probe.returncode == -signal.SIGKILL:
            return self._failure("does not respond")
        for message in map(os.strerror, _DISK_ERRORS):
            if message in output:
                return self._failure(f"has failed ({message})")
        if os.strerror(errno.EACCES) in output:  # FUSE and NFS may deny root what they allow the service
            return None
        raise OSError(output.strip())

    def _failure(self, text: str) -> ServiceProblem:
        hint = "look for disk errors with `journalctl -k`"
        return ServiceProblem(Effect.UNWRITABLE, f"{self._point} {text}", hint)


def evaluate_usage(point: str, usage: DiskUsage) -> ServiceProblem | None:
    """Report a full or nearly full disk. The text has no figures, because each change of it is logged."""
    free = usage.free_blocks * usage.block_bytes
    size = usage.blocks * usage.block_bytes
    space_hint = f"free some space or grow the disk; `df -h {shell_word(point)}` shows the usage"
    inode_hint = f"delete files or grow the disk; `df -i {shell_word(point)}` shows the usage"
    if free < min(_FULL_SHARE * size, _FULL_BYTES):
        return ServiceProblem(Effect.UNWRITABLE, f"{point} is full", space_hint)
    if usage.inodes and not usage.free_inodes:
        return ServiceProblem(Effect.UNWRITABLE, f"{point} has no free inodes", inode_hint)
    if free < min(_LOW_SHARE * size, _LOW_BYTES):
        return ServiceProblem(Effect.LOW_SPACE, f"{point} is nearly full", space_hint)
    if usage.free_inodes < _LOW_SHARE * usage.inodes:
        return ServiceProblem(Effect.LOW_SPACE, f"{point} has few free inodes", inode_hint)
    return None
