"""Detects a hung disk without blocking the calling process."""

import os
import subprocess

from polity_cli.errors import Unfit

HUNG_S = 3.0
"""An election takes up to three writes, so a slower disk fails it within the default time limit."""


def hung_disk(folder: str) -> Unfit:
    return Unfit(
        f"the disk of {folder} hangs",
        hint="check `dmesg` for disk errors. `polity status` and `polity drain` still work without that disk",
    )


def is_hung(folder: str, limit_s: float) -> bool:
    """Whether a write in this folder takes longer than `limit_s`. False if this user cannot try one.

    Another process writes, because a process cannot exit while one of its threads waits for a disk.
    """
    if not os.access(folder, os.W_OK):
        return False
    words, null = ["/bin/sh", "-c", 'touch -c -- "$0" && exec sync -- "$0"', folder], subprocess.DEVNULL
    try:
        writer = subprocess.Popen(words, stdin=null, stdout=null, stderr=null)
        writer.wait(limit_s)
    except subprocess.TimeoutExpired:
        writer.kill()
        return True
    except OSError:  # too many processes, or no shell
        pass
    return False
