"""Runs the `only_if` command, which decides whether this node is eligible to take a role."""

import os
import signal
import subprocess
from contextlib import suppress

from polity_cli.config.failover import FailoverPolicy
from polity_cli.system import precedence
from polity_cli.system.clock import SYSTEM
from polity_cli.system.output import KEPT_BYTES, PIPE_BYTES, last_line
from polity_cli.system.process_exit import process_exit

_KILL_WAIT_S = 0.5


class FitnessCheck:
    """One run of an `only_if` command, with its time limit. Only the exit code decides."""

    def __init__(self, policy: FailoverPolicy, node: str) -> None:
        self._timeout_s = policy.only_if_timeout
        self._deadline = SYSTEM.monotonic() + self._timeout_s
        self._process: subprocess.Popen[bytes] | None = None
        self.cause = ""
        """Why the check failed, without the command's output, which may differ each time."""
        self._error = ""
        self._output = b""
        self._is_killed = False
        try:
            self._process = process_exit.start_child(
                lambda: subprocess.Popen(
                    policy.only_if,
                    env={**os.environ, "POLITY_ROLE": policy.role, "POLITY_NODE": node},
                    stdin=subprocess.DEVNULL,
                    stdout=subprocess.PIPE,
                    stderr=subprocess.STDOUT,
                    start_new_session=True,
                    preexec_fn=precedence.before_exec(),
                )
            )
        except OSError as error:
            self.cause = "only_if cannot be started"
            self._error = f"{self.cause}: {error.strerror}"
        else:
            assert self._process.stdout is not None
            os.set_blocking(self._process.stdout.fileno(), False)

    def poll(self) -> str | None:
        """Return why this node is not eligible, "" if it is, or None while the command is running."""
        if self._process is None or self._error:
            return self._error
        code = self._process.poll()
        pipe = self._process.stdout
        if pipe is not None and not pipe.closed:
            with suppress(BlockingIOError):
                self._output = (self._output + os.read(pipe.fileno(), PIPE_BYTES))[-KEPT_BYTES:]
        if code is None and SYSTEM.monotonic() < self._deadline:
            return None
        self.kill()
        if code != 0:
            how = f"exited with status {code}" if code else f"timed out after {self._timeout_s:g} s"
            line = last_line(self._output)
            self.cause = f"only_if {how}"
            self._error = f"{self.cause}: {line}" if line else self.cause
        return self._error

    @property
    def is_hanging(self) -> bool:
        """True if the command was killed but has not exited: it waits for a disk, or runs as another user."""
        return self._is_killed and self._process is not None and self._process.poll() is None

    def kill(self) -> None:
        """Kill the command's process group, as far as this user may, and read no more of its output."""
        if self._process is not None and not self._is_killed and self._process.poll() is None:
            self._is_killed = True
            with suppress(ProcessLookupError, PermissionError):
                os.killpg(self._process.pid, signal.SIGKILL)
            with suppress(subprocess.TimeoutExpired):
                self._process.wait(_KILL_WAIT_S)
        if self._process is not None and self._process.stdout is not None:
            self._process.stdout.close()
