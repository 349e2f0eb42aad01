"""The paths of a node's files, and paths in settings as people write them."""

import hashlib
import os
import pwd

_HOMES = "$HOME", "${HOME}"
_FILE_NAME_BYTES = frozenset(b"abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_.")
_MAX_FILE_NAME = 200


def file_of(state_dir: str, namespace: str, node: str, kind: str) -> str:
    """Return the path of a node's file of this kind. Nodes and namespaces can share a state directory."""
    name = f"{escaped(namespace)}@{escaped(node)}"
    if len(name) > _MAX_FILE_NAME:
        name = f"{name[:_MAX_FILE_NAME]}~{hashlib.sha256(name.encode()).hexdigest()[:16]}"
    return os.path.join(state_dir, f"{name}.{kind}")


def escaped(text: str) -> str:
    """Return the text as part of a file name."""
    raw = text.encode("utf-8", "surrogateescape")
    return "".join(chr(b) if b in _FILE_NAME_BYTES else f"%{b:02x}" for b in raw)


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
        try:
            path = f"~{pwd.getpwuid(os.getuid()).pw_name}{path[1:]}"
        except KeyError:
            return path
    return os.path.expanduser(path)
