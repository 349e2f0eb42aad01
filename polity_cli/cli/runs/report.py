"""Builds the JSON report of `polity run --report`, and writes it to a file, a pipe or a device."""

import errno
import json
import os
import select
import stat
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from fcntl import F_GETFL, fcntl

from polity_cli.cli.common import terminal
from polity_cli.core.consensus.endings import Cause
from polity_cli.errors import PolityError
from polity_cli.roles.run.slots.runs import SlotRun
from polity_cli.system import files

_PIPE_TIMEOUT_S = 5.0
"""How long to wait for a reader if a pipe or terminal is full."""
_STOPPED_BY: dict[Cause | None, str] = {
    Cause.STOPPED: "signal",
    Cause.UNHEALTHY: "health_check",
    Cause.TIMED_OUT: "max_runtime",
}


def content(
    role: str,
    outcome: str,
    code: int,
    *,
    node: str = "",
    term: int | None = None,
    slot: str = "",
    was_released: bool = False,
    reason: str = "",
    cause: Cause | None = None,
    attempt: int | None = None,
    attempts: Sequence[SlotRun] = (),
    seconds: float = 0.0,
) -> dict[str, object]:
    """Return the JSON object, as docs/reference/json.md describes it."""
    return {
        "command": "run",
        "role": role,
        "outcome": outcome,
        "node": node or None,
        "term": term,
        "slot": slot or None,
        "attempt": attempt,
        "attempts": [run.data() for run in attempts],
        "exit_code": code,
        "given_back": was_released,
        "reason": reason,
        "stopped_by": _STOPPED_BY.get(cause),
        "seconds": round(seconds, 3),
    }


@contextmanager
def report_start_failure(path: str | None, role: str) -> Iterator[None]:
    """Report a PolityError that prevents the run from starting, and raise it again."""
    try:
        yield
    except PolityError as error:
        if path is not None:
            write(path, content(role, "not_started", error.exit_code, reason=str(error)))
        raise


def write(path: str, data: dict[str, object]) -> None:
    """Write a report, or print an error if that fails."""
    text = json.dumps(data) + "\n"
    try:
        stream = _open_stream(path)
        if stream is None:
            files.replace(os.path.realpath(path), text.encode(), 0o666)
        elif _is_stderr(stream):
            terminal.write_stderr(text)  # this keeps it after any queued messages
        elif _wait_until_writable(stream):
            os.write(stream, text.encode())
        else:
            raise OSError(errno.EAGAIN, "no process is reading from it")
    except OSError as error:
        terminal.print_error(PolityError(f"the report {path} cannot be written: {error.strerror}"))


def _open_stream(path: str) -> int | None:
    """Return a descriptor for a device, a pipe, or a file that CMD writes to.

    Return None for any other file, which the caller replaces.
    """
    try:
        target_stat = os.stat(path)
    except FileNotFoundError:
        return None
    same = [fd for fd, fd_stat in _open_files() if os.path.samestat(target_stat, fd_stat)]
    for fd in same:
        # polity itself inherited every descriptor that is inheritable. CMD has inherited it and may have
        # written to it, so append the report there.
        if os.get_inheritable(fd) and fcntl(fd, F_GETFL) & os.O_ACCMODE != os.O_RDONLY:
            return fd
    if not stat.S_ISCHR(target_stat.st_mode) and not all(map(os.get_inheritable, same)):
        # For example /dev/fd/8, which is polity's lock file because the user opened nothing there.
        raise OSError(errno.EBADF, "polity uses that file itself")
    if stat.S_ISREG(target_stat.st_mode):
        return None
    # With O_NONBLOCK, opening a pipe that has no reader fails at once.
    fd = os.open(path, os.O_WRONLY | os.O_APPEND | os.O_NONBLOCK | os.O_NOCTTY)
    os.set_blocking(fd, True)
    return fd


def _is_stderr(fd: int) -> bool:
    try:
        return os.path.samestat(os.fstat(fd), os.fstat(2))
    except OSError:  # stderr is closed
        return False


def _wait_until_writable(fd: int) -> bool:
    """Wait a while until the descriptor is ready for writing."""
    poll = select.poll()
    poll.register(fd, select.POLLOUT)
    return bool(poll.poll(_PIPE_TIMEOUT_S * 1000))


def _open_files() -> list[tuple[int, os.stat_result]]:
    try:
        fds = sorted(map(int, os.listdir("/proc/self/fd")))
    except OSError:
        fds = [1, 2]
    result = []
    for fd in fds:
        with suppress(OSError):  # the descriptor that listed the directory is closed by now
            result.append((fd, os.fstat(fd)))
    return result
