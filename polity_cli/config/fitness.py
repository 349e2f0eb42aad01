"""The health check `only_if`: a command that decides whether this node may take a role."""

import os
import signal
import subprocess
from contextlib import suppress
from time import monotonic

from polity_cli.config.failover import FailoverPolicy

_KILL_WAIT_S = 0.5


class FitnessCheck:
    """One run of an `only_if` command, with its time limit. Only the exit code counts."""

    def __init__(self, policy: FailoverPolicy, node: str) -> None:
        self._timeout_s = policy.only_if_timeout
        self._deadline = monotonic() + self._timeout_s
        self._process: subprocess.Popen[bytes] | None = None
        self._error = ""
        self._is_killed = False
        try:
            self._process = subprocess.Popen(
                policy.only_if,
                env={**os.environ, "POLITY_ROLE": policy.role, "POLITY_NODE": node},
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
                start_new_session=True,
            )
        except OSError as error:
            self._error = f"only_if cannot be started: {error.strerror}"

    def poll(self) -> str | None:
        """Return why this node is not fit, "" if it is fit, or None while the command runs."""
        if self._process is None or self._error:
            return self._error
        code = self._process.poll()
        if code is None:
            if monotonic() < self._deadline:
                return None
            self.kill()
            self._error = f"only_if did not end within {self._timeout_s:g} s"
            return self._error
        return f"only_if ended with {code}" if code else ""

    @property
    def is_hanging(self) -> bool:
        """True if the command was killed but has not exited: it waits for a disk, or runs as another user."""
        return self._is_killed and self._process is not None and self._process.poll() is None

    def kill(self) -> None:
        """Kill the command's process group, as far as this user may."""
        if self._process is not None and not self._is_killed and self._process.poll() is None:
            self._is_killed = True
            with suppress(ProcessLookupError, PermissionError):
                os.killpg(self._process.pid, signal.SIGKILL)
            with suppress(subprocess.TimeoutExpired):
                self._process.wait(_KILL_WAIT_S)
