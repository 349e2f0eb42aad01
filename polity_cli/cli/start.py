"""Provides the entry point of `polity`, which chooses how to import the commands.

Help, shell completion and the commands that only read import each module when they first use it. All others
import at the start, because an import can fail or block. That must not happen after an election has been won,
at a lease's deadline, in a forked watchdog, or after an upgrade has replaced the files.
"""

import os
import sys

# Always eager, with all that it imports: that code also runs in signal handlers, and reports that the process
# has run out of memory or file descriptors.
from polity_cli.cli import main as command_line

_READERS = ("doctor", "export", "log", "members", "metrics", "roles", "serf-config", "slots", "status", "who")
_UNLIMITED_WAITS = ("--wait", "--watch")
"""With these options, a command can outlive an upgrade."""


def main() -> None:
    """Run the command line in `sys.argv`, and exit with one of the documented exit codes."""
    if os.environ.get("_POLITY_COMPLETE") or only_reads(sys.argv[1:]):
        sys.set_lazy_imports_filter(_may_be_lazy)
        sys.set_lazy_imports("all")
    command_line.main()


def only_reads(args: list[str]) -> bool:
    """Return whether a command line certainly changes nothing, and ends within its timeout."""
    if any(arg.startswith(_UNLIMITED_WAITS) for arg in args):
        return False
    match args:
        case [] | ["--help" | "-h" | "help" | "--version" | "version", *_]:
            return True
        # Further on, the option could be the value of another one, or belong to the command of a lock.
        case [_, "--help" | "-h"] | ["job" | "notify" | "service" | "voters", _, "--help" | "-h"]:
            return True
        case ["job", "history" | "list" | "logs", *_] | ["service", "list", *_]:
            return True
        case ["voters", *options]:
            return all(option.startswith("-") for option in options)
        case _:
            return args[0] in _READERS


def _may_be_lazy(importer: str | None, *_: object) -> bool:
    """Return whether a module's imports may wait. Other projects' modules can rely on their side effects."""
    return importer is not None and importer.startswith("polity_cli.")
