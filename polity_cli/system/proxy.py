"""Gives the shell a process of its own to suspend, so that `polity run` can keep renewing its lease.

Suspending a client such as psql does not stop the work on its server, so the lock must outlast Ctrl-Z. But a
shell shows its prompt only once its child has stopped. On a terminal, `polity run` therefore forks:

    shell ── proxy ── runner ── watchdog ── command

The *proxy* is the process that the user started. It relays signals to the runner, and ends as the runner
does. If it is killed, the kernel kills the runner. Both stay in the caller's process group, but the runner
ignores Ctrl-Z while the command runs (`roles/run/holding/runner.py`).
"""

import mmap
import os
import signal
from contextlib import suppress
from typing import NoReturn

from polity_cli.system.processes import die_with_parent
from polity_cli.system.proxy_link import proxy
from polity_cli.system.signals import SUSPEND_SIGNALS, TERMINAL_SIGNALS

_RELAYED_SIGNALS = signal.valid_signals().difference(SUSPEND_SIGNALS)


def fork_runner() -> None:
    """Turn this process into the proxy, and return in its child. Call this before starting any threads."""
    own_pid = os.getpid()
    mask = signal.pthread_sigmask(signal.SIG_BLOCK, _RELAYED_SIGNALS)
    on_child_exit = signal.signal(signal.SIGCHLD, signal.SIG_DFL)  # if ignored, the status would be lost
    try:
        proxy.senders = memoryview(mmap.mmap(-1, mmap.PAGESIZE)).cast("i")
        runner = os.fork()
    except OSError:
        pass  # the run reports the shortage when it forks its watchdog
    else:
        if runner:
            _exit_like(_relay_signals(runner))
        die_with_parent(own_pid)
        proxy.pid = own_pid
    signal.signal(signal.SIGCHLD, on_child_exit)
    signal.pthread_sigmask(signal.SIG_SETMASK, mask)


def _relay_signals(runner: int) -> int:
    """Relay signals until the runner has ended, and return its status, as waitpid(2) does."""
    early = signal.sigpending()  # the runner may not have existed when these were sent
    while True:
        received = signal.sigwaitinfo(_RELAYED_SIGNALS)
        number = received.si_signo
        if number == signal.SIGCHLD:
            if (status := _reap(runner)) is not None:
                return status
        elif number in early or not _is_for_whole_group(received):
            early.discard(number)
            proxy.senders[number] = received.si_pid
            os.kill(runner, number)


def _is_for_whole_group(received: signal.struct_siginfo) -> bool:
    """Return whether the terminal has sent this signal to the runner too."""
    if received.si_signo == signal.SIGHUP and os.getsid(0) == os.getpid():
        return False  # a closed terminal signals only the session leader
    is_from_kernel = received.si_code > 0
    return is_from_kernel and received.si_signo in TERMINAL_SIGNALS


def _reap(runner: int) -> int | None:
    """Return the runner's status if it has ended. In a container, this also reaps adopted orphans."""
    while True:
        pid, status = os.waitpid(-1, os.WNOHANG)
        if pid == runner:
            return status
        if not pid:
            return None


def _exit_like(status: int) -> NoReturn:
    """Exit with the runner's code, or die from its signal, because bash ends a script only for the latter."""
    if os.WIFEXITED(status):
        os._exit(os.WEXITSTATUS(status))
    number = os.WTERMSIG(status)
    if not os.WCOREDUMP(status):  # a second core file would replace the runner's
        with suppress(OSError):  # SIGKILL has no handler
            signal.signal(number, signal.SIG_DFL)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, [number])
        signal.raise_signal(number)  # this has no effect on the first process of a container
    os._exit(128 + number)
