"""Reads and writes the guard's state file: the highest term seen, and the role if one was given.

    polity guard 1
    term 7
    role backup
    sum 7f0fa0c2

The last line is the CRC-32 of the lines above it. The file is always replaced as a whole, so readers need no
lock. Writers must hold FILE.lock (`guard.py`).
"""

import errno
import os
import stat
from binascii import crc32
from typing import NamedTuple

from polity_cli.core.consensus.tenure import MAX_TERM
from polity_cli.errors import GuardError
from polity_cli.system import files
from polity_cli.system.shell import shell_option

_HEADER = "polity guard "
_VERSION = 1
_MAX_BYTES = 1024
"""Larger than a state file with the longest role name."""


class GuardState(NamedTuple):
    """The highest term that the guard has seen. The role is None until a caller names it."""

    term: int
    role: str | None = None


def read(state: str) -> GuardState | None:
    """Read a state file. Returns None if the file does not exist, which means that no term was seen yet.

    Raises GuardError if the file is damaged, was not written by the guard, or cannot be read.
    """
    path = os.path.realpath(state)
    try:
        data = _load(path)
    except OSError as error:
        raise explain(error, path) from error
    return None if data is None else _decode(data, path)


def _load(path: str) -> bytes | None:
    try:
        # Without O_NONBLOCK this would hang on a pipe, which is refused below.
        fd = os.open(path, os.O_RDONLY | os.O_NONBLOCK)
    except FileNotFoundError:
        folder = os.path.dirname(path)
        if not os.path.isdir(folder):
            raise GuardError(
                f"the directory {folder} for the state file does not exist",
                hint="create it on a local disk of the host that has the resource, or choose another file",
            ) from None
        return None
    try:
        if not stat.S_ISREG(os.fstat(fd).st_mode):
            raise GuardError(
                f"{path} is not a regular file",
                hint="pass a regular file to --state; it does not have to exist yet",
            )
        return os.read(fd, _MAX_BYTES + 1)
    finally:
        os.close(fd)


def _encode(state: GuardState) -> bytes:
    lines = [f"{_HEADER}{_VERSION}", f"term {state.term}"]
    if state.role is not None:
        lines.append(f"role {state.role}")
    body = "".join(f"{line}\n" for line in lines).encode()
    return body + b"sum %08x\n" % crc32(body)


def _parse(data: bytes) -> GuardState | None:
    """Return the state if `_encode` would write exactly these bytes, else None."""
    header, *lines = data.decode("utf-8", "replace").split("\n")
    fields = dict(line.split(" ", 1) for line in lines if " " in line)
    number = fields.get("term", "")
    if header == f"{_HEADER}{_VERSION}" and len(number) < 20 and number.isascii() and number.isdigit():
        state = GuardState(int(number), fields.get("role"))
        if 1 <= state.term <= MAX_TERM and _encode(state) == data:
            return state
    return None


def _decode(data: bytes, path: str) -> GuardState:
    """Parse a state file. Raises GuardError, which gives the reason."""
    state = _parse(data)
    if state is not None:
        return state
    text = data.decode("utf-8", "replace")
    header = text.partition("\n")[0]
    version = header.removeprefix(_HEADER)
    if header.startswith(_HEADER) and version.isdecimal() and int(version[:9]) > _VERSION:
        raise GuardError(
            f"{path} has version {version}, and this polity reads only up to version {_VERSION}",
            hint="install the newer polity that wrote the file; do not change the file",
        )
    problem = "was not written by polity guard"
    if not data:
        problem = "is empty"
    elif text.startswith(_HEADER):
        problem = "is damaged"
    raise GuardError(
        f"{path} {problem}, so the highest term is not known",
        hint="if the file belongs to another program, choose a different one. Otherwise move it away, and "
        f"record the current term, which `polity who` shows: polity guard {shell_option('--state', path)} "
        "--term N",
    )


def write(path: str, state: GuardState) -> None:
    """Replace the state file. After a crash either the old or the new file exists. Raises OSError."""
    files.replace(path, _encode(state), 0o666)


def explain(error: OSError, path: str) -> GuardError:
    """Return the error to report when a state file or one of its lock files cannot be used."""
    if error.errno in (errno.ENOSPC, errno.EDQUOT):
        return GuardError(
            f"{path} cannot be written: the disk is full",
            hint="free some space on that file system; the file is unchanged, and nothing was started",
        )
    name = error.filename or path
    return GuardError(
        f"the guard cannot use {name}: {error.strerror or error}",
        hint=f"check the permissions of {os.path.dirname(path)} and of the files in it; nothing was started",
    )
