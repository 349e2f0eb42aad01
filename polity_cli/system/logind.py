"""Lists this machine's login sessions from the files that sd-login(3) reads.

This needs neither a subprocess nor a reply from logind, so it can be used during a stop that must not block.
"""

import os
from contextlib import suppress
from functools import lru_cache
from typing import NamedTuple

RECORDS = "/run/systemd/sessions"


class LoginSession(NamedTuple):
    """A session, which logind keeps until its last process has ended."""

    id: str
    opened_us: int
    """When the session was opened, on the monotonic clock. logind may reuse an ID after it restarts."""
    control_group: str
    pam_service: str
    desktop: str
    leader: int
    """The process that has opened the session. It may be gone."""
    has_terminal: bool


def sessions() -> list[LoginSession]:
    """Return the sessions that have a control group of their own. Raises OSError."""
    try:
        entries = list(os.scandir(RECORDS))
    except FileNotFoundError:
        return []
    result = []
    for entry in entries:
        if entry.name.isalnum():  # the others are pipes and unfinished records
            with suppress(FileNotFoundError):
                result.append(_read(entry.path, entry.inode()))
    return [session for session in result if session is not None]


@lru_cache(maxsize=1024)
def _read(path: str, _inode: int) -> LoginSession | None:
    """Parse a record. logind replaces a record to change it, so the inode keeps the cache fresh."""
    with open(path, errors="replace") as file:
        lines = [line.rstrip("\n").partition("=") for line in file]
    fields = {key: value for key, _, value in lines}
    if "SCOPE" not in fields:
        return None
    return LoginSession(
        id=os.path.basename(path),
        opened_us=int(fields.get("MONOTONIC", 0)),
        control_group=f"/user.slice/user-{fields['UID']}.slice/{fields['SCOPE']}",
        pam_service=fields.get("SERVICE", ""),
        desktop=fields.get("DESKTOP", ""),
        leader=int(fields.get("LEADER", 0)),
        has_terminal="TTY" in fields,
    )
