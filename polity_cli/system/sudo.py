"""Adds `sudo` to the commands in a hint that its reader could not run otherwise."""

import os


def sudo_for(owner: int | None) -> str:
    """Return the prefix for a command that acts on a process or unit of the user with this ID."""
    return "" if os.geteuid() in (0, owner) else "sudo "
