"""Detects a hung disk without blocking the calling process."""

import os
import subprocess

from polity_cli.errors import Unfit

HUNG_S = 3.0
"""The write time at which a disk counts as hung. An election, with up to three writes, would time out."""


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
        writer = subprocess.Popen(args, stdin=null, stdout=null, stderr=null)
        writer.wait(limit_s)
    except subprocess.TimeoutExpired:
        writer.kill()
        return True
    except OSError:  # too many processes, or no shell
        pass
    return False
