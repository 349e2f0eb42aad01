"""Starts the command of a run. If the process that started it is killed, the kernel kills the command too."""

import ctypes
import os
import signal
from collections.abc import Callable, Collection, Sequence
from typing import NoReturn

from polity_cli.run.process.command import RunningCommand
from polity_cli.run.process.parent_death import ParentDeathSignal, die_with_parent
from polity_cli.system import precedence
from polity_cli.system.signals import STOP_SIGNALS


def launch(
    argv: Sequence[str],
    ignored: Collection[int],
    stop_signal: int = signal.SIGTERM,
    prepare: Callable[[int], object] | None = None,
) -> RunningCommand:
    """Start a command in a process group of its own.

    The command ignores the signals that were `ignored` when polity started, except a `stop_signal` other than
    TERM. `prepare` is called with the ID of the new group, before the program is executed.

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
    gate = os.pipe() if prepare else None
    pid = os.fork()
    if pid == 0:
        _exec(c_argv, parent, parent_death, ignored, failure_w, gate[0] if gate else None)
    parent_death.close_parents_copy()
    os.close(failure_w)
    if prepare and gate:
        os.setpgid(pid, pid)  # the child may not have run yet
        prepare(pid)
        os.write(gate[1], b".")
        for fd in gate:
            os.close(fd)
    failure = os.read(failure_r, 16)
    os.close(failure_r)
    if failure:
        os.waitpid(pid, 0)
        raise OSError(int(failure), os.strerror(int(failure)))
    return RunningCommand(pid, parent_death, stop_signal)


def _exec(
    c_argv: ctypes.Array[ctypes.c_char_p],
    parent: int,
    parent_death: ParentDeathSignal,
    ignored: Collection[int],
    failure: int,
    gate: int | None,
) -> NoReturn:
    """Execute the command in the forked child, once `gate` is readable.

    On error, write the errno to the descriptor `failure`.
    """
    libc = ctypes.CDLL(None, use_errno=True)
    try:
        # This covers the time until `arm` is called. It is the only protection in a service that may not use
        # unix sockets.
        die_with_parent(parent)
        os.setpgid(0, 0)
        parent_death.arm()
        restore_signals(ignored)
        precedence.give_up()
        if gate is not None:
            os.read(gate, 1)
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
