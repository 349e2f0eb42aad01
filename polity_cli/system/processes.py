"""Finds and signals processes by group, descent or environment, as /proc shows them."""

import ctypes
import errno
import os
import pwd
import stat
from collections.abc import Iterable, Iterator
from contextlib import suppress

from polity_cli.errors import NotStarted

_PR_SET_CHILD_SUBREAPER = 36
_UNSEEN = (FileNotFoundError, ProcessLookupError, PermissionError)
"""The process has ended, or /proc hides it from this user (`hidepid`, systemd's `ProtectProc=`)."""


def adopt_orphans() -> None:
    """Make this process the new parent of descendants whose parent has ended."""
    ctypes.CDLL(None).prctl(_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)


def can_be_found() -> bool:
    """Whether /proc belongs to this process's own PID namespace and lists children.

    A container may have no /proc, or that of its host.
    """
    me = str(os.getpid())
    try:
        with open("/proc/self/status", encoding="utf-8", errors="replace") as status:
            # The PIDs of this process: one for each PID namespace from /proc's down to its own.
            numbers = next((line.split()[1:] for line in status if line.startswith("NSpid:")), [me])
        return numbers == [me] and os.path.exists("/proc/thread-self/children")
    except OSError:
        return False


def signal_group(group: int, number: int) -> bool:
    """Send a signal to a process group, which may have ended. False if all of it runs as other users."""
    try:
        os.killpg(group, number)
    except ProcessLookupError:
        pass
    except PermissionError:
        return False
    return True


def members(group: int) -> Iterator[int]:
    """Yield the processes of a group."""
    for name in filter(str.isdecimal, os.listdir("/proc")):
        with suppress(ProcessLookupError):
            if os.getpgid(int(name)) == group:
                yield int(name)


def family(pid: int) -> Iterator[int]:
    """Yield a process and all its descendants."""
    left = [pid]
    while left:
        yield left[-1]
        left += children(left.pop())


def children(pid: int) -> Iterator[int]:
    """Yield the children of all threads of a process."""
    found: list[str] = []
    with suppress(*_UNSEEN):
        for thread in os.listdir(f"/proc/{pid}/task"):
            with suppress(*_UNSEEN), open(f"/proc/{pid}/task/{thread}/children") as file:
                found += file.read().split()
    yield from map(int, found)


def state_of(pid: int) -> str:
    """Return the state letter of proc(5): "?" for a process hidden from this user, "" if there is none."""
    try:
        with open(f"/proc/{pid}/stat", encoding="ascii", errors="replace") as file:
            return file.read().rpartition(")")[2].split()[0]
    except _UNSEEN:
        return "" if session_of(pid) is None else "?"


def is_running(pid: int) -> bool:
    """Whether a process runs. A zombie does not, unless only its first thread has ended."""
    state = state_of(pid)
    if state == "Z":
        with suppress(*_UNSEEN):
            return len(os.listdir(f"/proc/{pid}/task")) > 1
    return state not in ("", "Z", "X")


def session_of(pid: int) -> int | None:
    """Return a process's session: None if there is no process, 0 if its leader is in another namespace."""
    try:
        return os.getsid(pid)
    except ProcessLookupError:
        return None


def of_environment(*words: str) -> list[int]:
    """Return the running processes that were started with all these words in their environment.

    Processes whose environment this user may not read are left out.
    """
    wanted, found = {word.encode(errors="surrogateescape") for word in words}, []
    for name in filter(str.isdecimal, os.listdir("/proc")):
        with suppress(OSError), open(f"/proc/{name}/environ", "rb") as file:
            if wanted.issubset(file.read().split(b"\0")) and is_running(int(name)):
                found.append(int(name))
    return found


def signal_all(pids: Iterable[int], number: int) -> None:
    """Send a signal to those of these processes that exist and that this user may signal."""
    for pid in pids:
        with suppress(ProcessLookupError, PermissionError):
            os.kill(pid, number)


def describe(pids: Iterable[int]) -> str:
    """The programs and IDs of processes, for people, and the user of those that this one may not signal."""
    return ", ".join(map(_describe, sorted(pids)))


def _describe(pid: int) -> str:
    name = user = ""
    with suppress(*_UNSEEN), open(f"/proc/{pid}/comm", encoding="utf-8", errors="replace") as file:
        name = f"{file.read().strip()} "
    try:
        os.kill(pid, 0)
    except PermissionError:
        with suppress(*_UNSEEN, KeyError):
            user = f", user {pwd.getpwuid(os.stat(f'/proc/{pid}').st_uid).pw_name}"
    except ProcessLookupError:
        pass
    return f"{name}(process {pid}{user})"


def find_program(name: str) -> None:
    """Raise NotStarted if no user could start this program. Only the kernel knows whether this user can."""
    modes = []
    for path in _paths_of(name):
        with suppress(OSError):
            modes.append(os.stat(path).st_mode)
    if not any(stat.S_ISREG(mode) and mode & 0o111 for mode in modes):
        number = errno.EACCES if modes and name else errno.ENOENT
        raise not_started(OSError(number, os.strerror(number)), name)
    if _missing_interpreter(name):
        raise not_started(OSError(errno.ENOENT, os.strerror(errno.ENOENT)), name)


def _paths_of(name: str) -> list[str]:
    """Return where a program of this name may be."""
    places = [""] if "/" in name else os.environ.get("PATH", os.defpath).split(":")
    return [os.path.join(place, name) for place in places]


def _missing_interpreter(name: str) -> str:
    """Return the program that the #! line of this script names, if there is none; "" otherwise."""
    path = next((path for path in _paths_of(name) if os.path.isfile(path) and os.access(path, os.X_OK)), None)
    if path is None:
        return ""
    with suppress(OSError), open(path, "rb") as file:
        line = file.readline(256)
        if line.startswith(b"#!"):
            words = line[2:].strip(b" \t\n").replace(b"\t", b" ").split(b" ")
            interpreter = os.fsdecode(words[0])
            return "" if os.path.exists(interpreter) else interpreter
    return ""


def _advice_on_missing(name: str) -> str:
    """Return what to do if there is no program of this name."""
    interpreter = _missing_interpreter(name)
    if interpreter.endswith("\r"):
        return f"it has the line ends of Windows: sed -i 's/\\r$//' {name}"
    if interpreter:
        return f"it is a script for {interpreter}, which is not there: see its #! line"
    if " " in name:
        return "leave out the quotes around the whole command, or write: sh -c 'COMMAND'"
    if "=" in name:
        return "to set a variable, write: env NAME=VALUE COMMAND"
    return "check its name and PATH"


def not_started(error: OSError, name: str) -> NotStarted:
    """Return the error for a command that could not be started, with the exit code that env(1) would use."""
    reason = error.strerror or str(error)
    if error.errno in (errno.EAGAIN, errno.ENOMEM):
        return NotStarted(
            f"{name!r} cannot be started: {reason}", 125, hint="the host lacks memory or processes: try again"
        )
    if error.errno == errno.ENOENT:
        return NotStarted(
            f"{name!r} cannot be started: {reason}",
            127,
            hint=_advice_on_missing(name),
        )
    return NotStarted(
        f"{name!r} cannot be started: {reason}",
        126,
        hint="it must be executable, and a script must begin with #!",
    )
