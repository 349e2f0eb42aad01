"""Guards a resource by recording the highest term seen and refusing lower ones.

A holder that was replaced may not know it yet, so the resource itself has to refuse the holder. The guard
protects anything that commands on the resource's own host can touch. It needs no clock and no network, only a
state FILE and two lock files next to it, which are never replaced:

- FILE.lock is held for the milliseconds in which FILE is read, checked and replaced.
- FILE.running is held while a command runs. Its content only informs people and waiting guards; safety does
  not depend on the content.

The guard records a term before it waits for a running command. From then on a replaced holder can start no
new command, however long its last command takes. A higher term may arrive during the wait, so the guard
checks the term again once it has locked FILE.running, just before it starts the command.

The guard guarantees the following, even if any process is killed or the power fails:

1. Once a command of term N has started, no command of a lower term starts.
2. Two commands never run at once, whatever their terms.
"""

import contextlib
import errno
import os
import signal
from collections.abc import Callable, Sequence
from typing import NamedTuple, override

from polity_cli.core.consensus.names import composed
from polity_cli.core.consensus.tenure import MAX_TERM, check_role, check_visible
from polity_cli.errors import BadInput, GuardBusy, GuardError, TermRefused
from polity_cli.roles.guard import state_file
from polity_cli.roles.guard.state_file import GuardState
from polity_cli.system import files, locks, processes
from polity_cli.system.clock import monotonic
from polity_cli.system.process_exit import process_exit
from polity_cli.system.shell import shell_line, shell_word

_MIN_WAIT_S = 0.2
"""Even with --wait 0, wait long enough for `polity guard --show` to unlock FILE.running."""
_LOCK_TIMEOUT_S = 10.0
"""FILE.lock is held longer than a few milliseconds only if its holder was stopped or the disk hangs."""
_LOCK_MODE = 0o660
"""Only the owner and the group may open the lock files, because opening is enough to lock them."""
_ANNOUNCE_WAIT_S = 0.5
"""When to report a wait. A person does not notice a shorter wait, so it needs no message."""
_POLL_CHILD_S = 0.5
"""Only a lost SIGCHLD makes the guard wait this long."""

_FORWARDED_SIGNALS = (
    signal.SIGHUP,
    signal.SIGINT,
    signal.SIGQUIT,
    signal.SIGTERM,
    signal.SIGUSR1,
    signal.SIGUSR2,
)
_RUNNING_BYTES = 64
"""The fixed length of FILE.running, so that overwriting it needs no free disk space."""


class GuardedCommand(NamedTuple):
    """The term and the process ID of the running command, each None if unknown."""

    term: int | None = None
    process: int | None = None

    @override
    def __str__(self) -> str:
        term = "a command" if self.term is None else f"a command of term {self.term}"
        return term if self.process is None else f"{term} (process {self.process})"


def running(state: str) -> GuardedCommand | None:
    """Return the command running under the guard; None if there is no command or the file is unreadable."""
    path = _running_path(os.path.realpath(state))
    if locks.is_locked(path):
        with contextlib.suppress(OSError), open(path, "rb") as file:
            return _read_running(file.fileno())
    return None


def check(
    state: str, term: int, role: str | None, *, wait_s: float, on_wait: Callable[[str], None]
) -> tuple[GuardState | None, GuardState]:
    """Check and record a term without a command. Returns the old and the new state.

    Returns when the term is on the disk and no command of a lower term runs any more. A command of the same
    term may still run. Raises TermRefused; GuardBusy after `wait_s` seconds, with the term recorded;
    GuardError; and BadInput for the wrong role.
    """
    path = _real_path(state)
    before, current = _record(path, term, role)
    fd = _lock_running(path, term, role, wait_s, on_wait, may_share_term=True)
    if fd is not None:
        os.close(fd)
        _record(path, term, role)
    return before, current


def run(
    state: str,
    term: int,
    role: str | None,
    command: Sequence[str],
    *,
    wait_s: float,
    on_wait: Callable[[str], None],
) -> int:
    """Run a command under the guard. Returns its exit code, or 128 + N if signal N killed it.

    Call this in the main thread of a process that does nothing else, because it takes over the signals.
    Raises the errors of `check`, and NotStarted. After any of these errors the command has not run.
    """
    if os.getpid() == 1:  # the first process of a container gets only the signals that it handles
        for number in _FORWARDED_SIGNALS:
            if signal.getsignal(number) is signal.SIG_DFL:
                signal.signal(number, lambda received, _: os._exit(128 + received))
    path = _real_path(state)
    _record(path, term, role)
    fd = _lock_running(path, term, role, wait_s, on_wait, may_share_term=False)
    assert fd is not None
    try:
        _replace_running(fd, path, term)
        # A higher term may have been recorded during the wait.
        _, current = _record(path, term, role)
        return _run(fd, term, current.role, command)
    finally:
        os.close(fd)


def _real_path(state: str) -> str:
    try:
        return os.path.realpath(state)
    except OSError as error:
        raise GuardError(
            f"the guard cannot use {state}: the current directory is gone",
            hint="use the full path of the file; nothing was started",
        ) from error


def _record(path: str, term: int, role: str | None) -> tuple[GuardState | None, GuardState]:
    """Check a term under FILE.lock, and make it durable. Returns the old and the new state."""
    if not 1 <= term <= MAX_TERM:
        raise BadInput(f"invalid term {term}", hint=f"terms are whole numbers from 1 to {MAX_TERM}")
    if role is not None:
        check_role(role)
    try:
        # A refusal needs neither the lock nor a writable disk.
        _check(state_file.read(path), path, term, role)
        lock = locks.acquire(f"{path}.lock", _LOCK_TIMEOUT_S, mode=_LOCK_MODE)
        if lock is None:
            raise GuardBusy(
                f"cannot lock {path}.lock: another `polity guard` holds the lock, and is suspended or hung",
                hint=f"to find it: fuser -v {shell_line([f'{path}.lock'])}",
            )
        try:
            before = state_file.read(path)
            _check(before, path, term, role)
            current = GuardState(
                term, _stored_name(role) if before is None or before.role is None else before.role
            )
            if current != before:
                state_file.write(path, current)
            else:
                # The guard that wrote the file may have been killed before the data was on the disk.
                files.sync(path)
            return before, current
        finally:
            os.close(lock)
    except OSError as error:
        raise state_file.explain(error, path) from error


def _stored_name(role: str | None) -> str | None:
    """Return the role name to store in a state file. Raises BadInput for a mistyped name."""
    if role is None or role == os.environ.get("POLITY_ROLE"):
        return role  # set by `polity run`, so the cluster already uses exactly this name
    return composed(check_visible(role, "role name"))


def _check(state: GuardState | None, path: str, term: int, role: str | None) -> None:
    """Raise TermRefused for a lower term, and BadInput for another role."""
    if state is None:
        return
    if role is not None and state.role is not None and composed(role) != composed(state.role):
        raise BadInput(
            f"{path} belongs to the role {state.role!r}, not to {role!r}",
            hint="terms of different roles cannot be compared: give each role a state file of its own",
        )
    if term < state.term:
        role_suffix = "" if state.role is None else f" of {state.role}"
        raise TermRefused(
            f"term {term}{role_suffix} is refused: {path} has seen term {state.term}",
            term=term,
            highest=state.term,
            hint=f"the holder of term {term} was replaced and must stop. To see the new holder: `polity who "
            f"{'ROLE' if state.role is None else shell_word(state.role)}` on a node of the cluster",
        )


def _lock_running(
    path: str,
    term: int,
    role: str | None,
    wait_s: float,
    on_wait: Callable[[str], None],
    *,
    may_share_term: bool,
) -> int | None:
    """Wait until no command runs, and return the descriptor of FILE.running, locked.

    Returns None if `may_share_term` and a command of this term runs. Polling cannot starve a higher term:
    lower terms are refused as soon as the higher term is recorded.
    """
    started = monotonic()
    is_announced = False
    command = GuardedCommand()

    def is_shared() -> bool:
        return may_share_term and command.term is not None and command.term >= term

    def give_up(fd: int) -> bool:
        nonlocal is_announced, command
        command = _read_running(fd)
        _check(state_file.read(path), path, term, role)
        if is_shared():
            return True
        if not is_announced and wait_s and monotonic() - started > _ANNOUNCE_WAIT_S:
            is_announced = True
            on_wait(
                f"waiting up to {wait_s:g} s for {command}, which is still running under the guard of {path}"
            )
        return False

    try:
        fd = locks.acquire(_running_path(path), max(wait_s, _MIN_WAIT_S), mode=_LOCK_MODE, give_up=give_up)
    except OSError as error:
        raise state_file.explain(error, path) from error
    if fd is None and not is_shared():
        raise GuardBusy(
            f"{command} is still running under the guard of {path} after {wait_s:g} s",
            hint=f"try again, or find it: fuser -v {shell_line([_running_path(path)])}. Term {term} is "
            "recorded, so no command of a lower term starts any more",
        )
    return fd


def _running_path(path: str) -> str:
    return f"{path}.running"


def _read_running(fd: int) -> GuardedCommand:
    """Parse FILE.running, which may be empty if the disk was full."""
    fields = os.pread(fd, 100, 0).decode("ascii", "replace").split()
    numbers = [int(word) if word.isascii() and word.isdigit() else None for word in fields[:2]]
    return GuardedCommand(*numbers)


def _write_running(fd: int, text: str) -> None:
    os.pwrite(fd, text.ljust(_RUNNING_BYTES).encode(), 0)


def _replace_running(fd: int, path: str, term: int) -> None:
    """Overwrite the earlier command's term in FILE.running, so that no reader thinks it is still running."""
    try:
        _write_running(fd, f"{term}\n")
    except OSError:
        try:
            os.ftruncate(fd, 0)  # on a full disk the command may run, but without its term in the file
        except OSError as error:
            raise state_file.explain(error, _running_path(path)) from error


def _run(lock: int, term: int, role: str | None, command: Sequence[str]) -> int:
    """Start the command, forward signals to it, and return its exit code."""
    if not command[0]:  # posix_spawnp would raise ValueError
        raise processes.not_started(OSError(errno.ENOENT, os.strerror(errno.ENOENT)), "")
    env = {**os.environ, "POLITY_TERM": str(term)}
    if role is not None:
        env["POLITY_ROLE"] = role
    # A flock(2) lock lasts until the last descriptor of the open file is closed. The command inherits a
    # descriptor, so the lock survives a kill -9 of the guard. The guard keeps its own descriptor open, in
    # case the command closes all inherited descriptors.
    os.set_inheritable(lock, True)
    # Signals that were ignored before, for example by nohup, stay ignored by the command too.
    forwarded = {number for number in _FORWARDED_SIGNALS if signal.getsignal(number) is not signal.SIG_IGN}
    sigchld_handler = signal.signal(signal.SIGCHLD, signal.SIG_DFL)  # if ignored, the exit code would be lost
    # Block the signals before starting the command. Each signal then either kills the guard before the
    # command exists, or stays pending until the guard forwards it.
    mask = signal.pthread_sigmask(signal.SIG_BLOCK, {*forwarded, signal.SIGCHLD})
    try:
        if signal.sigpending() & forwarded:
            signal.pthread_sigmask(signal.SIG_SETMASK, mask)  # a pending signal usually kills the guard
            signal.pthread_sigmask(signal.SIG_BLOCK, {*forwarded, signal.SIGCHLD})
        try:
            # subprocess cannot restore the signal mask in the child, except by the unsafe preexec_fn.
            process = os.posix_spawnp(
                command[0],
                list(command),
                env,
                setsigmask=mask,
                # Python ignores these two signals, and the command would inherit that.
                setsigdef=[signal.SIGPIPE, signal.SIGXFSZ],
            )
        except OSError as error:
            raise processes.not_started(error, command[0]) from error
        with contextlib.suppress(OSError):  # the file has the term already
            _write_running(lock, f"{term} {process}\n")
        code = _await(process, forwarded)
        # Discard signals that came too late. They would kill the guard before it returns the exit code.
        while late := signal.sigtimedwait(forwarded, 0):
            process_exit.note_signal(late.si_signo, is_forwarded=True)
        return code
    finally:
        signal.signal(signal.SIGCHLD, signal.SIG_DFL if sigchld_handler is None else sigchld_handler)
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)


def _await(process: int, forwarded: set[signal.Signals]) -> int:
    """Forward signals to the child until it exits, and return its exit code. The signals must be blocked."""
    while True:
        # Poll as well, because SIGCHLD is lost if the kernel delivers it to another thread of this process.
        received = signal.sigtimedwait({*forwarded, signal.SIGCHLD}, _POLL_CHILD_S)
        if received is None or received.si_signo == signal.SIGCHLD:
            done, status = os.waitpid(process, os.WNOHANG)
            if done:
                code = os.waitstatus_to_exitcode(status)
                return code if code >= 0 else 128 - code
            continue
        process_exit.note_signal(received.si_signo, is_forwarded=True)
        # A signal from the kernel, such as Ctrl-C at a terminal, has already reached the command, which is in
        # the same process group. A hang-up is the exception: it goes only to the leader of the session.
        is_from_process = received.si_code <= 0
        if is_from_process or (received.si_signo == signal.SIGHUP and os.getsid(0) == os.getpid()):
            with contextlib.suppress(PermissionError):  # sudo(8) runs as root
                os.kill(process, received.si_signo)
