"""Keeps the text of a user's `--reason` from being parsed as one of polity's own causes.

Both are stored in the same field of a role's log. Text that resembles a cause is therefore put in quotes
before it is stored.
"""

import re

from polity_cli.core.consensus.tenure import usable_reason

RESERVED_PREFIXES = (
    "a run starts on the holder",
    "ended by `polity service remove`",
    "its program has stopped it",
    "its work lock is lost: ",
    "left held by an earlier run",
    "no quorum has confirmed it for ",
    "nothing was started",
    "polity run begins a term of its own",
    "polity run was killed",
    "stopped by SIG",
    "stopped by `systemctl stop`",
    "stopped for a changed line of `polity service add`",
    "stopped for a shutdown or reboot",
    "succession",
    "the command ended with ",
    "the command ended with 0, but left processes behind, which polity has stopped",
    "the holder was gone",
    "the lease of ",
    "the node was drained",
    "the watchdog of its command was killed",
    "unhealthy: ",
)
"""The start of each text that has a meaning in a role's log (`roles/run/reasons.py`).

Never remove one, because stored logs have them.
"""
JOB_NOTE = re.compile(r" ?\[(?:cron ([^;\[]+); )?command ([0-9a-f]{4})\]$")
"""The note with which a job identifies itself (`roles/run/slots/slot_user.py`)."""


def user_reason(text: str) -> str:
    """Return the reason to store for a user's comment. Applying this twice changes nothing."""
    line = usable_reason(text)
    # A job appends a space and its note, which could complete a prefix.
    if f"{line} ".startswith(RESERVED_PREFIXES) or JOB_NOTE.search(line):
        return usable_reason(f'"{line}"')
    return line
