"""Paths in settings, as people write them."""

from __future__ import annotations

import os

_HOMES = "$HOME", "${HOME}"


def expanded(path: str) -> str:
    """Return a path with the home directory for `~` or `$HOME`.

    No shell expands them in `--state-dir=~/polity`, or in the variables of a service. An earlier version may
    have made a file or a ledger in a folder that is really called `~`.
    """
    return in_home(path) if path.startswith(("~", *_HOMES)) and not is_in_use(path) else path


def is_in_use(path: str) -> bool:
    """Return whether there is a file, or a folder with a ledger."""
    try:
        return any(name.endswith(".ledger") for name in os.listdir(path))
    except NotADirectoryError:
        return True
    except OSError:
        return False


def in_home(path: str) -> str:
    """Return a path with the home directory for `~` or `$HOME`. An empty HOME counts as unset."""
    first, slash, rest = path.partition("/")
    path = f"~{slash}{rest}" if first in _HOMES else path
    if os.environ.get("HOME") == "" and path.partition("/")[0] == "~":
        import pwd

        try:
            path = f"~{pwd.getpwuid(os.getuid()).pw_name}{path[1:]}"
        except KeyError:
            return path
    return os.path.expanduser(path)
