"""Finds and signals processes by group, ancestry or environment, and explains why a program cannot start."""

import ctypes
import errno
import os
import shlex
import signal
import stat
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress

from polity_cli.errors import NotStarted
from polity_cli.system.clock import SYSTEM, boottime_s
from polity_cli.system.process_stat import stat_fields
from polity_cli.system.programs import which

with suppress(ImportError):  # `polity_cli.testing` runs on any system
    import pwd

_PR_SET_PDEATHSIG = 1
_PR_SET_CHILD_SUBREAPER = 36
_SYS_PIDFD_OPEN = 434
_GONE_OR_HIDDEN = (FileNotFoundError, ProcessLookupError, PermissionError)
"""The process has exited, or /proc hides it from this user (`hidepid`, systemd's `ProtectProc=`)."""
EXIT_POLL_S = 0.005
"""The polling interval while waiting for a process to exit. Most exit immediately."""
_LONGEST_SWEEP_S = 1.0
"""How long `kill_descendants` chases new processes. Those of another user may never stop appearing."""
_LONGEST_EXEC_S = 1.0
"""How long to wait for a process's environment to appear. A process can also unmap it for good."""
_MAX_ENVIRONMENT_BYTES = 6 * 1024 * 1024
"""The limit of execve(2)."""


def adopt_orphans() -> None:
    """Make this process the new parent of descendants whose parent has exited."""
    ctypes.CDLL(None).prctl(_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)


def die_with_parent(parent: int) -> None:
    """Have the kernel kill this process when `parent` ends."""
    ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0)
    if os.getppid() != parent:
        os._exit(1)  # the parent was killed before prctl took effect


def pidfd_open(pid: int) -> int:
    """Return a descriptor that becomes readable when the process has ended. Raises OSError.

    Some builds of Python, like conda's, lack `os.pidfd_open`.
    """
    fd: int = ctypes.CDLL(None, use_errno=True).syscall(_SYS_PIDFD_OPEN, pid, 0)
    if fd < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return fd


def can_be_found() -> bool:
    """Return whether /proc belongs to this process's own PID namespace and lists children.

    A container may have no /proc, or the /proc of its host.
    """
    own_pid = str(os.getpid())
    try:
        with open("/proc/self/status", encoding="utf-8", errors="replace") as status:
            # The PIDs of this process: one for each PID namespace from /proc's down to its own.
            pids = next((line.split()[1:] for line in status if line.startswith("NSpid:")), [own_pid])
        return pids == [own_pid] and os.path.exists("/proc/thread-self/children")
    except OSError:
        return False


def signal_group(group: int, number: int) -> bool:
    """Send a signal to a process group, which may be gone. Return False if other users own all of it."""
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
        if group_of(int(name)) == group:
            yield int(name)


def group_of(pid: int) -> int | None:
    """Return the process group: None if the process is gone, 0 if the group is in another PID namespace."""
    try:
        return os.getpgid(pid)
    except ProcessLookupError:
        return None


def family(pid: int, includes: Callable[[int], bool] = lambda _: True) -> Iterator[int]:
    """Yield a process and its descendants, parents first, without the branches that `includes` rejects."""
    pending = [pid]
    while pending:
        parent = pending.pop()
        if includes(parent):
            yield parent
            pending += children(parent)


def kill_descendants(subreaper: int, spared: Iterable[int] = ()) -> None:
    """Kill the descendants of a process that adopts orphans, except the families of its `spared` children.

    Each process is killed before its children are listed. It can then neither fork nor reap a child, whose
    ID could be reused. The children of one that has exited first are found in the next round.
    """
    seen = set(spared)
    until_s = boottime_s() + _LONGEST_SWEEP_S
    while new := [child for child in children(subreaper) if child not in seen]:
        seen.update(new)
        for child in reversed(new):  # the latest is the most likely to be alive
            signal_all(family(child), signal.SIGKILL)
        if boottime_s() >= until_s:
            return


def children(pid: int) -> Iterator[int]:
    """Yield the children of all threads of a process."""
    pids: list[str] = []
    with suppress(*_GONE_OR_HIDDEN):
        for thread in os.listdir(f"/proc/{pid}/task"):
            with suppress(*_GONE_OR_HIDDEN), open(f"/proc/{pid}/task/{thread}/children") as file:
                pids += file.read().split()
    yield from map(int, pids)


def state_of(pid: int) -> str:
    """Return the state letter of proc(5): "?" if the process is hidden from this user, "" if it is gone."""
    try:
        return stat_fields(pid, 3)[0]
    except _GONE_OR_HIDDEN:
        return "" if session_of(pid) is None else "?"


def predates(pid: int, path: str) -> bool:
    """Return whether a process is known to have started before the latest change of a file."""
    try:
        file_age_s = SYSTEM.time() - os.stat(path).st_mtime
        ticks = int(stat_fields(pid, 22)[0])  # `starttime`
    except OSError:
        return False
    latest_start_s = (ticks + 1) / os.sysconf("SC_CLK_TCK")
    return 0 <= file_age_s < boottime_s() - latest_start_s


def is_running(pid: int) -> bool:
    """Return whether a process is running. A zombie counts only if it still has other threads."""
    state = state_of(pid)
    if state == "Z":
        with suppress(*_GONE_OR_HIDDEN):
            return len(os.listdir(f"/proc/{pid}/task")) > 1
    return state not in ("", "Z", "X")


def session_of(pid: int) -> int | None:
    """Return the session ID: None if the process is gone, 0 if the leader is in another PID namespace."""
    try:
        return os.getsid(pid)
    except ProcessLookupError:
        return None


def of_session(session: int) -> list[int]:
    """Return the processes of a session."""
    pids = map(int, filter(str.isdecimal, os.listdir("/proc")))
    return [pid for pid in pids if session_of(pid) == session]


def owner_of(pid: int) -> int | None:
    """Return the user ID of a process, or None if it is gone or hidden."""
    with suppress(*_GONE_OR_HIDDEN):
        return os.stat(f"/proc/{pid}").st_uid
    return None


def hides_environment(pid: int) -> bool:
    """Return whether this user may not read a process's environment, as with a set-user-ID program."""
    try:
        os.close(os.open(f"/proc/{pid}/environ", os.O_RDONLY))
    except OSError as error:
        return isinstance(error, PermissionError)
    return False


def of_environment(*entries: str) -> list[int]:
    """Return the running processes started with all these `NAME=VALUE` entries in their environment.

    Processes whose environment this user may not read are left out.
    """
    wanted = {entry.encode(errors="surrogateescape") for entry in entries}
    pids = map(int, filter(str.isdecimal, os.listdir("/proc")))
    return [pid for pid in pids if wanted.issubset(_environment(pid)) and is_running(pid)]


def variable_of(pid: int, name: str) -> str | None:
    """Return an environment variable with which a process was started, or None if it cannot be read."""
    for entry in map(os.fsdecode, _environment(pid)):
        if entry.startswith(f"{name}="):
            return entry.partition("=")[2]
    return None


def _environment(pid: int) -> list[bytes]:
    """Return the entries of a process's initial environment, or none if it cannot be read.

    During execve(2) the file appears empty, and a read in several parts ends early. Missing such a process
    could release the role under which it still works.
    """
    until_s = boottime_s() + _LONGEST_EXEC_S
    with suppress(OSError):
        while True:
            with open(f"/proc/{pid}/environ", "rb", buffering=0) as file:
                if content := file.read(_MAX_ENVIRONMENT_BYTES):
                    return content.split(b"\0")
            vsize, endcode, env_start, env_end = map(int, stat_fields(pid, 23, 27, 50, 51))
            # Kernel threads and zombies have no memory. `endcode` is set once the environment is in place.
            if not vsize or (endcode and env_start == env_end) or boottime_s() >= until_s:
                break
            SYSTEM.sleep(EXIT_POLL_S)
    return []


def signal_all(pids: Iterable[int], number: int) -> None:
    """Signal each process, skipping processes that are gone or that this user may not signal."""
    for pid in pids:
        if pid == 0:  # how a control group lists another PID namespace's process; to kill(2), our own group
            continue
        with suppress(ProcessLookupError, PermissionError):
            os.kill(pid, number)


def refuses_signals(pid: int) -> bool:
    """Return whether a process exists that this user may not signal."""
    try:
        os.kill(pid, 0)
    except OSError as error:
        return isinstance(error, PermissionError)
    return False


def describe(pids: Iterable[int]) -> str:
    """Return the names and IDs of processes for a message, with the owner of any that we may not signal."""
    return ", ".join(map(_describe, sorted(pids)))


def _describe(pid: int) -> str:
    name = user = ""
    with suppress(*_GONE_OR_HIDDEN), open(f"/proc/{pid}/comm", encoding="utf-8", errors="replace") as file:
        name = f"{file.read().strip()} "
    if refuses_signals(pid) and (uid := owner_of(pid)) is not None:
        with suppress(KeyError):
            user = f", user {pwd.getpwuid(uid).pw_name}"
    return f"{name}(process {pid}{user})"


def find_program(name: str) -> None:
    """Raise NotStarted if no user could start this program. Only the kernel knows whether this user can."""
    modes = []
    for directory in [""] if "/" in name else os.get_exec_path():
        with suppress(OSError):
            modes.append(os.stat(os.path.join(directory, name)).st_mode)
    if not any(stat.S_ISREG(mode) and mode & 0o111 for mode in modes):
        number = errno.EACCES if modes and name else errno.ENOENT
        raise not_started(OSError(number, os.strerror(number)), name)
    if _missing_interpreter(name):
        raise not_started(OSError(errno.ENOENT, os.strerror(errno.ENOENT)), name)


def _missing_interpreter(name: str) -> str:
    """Return the interpreter in the #! line of a script if that interpreter is missing, else ""."""
    path = which(name)
    if path is None or not os.path.isfile(path):
        return ""
    with suppress(OSError), open(path, "rb") as file:
        line = file.readline(256)
        if line.startswith(b"#!"):
            args = line[2:].strip(b" \t\n").replace(b"\t", b" ").split(b" ")
            interpreter = os.fsdecode(args[0])
            return "" if os.path.exists(interpreter) else interpreter
    return ""


def _not_found_hint(name: str) -> str:
    """Return the hint for a program that was not found."""
    interpreter = _missing_interpreter(name)
    if interpreter.endswith("\r"):
        return (
            f"the script has Windows line endings; convert them with: sed -i 's/\\r$//' {shlex.quote(name)}"
        )
    if interpreter:
        return f"the interpreter {interpreter} was not found; check the script's #! line"
    if " " in name:
        return "remove the quotes around the whole command, or write: sh -c 'COMMAND'"
    if "=" in name:
        return "to set a variable, write: env NAME=VALUE COMMAND"
    return "check its name and PATH"


def not_started(error: OSError, name: str) -> NotStarted:
    """Return the error for a command that could not be started, with the exit code that env(1) would use."""
    message = f"{name!r} cannot be started: {error.strerror or error}"
    if error.errno in (errno.EAGAIN, errno.ENOMEM):
        return NotStarted(
            message, 125, hint="the host is out of memory or has reached its process limit; try again"
        )
    if error.errno == errno.ENOENT:
        return NotStarted(message, 127, hint=_not_found_hint(name))
    return NotStarted(message, 126, hint="it must be executable, and a script must begin with #!")


def is_being_killed(pid: int) -> bool:
    """Return whether SIGKILL is pending. Such a process runs no more code, but may hang in the kernel."""
    with suppress(OSError), open(f"/proc/{pid}/status", "rb") as status:
        for line in status:
            if line.startswith(b"ShdPnd:"):
                return bool(int(line.split()[1], 16) & (1 << (signal.SIGKILL - 1)))
    return False
