"""Defines the sinks that a watcher delivers changes to: stdout and a command. See also `webhook.py`.

A worker delivers one change at a time by calling `deliver`. The call returns after a successful delivery. It
raises DeliveryFailed if the delivery has to be retried, and DeliveryStopped if the watcher is stopping.
"""

import json
import math
import os
import select
import signal
import subprocess
import sys
from collections.abc import Callable, Mapping
from typing import Protocol

from polity_cli.roles.watch.outbox import RoleChange
from polity_cli.system import locks, precedence, processes
from polity_cli.system.clock import Deadline, monotonic, sleep
from polity_cli.system.log import logger
from polity_cli.system.process_exit import process_exit
from polity_cli.system.shell import shell_line
from polity_cli.system.stop import Stop
from polity_cli.system.threads import run_in_thread


class Sink(Protocol):
    name: str

    def deliver(self, change: RoleChange) -> None: ...


_EXIT_CHECK_S = 0.02
"""The polling interval while a process group exits, because there is no notification for that."""
_KILL_GRACE_S = 5.0
"""The delay between TERM and KILL: enough for a script to clean up, and well within systemd's timeout."""
_LOG_WAIT_AFTER_S = 1.0
"""When to log a wait for the lock. A shorter wait for the lock is normal after a restart."""


class DeliveryFailed(Exception):
    """The delivery has to be retried; the message gives the reason.

    `pause_s` is the retry delay that the receiver requested. It applies to all roles.
    """

    def __init__(self, reason: str, pause_s: float = 0.0) -> None:
        super().__init__(reason)
        self.pause_s = pause_s


class SinkClosed(DeliveryFailed):
    """The sink is permanently closed."""


class DeliveryStopped(Exception):
    """The watcher was stopped before the change was delivered."""


class LineSink:
    """Writes a line for each change to a file descriptor, unbuffered.

    After a partial write it writes the rest of the line first, so the output has only whole lines.
    """

    name = "stdout"

    def __init__(self, fd: int, line_of: Callable[[RoleChange], str]) -> None:
        self._fd = fd
        self._line_of = line_of
        self._partly_written: RoleChange | None = None
        self._rest = b""

    def deliver(self, change: RoleChange) -> None:
        if change != self._partly_written:
            self._write_rest()  # finish another role's line first
            line = self._line_of(change).encode("utf-8", "backslashreplace")
            self._partly_written, self._rest = change, line + b"\n"
        self._write_rest()
        self._partly_written = None

    def is_closed(self) -> bool:
        """Return whether the other end of a pipe is closed."""
        poll = select.poll()
        poll.register(self._fd, 0)
        return any(events & (select.POLLERR | select.POLLNVAL) for _, events in poll.poll(0))

    def _write_rest(self) -> None:
        while self._rest:
            try:
                written = os.write(self._fd, self._rest)
            except BrokenPipeError as error:
                raise SinkClosed("stdout was closed") from error
            except OSError as error:
                raise DeliveryFailed(f"cannot write to stdout: {error.strerror}") from error
            self._rest = self._rest[written:]


class CommandSink:
    """Runs a shell command for each change; exit code 0 confirms the delivery.

    One command runs at a time, even after a watcher was killed, because the command and its children inherit
    the lock on the file at `lock_path`. The watcher releases the lock when the command exits. Setting `stop`
    terminates a running command.
    """

    name = "exec"

    def __init__(
        self,
        command: str,
        *,
        timeout_s: float,
        lock_path: str | None,
        stop: Stop,
        kill_grace_s: float = _KILL_GRACE_S,
    ) -> None:
        self._command = command
        self._timeout_s = timeout_s
        self._lock_path = lock_path
        self._stop_requested = stop
        self._kill_grace_s = kill_grace_s

    def deliver(self, change: RoleChange) -> None:
        variables = {
            "POLITY_ROLE": change.role,
            "POLITY_TERM": str(change.term),
            "POLITY_HOLDER": change.holder or "",
            "POLITY_HOLDER_ADDRESS": change.address or "",
            "POLITY_HOLDER_TAGS": json.dumps(dict(change.tags)),
            "POLITY_NODE": change.node,
        }
        fd = self._lock()
        try:
            self.run(variables, fds=() if fd is None else (fd,))
        finally:
            if fd is not None:
                # Closing is not enough: a background process of the command may still have the descriptor.
                locks.release(fd)

    def _lock(self) -> int | None:
        if self._lock_path is None:
            return None
        started_s, log_after_s = monotonic(), _LOG_WAIT_AFTER_S

        def give_up(_: int) -> bool:
            nonlocal log_after_s
            if monotonic() - started_s >= log_after_s:
                logger.warning(
                    "waiting for the command of a watcher that was killed: fuser -v %s shows its processes",
                    shell_line([str(self._lock_path)]),
                )
                log_after_s *= 4
            return self._stop_requested.is_set()

        try:
            fd = locks.acquire(self._lock_path, math.inf, give_up=give_up)
        except OSError as error:
            raise DeliveryFailed(f"cannot write {self._lock_path}: {error.strerror}") from error
        if fd is None:
            raise DeliveryStopped
        return fd

    def run(
        self, variables: Mapping[str, str], *, stdin: int = subprocess.DEVNULL, fds: tuple[int, ...] = ()
    ) -> None:
        """Run the command once, without the lock. Raises DeliveryFailed and DeliveryStopped."""
        # Stdout belongs to the watcher's own lines. Without stderr, descriptor 2 may be any file.
        output = subprocess.DEVNULL if sys.stderr is None else 2
        try:
            process = process_exit.start_child(
                lambda: subprocess.Popen(
                    ["/bin/sh", "-c", self._command],
                    env={**os.environ, **variables},
                    stdin=stdin,
                    stdout=output,
                    stderr=output,
                    pass_fds=fds,
                    process_group=0,
                    preexec_fn=precedence.before_exec(),
                )
            )
        except OSError as error:
            raise DeliveryFailed(f"cannot start the command: {error.strerror}") from error
        except ValueError as error:  # a node name contains a character that is invalid in an environment
            raise DeliveryFailed(f"cannot start the command: {error}") from error
        code = self._wait(process)
        if code is None:
            self._terminate(process)
            if self._stop_requested.is_set():
                raise DeliveryStopped
            raise DeliveryFailed(f"the command ran for more than {self._timeout_s:g} s and was killed")
        if code:
            how = f"signal {-code}" if code < 0 else f"exit code {code}"
            raise DeliveryFailed(f"the command failed with {how}")

    def _wait(self, process: subprocess.Popen[bytes]) -> int | None:
        """Return the exit code, or None after a time-out or a stop request."""
        # Leave the command unreaped, so that its process group ID is not reused before `_terminate`.
        ended = run_in_thread("exec", lambda: os.waitid(os.P_PID, process.pid, os.WEXITED | os.WNOWAIT))
        self._stop_requested.wait(self._timeout_s, until=ended)
        return process.poll()

    def _terminate(self, process: subprocess.Popen[bytes]) -> None:
        """Send TERM to the command's process group, and KILL to the processes that are left."""
        deadline = Deadline(self._kill_grace_s)
        processes.signal_group(process.pid, signal.SIGTERM)
        # `process.wait` must come last: it frees the process group ID for other processes.
        while deadline.left_s() and any(map(processes.is_running, processes.members(process.pid))):
            sleep(_EXIT_CHECK_S)
        processes.signal_group(process.pid, signal.SIGKILL)
        process.wait()
