"""Explains that polity needs Linux, in place of the errors that other systems would cause."""

import sys

from polity_cli.errors import Unfit

LINUX_COMMANDS = ("agent", "demo", "init", "job", "join", "run", "service", "upgrade")
"""These start or supervise processes, so they are refused before they can fail halfway."""


def platform_error(command: str | None) -> Unfit | None:
    """Return the error for running a command on this system, or None on Linux."""
    system: str = sys.platform
    if system == "linux":
        return None
    subject = f"`polity {command}`" if command else "polity"
    return Unfit(
        f"{subject} needs Linux, but this system is {'macOS' if system == 'darwin' else system}",
        hint="run Serf and polity in a Linux virtual machine or container",
    )
