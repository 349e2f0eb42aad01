"""Keeps the text of a user's `--reason` from being parsed as one of polity's own causes.

Both are stored in the same field of a role's log. Text that resembles a cause is therefore put in quotes
before it is stored.
"""

import re

from polity_cli.core.consensus.tenure import MAX_REASON_BYTES, usable_reason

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
"""The start of each text that has a meaning in a role's log (`core/consensus/endings.py`).

Never remove one, because stored logs have them.
"""
JOB_NOTE = re.compile(r" ?\[(?:cron ([^;\[]+); )?command ([0-9a-f]{4})\]$")
"""The note with which a job identifies itself (`roles/run/slots/slot_user.py`)."""
_REQUESTER_NOTE = re.compile(r" ?\[by node ((?:(?!\[by node ).)+)\]$")
"""The note with the node on which someone has requested a recall or a transfer."""
_MAX_REQUESTER_BYTES = 64
"""The limit of a host name. A longer node name is shortened, which leaves room for the reason."""


def user_reason(text: str) -> str:
    """Return the reason to store for a user's comment. Applying this twice changes nothing."""
    line = usable_reason(text)
    # A job appends a space and its note, which could complete a prefix.
    if f"{line} ".startswith(RESERVED_PREFIXES) or without_note(line) != line:
        return usable_reason(f'"{line}"')
    return line


def with_note(reason: str, note: str) -> str:
    """Return `reason` followed by `note`. The reason is shortened if both do not fit."""
    note = f" [{note}]"
    return (usable_reason(reason, MAX_REASON_BYTES - len(note.encode())) + note).lstrip()


def with_requester(reason: str, node: str) -> str:
    """Return the reason to store for a recall or a transfer that was requested on `node`."""
    return with_note(reason, f"by node {usable_reason(node, _MAX_REQUESTER_BYTES)}")


def split_requester(reason: str) -> tuple[str, str | None]:
    """Undo `with_requester`. The node is None if the reason has none."""
    note = _REQUESTER_NOTE.search(reason)
    return (reason[: note.start()], note[1]) if note else (reason, None)


def without_note(reason: str) -> str:
    """Return a stored reason without its note on the job or the requester."""
    return JOB_NOTE.sub("", split_requester(reason)[0])
