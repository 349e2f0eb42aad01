"""Explains to a user who cannot read Serf's RPC token how to join the group that can."""

import os
import stat
from contextlib import suppress

from polity_cli.core.config.http import DEFAULT_PORT, HttpSettings
from polity_cli.errors import BadConfiguration
from polity_cli.system.shell import shell_line

with suppress(ImportError):  # `polity_cli.testing` runs on any system
    import grp
    import pwd


def group_error(path: str, http: HttpSettings | None) -> BadConfiguration | None:
    """Return the error for a token file that this process cannot read, or None if no group would help."""
    try:
        info = os.stat(path)
        group = grp.getgrgid(info.st_gid)
    except OSError, KeyError:
        return None
    if info.st_gid in (0, os.getegid(), *os.getgroups()) or not info.st_mode & stat.S_IRGRP:
        return None
    user = str(os.geteuid())
    with suppress(KeyError):
        user = pwd.getpwuid(os.geteuid()).pw_name
    if user in group.gr_mem:
        return BadConfiguration(
            f"cannot read Serf's RPC token from {path}: the user {user} is in the group {group.gr_name}, but "
            "this process is not",
            hint="log in again, or restart the service. A process gets its groups when its session starts",
        )
    return BadConfiguration(
        f"the user {user} may not use this cluster: only root and the group {group.gr_name} can read Serf's "
        f"RPC token in {path}",
        hint=f"use sudo, or have root run `{shell_line(['usermod', '-aG', group.gr_name, user])}` and then "
        "log in again or restart the service. Members of that group can stop any service. "
        f"{_status_hint(http)}",
    )


def _status_hint(http: HttpSettings | None) -> str:
    if http is None:
        return f"To only read the status, have root enable [http] in polity.toml (port {DEFAULT_PORT})"
    host = "localhost" if http.host in ("0.0.0.0", "::") else http.host
    return f"To only read the status, open http://{f'[{host}]' if ':' in host else host}:{http.port}/"
