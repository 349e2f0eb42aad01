"""Starts child processes that die with their parent, even after an exception, Ctrl-C, SIGTERM or kill -9.

A killed parent cannot clean up, so a second process does: the reaper, a short shell script. The parent writes
its current list of children to the reaper through a pipe, and holds the pipe's only write end. When the
parent exits, for whatever reason, the pipe closes and the reaper kills the children in the last list. Three
details close the remaining gaps:

- Each child waits for a line from the parent before it starts its program. The parent sends that line only
  after it has sent the new list to the reaper. If the parent is killed in between, the child sees its pipe
  close and exits.
- The list names process groups, so the programs that a child starts, such as Serf's event handlers, are
  killed too. SIGKILL also kills stopped processes. Every child has its own session, so Ctrl-C in the terminal
  reaches only the parent, which then stops its children in its own order.
- The parent polls children without reaping them (`waitid` with WNOWAIT). The kernel reuses a process ID only
  after the process was reaped, so no unrelated process is ever killed.

Linux can also signal a child when its parent dies (PR_SET_PDEATHSIG). But it does so when the *thread* that
started the child exits, and only the child itself gets the signal.
"""

import contextlib
import os
import shutil
import signal
import subprocess
import threading
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import IO

# What a child runs first: it waits for a line, then starts its program.
_GATE = 'read -r go && exec "$@" </dev/null'

# An incomplete last line does not count: no child was started for it.
_REAPER = """
trap '' HUP INT TERM
while read -r line; do groups=$line; done
[ -z "$groups" ] || kill -s KILL -- $groups 2>/dev/null
[ -z "$1" ] || rm -rf -- "$1" 2>/dev/null || { sleep 1; rm -rf -- "$1"; }
"""


class Children:
    """Starts and kills child processes. Thread-safe.

    The folder `cleanup` is removed after the last child has exited; it need not exist yet. The descriptors in
    `held` stay open until then.
    """

    def __init__(self, *, cleanup: Path | None = None, held: Sequence[int] = ()) -> None:
        self._lock = threading.Lock()
        self._running: list[subprocess.Popen[str]] = []
        self._reaper = subprocess.Popen(
            ["/bin/sh", "-c", _REAPER, "polity-reaper", str(cleanup or "")],
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            start_new_session=True,
            pass_fds=held,
            cwd="/",
            text=True,
        )

    @property
    def pid(self) -> int:
        """The process ID of the reaper."""
        return self._reaper.pid

    def spawn(
        self,
        argv: Sequence[str],
        *,
        env: Mapping[str, str],
        stdout: IO[str] | int,
        stderr: IO[str] | int,
    ) -> subprocess.Popen[str]:
        """Start a program in a session of its own, with an empty stdin.

        Raises FileNotFoundError if the program is not in the PATH of `env`. Raises BrokenPipeError if the
        reaper is gone; nothing is started then.
        """
        program = shutil.which(argv[0], path=env.get("PATH"))
        if program is None:
            raise FileNotFoundError(argv[0])
        child = subprocess.Popen(
            ["/bin/sh", "-c", _GATE, argv[0], program, *argv[1:]],
            stdin=subprocess.PIPE,
            stdout=stdout,
            stderr=stderr,
            env=dict(env),
            start_new_session=True,
            text=True,
        )
        with self._lock:
            self._running.append(child)
            self._update_reaper()
        gate, child.stdin = child.stdin, None
        assert gate is not None
        # If the child was killed already, the caller finds it dead.
        with contextlib.suppress(BrokenPipeError), gate:
            gate.write("go\n")
        return child

    def end(self, *children: subprocess.Popen[str]) -> None:
        """Kill these children and their process groups, and wait until they are gone."""
        for child in children:
            signal_group(child, signal.SIGKILL)
        for child in children:
            child.wait()
            for pipe in (child.stdout, child.stderr):
                if pipe is not None:
                    pipe.close()
        with self._lock, contextlib.suppress(BrokenPipeError):
            self._running = [child for child in self._running if child not in children]
            self._update_reaper()

    def close(self) -> None:
        """Kill all children and stop the reaper, which removes the `cleanup` folder. Idempotent."""
        if self._reaper.returncode is not None:
            return
        try:
            self.end(*self._running)
        finally:
            assert self._reaper.stdin is not None
            with contextlib.suppress(BrokenPipeError):
                self._reaper.stdin.close()
            self._reaper.wait()

    def _update_reaper(self) -> None:
        assert self._reaper.stdin is not None
        self._reaper.stdin.write(" ".join(f"-{child.pid}" for child in self._running) + "\n")
        self._reaper.stdin.flush()


def alive(child: subprocess.Popen[str]) -> bool:
    """Return whether the child still exists, running or stopped. Does not reap it."""
    if child.returncode is not None:
        return False
    try:
        return os.waitid(os.P_PID, child.pid, os.WEXITED | os.WNOHANG | os.WNOWAIT) is None
    except ChildProcessError:
        return False


def signal_group(child: subprocess.Popen[str], number: signal.Signals) -> None:
    """Signal the child and the processes it started. Does nothing once the child was reaped."""
    if child.returncode is None:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(child.pid, number)


def stop_group(child: subprocess.Popen[str]) -> None:
    """Send SIGSTOP to the child and the processes it started, and wait until the child stops or exits."""
    if child.returncode is None:
        # The child goes first. It could never stop while it waited in vfork(2) for a process that is stopped.
        os.kill(child.pid, signal.SIGSTOP)
        os.waitid(os.P_PID, child.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)
        signal_group(child, signal.SIGSTOP)
