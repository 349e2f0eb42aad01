"""Starts the command of a run. If the process that started it is killed, the kernel kills the command too."""

import ctypes
import os
import select
import signal
from collections.abc import Callable, Collection, Sequence
from functools import partial
from typing import NamedTuple, NoReturn

from polity_cli.roles.run.process.command import RunningCommand, SharedGroupCommand, is_stopped
from polity_cli.roles.run.process.parent_death import ParentDeathSignal
from polity_cli.system import precedence
from polity_cli.system.clock import boottime_s
from polity_cli.system.processes import die_with_parent
from polity_cli.system.signals import STOP_SIGNALS, SUSPEND_SIGNALS

_CHECK_STOPPED_MS = 20
"""How often to check whether a command was suspended before it could start, which causes no event."""


class GroupSharing(NamedTuple):
    """How to start a command in the process group of a watchdog that has blocked all signals."""

    mask: Collection[int]
    """The signals that the command blocks."""
    deadline_s: float
    """When to stop waiting for the start, which a hung disk can delay."""


def launch(
    argv: Sequence[str],
    ignored: Collection[int],
    stop_signal: int = signal.SIGTERM,
    sharing: GroupSharing | None = None,
) -> RunningCommand:
    """Start a command in a process group of its own, or with `sharing` in the one that this process leaves.

    The command ignores the signals that were `ignored` when polity started, except a `stop_signal` other than
    TERM.

    Raises OSError if it cannot be started. `subprocess` is not suitable: it neither runs a script without a
    #! line, nor leaves the child unreaped (`RunningCommand.has_ended`).
    """
    if stop_signal != signal.SIGTERM:
        # A shell starts background jobs with INT and QUIT ignored, and a script cannot trap such a signal.
        ignored = set(ignored) - {stop_signal}
    c_argv = (ctypes.c_char_p * (len(argv) + 1))(*map(os.fsencode, argv), None)
    parent = os.getpid()
    parent_death = ParentDeathSignal()
    failure_r, failure_w = os.pipe()
    group = os.getpgrp()
    session = os.getsid(0)
    enter_group: Callable[[], None] = os.setpgrp
    if sharing:
        gate_r, gate_w = os.pipe()
        enter_group = partial(_wait_at_gate, gate_r, sharing.mask)
    pid = os.fork()
    if pid == 0:
        _exec(c_argv, parent, parent_death, ignored, failure_w, enter_group)
    parent_death.close_parents_copy()
    os.close(failure_w)
    if sharing:
        # A new group is not enough. With a parent elsewhere in its session, the command's group would never
        # count as orphaned, so the kernel would suspend it even when no shell is left to resume it.
        os.setsid()
        for number in signal.sigpending().intersection((*STOP_SIGNALS, *SUSPEND_SIGNALS)):
            os.kill(pid, number)  # if the signal came after the fork, it is pending there too, and merges
        os.write(gate_w, b".")
        os.close(gate_r)
        os.close(gate_w)
    failure = b""
    if sharing is None or _wait_for_exec(pid, failure_r, sharing.deadline_s):
        failure = os.read(failure_r, 16)
    os.close(failure_r)
    if failure:
        os.waitpid(pid, 0)
        raise OSError(int(failure), os.strerror(int(failure)))
    if sharing:
        return SharedGroupCommand(pid, parent_death, stop_signal, session, group)
    return RunningCommand(pid, parent_death, stop_signal, session)


def _wait_for_exec(child: int, failure: int, deadline_s: float) -> bool:
    """Wait until the pipe `failure` is readable. Return False at the deadline, or if the child is suspended.

    A suspended child keeps the lock, so the watchdog has to go back to reading the renewals.
    """
    poller = select.poll()
    poller.register(failure, select.POLLIN)
    while not poller.poll(_CHECK_STOPPED_MS):
        if is_stopped(child) or boottime_s() >= deadline_s:
            return False
    return True


def _wait_at_gate(gate: int, mask: Collection[int]) -> None:
    """Wait until signals to the group can no longer kill or suspend the watchdog."""
    os.read(gate, 1)
    signal.pthread_sigmask(signal.SIG_SETMASK, mask)


def _exec(
    c_argv: ctypes.Array[ctypes.c_char_p],
    parent: int,
    parent_death: ParentDeathSignal,
    ignored: Collection[int],
    failure: int,
    enter_group: Callable[[], None],
) -> NoReturn:
    """Execute the command in the forked child. On error, write the errno to the descriptor `failure`."""
    libc = ctypes.CDLL(None, use_errno=True)
    try:
        # This covers the time until `arm` is called. It is the only protection in a service that may not use
        # unix sockets.
        die_with_parent(parent)
        restore_signals(ignored)
        enter_group()
        parent_death.arm()
        precedence.give_up()
        # Like env(1), execvp has /bin/sh run a script that has no #! line.
        libc.execvp(c_argv[0], c_argv)
        os.write(failure, str(ctypes.get_errno()).encode())
    except OSError as error:
        os.write(failure, str(error.errno).encode())
    finally:
        os._exit(127)


def restore_signals(ignored: Collection[int]) -> None:
    """Ignore the signals that were ignored when polity was started, for example by nohup(1), and no others.

    PIPE and XFSZ always get their default action: Python ignores both, and hides what they were before.
    """
    for number in (*STOP_SIGNALS, signal.SIGCHLD, signal.SIGPIPE, signal.SIGXFSZ):
        signal.signal(number, signal.SIG_IGN if number in ignored else signal.SIG_DFL)
