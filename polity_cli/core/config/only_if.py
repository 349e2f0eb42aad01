"""Runs a role's `only_if` command, which decides whether this node is eligible to take the role."""

import os
import signal
import subprocess
from contextlib import suppress
from typing import IO

from polity_cli.core.config.failover import FailoverPolicy
from polity_cli.errors import NotFit
from polity_cli.system import precedence
from polity_cli.system.clock import SYSTEM
from polity_cli.system.output import KEPT_BYTES, PIPE_BYTES, last_line
from polity_cli.system.process_exit import process_exit
from polity_cli.system.processes import EXIT_POLL_S
from polity_cli.system.stop import Stop
from polity_cli.system.waits import waiting_for

_KILL_WAIT_S = 0.5
_PRINT_STATUS = 'exec 3>&2 2>&1; (exec "$@" 3>&-); echo $? >&3'
"""A shell script that runs its arguments, and keeps its standard error for their exit status."""


class CheckFailed(NotFit):
    """The node is currently not eligible. `why` comes from `OnlyIfCheck.poll` or from the work itself."""

    why = ""
    cause = ""
    """Like `why`, but without a command's output, so that a repeated failure can be recognised."""
    has_timed_out = False


def check_failed(text: str, why: str, hint: str, *, cause: str = "") -> CheckFailed:
    error = CheckFailed(text, hint=hint)
    error.why = why
    error.cause = cause or why
    return error


@waiting_for("the only_if command")
def check_eligible(policy: FailoverPolicy | None, node: str, stop: Stop) -> None:
    """Run the role's `only_if` command, if there is one. Raises NotFit unless it succeeds."""
    if policy is None or not policy.only_if:
        return
    check = OnlyIfCheck(policy, node)
    try:
        while (why := check.poll()) is None and not stop.is_set():
            SYSTEM.sleep(EXIT_POLL_S)
    finally:
        check.kill()
    if why != "":
        text = f"{node} is not eligible to hold {policy.role}: {why or 'interrupted'}"
        hint = f"check only_if under [roles.{policy.role}] in this node's configuration file"
        error = check_failed(text, why or "", hint, cause=check.cause)
        error.has_timed_out = check.has_timed_out
        raise error


class OnlyIfCheck:
    """One run of an `only_if` command, with its time limit. Only the exit status decides.

    A program that ignores SIGCHLD or reaps its own children loses that status, and `subprocess` then reports
    a success. In such a program, a shell runs the command and prints the status.
    """

    def __init__(self, policy: FailoverPolicy, node: str) -> None:
        self._policy = policy
        self._node = node
        self._deadline = SYSTEM.monotonic() + policy.only_if_timeout
        self._process: subprocess.Popen[bytes] | None = None
        self.cause = ""
        """Why the check failed, without the command's output, which may differ each time."""
        self.has_timed_out = False
        self._result: str | None = None
        self._output = b""
        self._is_killed = False
        self._uses_shell = signal.getsignal(signal.SIGCHLD) != signal.SIG_DFL
        self._start()

    def poll(self) -> str | None:
        """Return why this node is not eligible, "" if it is, or None while the command is running."""
        if self._process is None or self._result is not None:
            return self._result
        try:
            status = _printed_status(self._process) if self._uses_shell else _exit_status(self._process)
        except ChildProcessError:
            # A thread or a C library reaps children without a handler that Python knows of.
            self.kill()
            self._uses_shell = True
            self._start()
            return self._result
        self._output = (self._output + _read(self._process.stdout))[-KEPT_BYTES:]
        if status is None and SYSTEM.monotonic() < self._deadline:
            return None
        self.kill()
        if status is None:
            self.has_timed_out = True
            self._fail(f"timed out after {self._policy.only_if_timeout:g} s", last_line(self._output))
        elif status != 0:
            self._fail(f"exited with status {status}", last_line(self._output))
        else:
            self._result = ""
        return self._result

    @property
    def is_hanging(self) -> bool:
        """True if the command was killed but has not exited: it waits for a disk, or runs as another user."""
        return self._is_killed and self._process is not None and self._process.poll() is None

    def kill(self) -> None:
        """Kill the command's process group, as far as this user may. Do not call `poll` afterwards."""
        if self._process is None:
            return
        if not self._is_killed and self._process.poll() is None:
            self._is_killed = True
            with suppress(ProcessLookupError, PermissionError):
                os.killpg(self._process.pid, signal.SIGKILL)
            with suppress(subprocess.TimeoutExpired):
                self._process.wait(_KILL_WAIT_S)
        for pipe in (self._process.stdout, self._process.stderr):
            if pipe is not None:
                pipe.close()

    def _start(self) -> None:
        command = self._policy.only_if
        if self._uses_shell:
            command = ("/bin/sh", "-c", _PRINT_STATUS, "sh", *command)
        try:
            self._process = process_exit.start_child(
                lambda: subprocess.Popen(
                    command,
                    env={**os.environ, "POLITY_ROLE": self._policy.role, "POLITY_NODE": self._node},
                    stdin=subprocess.DEVNULL,
                    stdout=subprocess.PIPE,
                    stderr=subprocess.PIPE if self._uses_shell else subprocess.STDOUT,
                    start_new_session=True,
                    preexec_fn=precedence.before_exec(),
                )
            )
        except OSError as error:
            self._fail("cannot be started", error.strerror)

    def _fail(self, how: str, detail: str | None) -> None:
        self.cause = f"only_if {how}"
        self._result = f"{self.cause}: {detail}" if detail else self.cause


def _exit_status(process: subprocess.Popen[bytes]) -> int | None:
    """Like `Popen.poll`, but raises ChildProcessError if something else has reaped the process."""
    pid, status = os.waitpid(process.pid, os.WNOHANG)
    if pid:
        process.returncode = os.waitstatus_to_exitcode(status)
    return process.returncode


def _printed_status(shell: subprocess.Popen[bytes]) -> int | None:
    """Return the status that the shell has printed, or None while it is running."""
    if shell.poll() is None:
        return None
    status = last_line(_read(shell.stderr))
    return int(status) if status.isdecimal() else -signal.SIGKILL  # only a signal keeps it from printing


def _read(pipe: IO[bytes] | None) -> bytes:
    """Return what is in the pipe now. A background process may keep it open after the command."""
    if pipe is not None and not pipe.closed:
        os.set_blocking(pipe.fileno(), False)
        with suppress(BlockingIOError):
            return os.read(pipe.fileno(), PIPE_BYTES)
    return b""
