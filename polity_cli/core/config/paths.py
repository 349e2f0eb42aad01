"""Builds the paths of a node's files, and expands `~` and `$HOME` in settings."""

import hashlib
import os
import re
from contextlib import suppress
from errno import EDQUOT, ENOSPC

from polity_cli.errors import BadConfiguration
from polity_cli.hints import Hint

with suppress(ImportError):  # `polity_cli.testing` runs on any system
    import pwd

_HOMES = "$HOME", "${HOME}"
_MAX_FILE_NAME = 200


def file_of(state_dir: str, namespace: str, node: str, kind: str) -> str:
    """Return the path of a node's file of this kind. Nodes and namespaces can share a state directory."""
    name = f"{escaped(namespace)}@{escaped(node)}"
    if len(name) > _MAX_FILE_NAME:
        name = f"{name[:_MAX_FILE_NAME]}~{hashlib.sha256(name.encode()).hexdigest()[:16]}"
    return os.path.join(state_dir, f"{name}.{kind}")


def unwritable(path: str, error: OSError) -> BadConfiguration:
    """Return the error for a file in the state directory that cannot be written."""
    if error.errno in (ENOSPC, EDQUOT):
        hint = "free some space, but do not delete the ledger (polity's database)"
    else:
        hint = Hint(
            "run the command as the owner of the directory, or choose another one with --state-dir or "
            "POLITY_STATE_DIR",
            for_library="run the program as the owner of the directory, or choose another one with "
            "state_dir=",
        )
    return BadConfiguration(f"{path} cannot be written: {error.strerror}", hint=hint)


def escaped(text: str) -> str:
    """Percent-encode text for use in a file name."""
    # Not urllib's `quote`: existing files are named with lower-case hex digits, and with `~` encoded.
    raw = text.encode("utf-8", "surrogateescape")
    return re.sub(rb"[^A-Za-z0-9_.-]", lambda match: b"%%%02x" % ord(match[0]), raw).decode()


def expanded(path: str) -> str:
    """Expand a leading `~` or `$HOME`, unless the literal path is in use.

    No shell expands them in `--state-dir=~/polity`, or in the environment of a service. But a file or a
    ledger may exist in a directory that is literally named `~`, and moving a ledger is unsafe.
    """
    return expand_home(path) if path.startswith(("~", *_HOMES)) and not is_in_use(path) else path


def is_in_use(path: str) -> bool:
    """Return whether the path is a file, or a directory that contains a ledger."""
    try:
        return any(name.endswith(".ledger") for name in os.listdir(path))
    except NotADirectoryError:
        return True
    except OSError:
        return False


def expand_home(path: str) -> str:
    """Expand a leading `~` or `$HOME`. An empty HOME counts as unset."""
    first, slash, rest = path.partition("/")
    path = f"~{slash}{rest}" if first in _HOMES else path
    if os.environ.get("HOME") == "" and path.partition("/")[0] == "~":
        try:
            path = f"~{pwd.getpwuid(os.getuid()).pw_name}{path[1:]}"
        except KeyError:
            return path
    return os.path.expanduser(path)
