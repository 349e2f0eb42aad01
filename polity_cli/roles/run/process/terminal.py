"""Lets the runner share a terminal and a process group with its command.

The kernel and the user's shell do the job control. The runner only has to avoid forwarding a signal that the
whole group has received, and to clean up where polity itself has killed a process.
"""

import os
import signal
from collections.abc import Iterator
from contextlib import suppress
from typing import NamedTuple

from polity_cli.roles.run.process.watchdog import WatchdogOrder
from polity_cli.system import processes
from polity_cli.system.clock import boottime_s
from polity_cli.system.process_exit import foreground_group
from polity_cli.system.process_stat import ancestors, has_name
from polity_cli.system.proxy_link import proxy
from polity_cli.system.signals import STOP_SIGNALS, TERMINAL_SIGNALS, SignalReader
from polity_cli.system.threads import reserve_signals

FORWARDED_SIGNALS = (*STOP_SIGNALS, signal.SIGUSR1, signal.SIGUSR2)
"""These signals are passed on to the command."""
_RELAY_S = 1.0
"""How long the proxy may take to relay a signal on a busy machine."""


class _SignalArrival(NamedTuple):
    sender: int
    is_relayed: bool
    at_s: float


class SharedTerminal:
    """Receives the forwarded signals in place of their handlers, until it is closed. Raises OSError."""

    def __init__(self) -> None:
        self.signals = SignalReader(FORWARDED_SIGNALS)
        self._started_in_foreground = foreground_group() == os.getpgrp()
        self._callers = _callers_in_session()
        self._keys_from_sudo: set[int] = set()
        self._latest: dict[int, _SignalArrival] = {}

    def new_signals(self) -> Iterator[tuple[WatchdogOrder, int]]:
        """Yield the watchdog's order and the number of each signal since the last call."""
        for received in self.signals.read():
            arrival = _SignalArrival(proxy.sender_of(received), received.si_pid == proxy.pid, boottime_s())
            if not self._is_copy(received.si_signo, arrival):
                yield self._order_for(received, arrival), received.si_signo

    def _is_copy(self, number: int, arrival: _SignalArrival) -> bool:
        """Return whether this is the second arrival of a signal that was sent to both proxy and runner."""
        first = self._latest.pop(number, None)
        if (
            first is not None
            and first.sender == arrival.sender
            and first.is_relayed != arrival.is_relayed
            and arrival.at_s < first.at_s + _RELAY_S
        ):
            return True
        self._latest[number] = arrival
        return False

    def _order_for(self, received: signal.struct_siginfo, arrival: _SignalArrival) -> WatchdogOrder:
        number = received.si_signo
        sender = arrival.sender
        if number not in TERMINAL_SIGNALS:
            return WatchdogOrder.SIGNAL
        is_from_kernel = received.si_code > 0
        if number == signal.SIGHUP and (is_from_kernel or foreground_group() is None):
            # A closed terminal signals only the session leader. A shell then signals each job's whole group,
            # and the kernel signals the foreground group when the leader exits. A leader in our own group
            # is a wrapper, such as `timeout --foreground`, which signals only its child.
            leader = os.getsid(0)
            if leader == proxy.started_pid or leader == sender == os.getpgrp():
                return WatchdogOrder.BROADCAST
            # A signal to the group reaches the runner before the proxy can relay it. Any other HUP comes
            # from someone who has signalled polity after the logout.
            is_from_shell = sender in self._callers and not arrival.is_relayed
            return WatchdogOrder.DELIVERED if is_from_kernel or is_from_shell else WatchdogOrder.SIGNAL
        if number not in (signal.SIGHUP, *self._keys_from_sudo) and _is_sudo_monitor(sender):
            # In a pipeline, sudo(8) receives the keys and sends them to the whole group. Another program of
            # that name may signal polity alone, so a repeated key is forwarded.
            self._keys_from_sudo.add(number)
            return WatchdogOrder.DELIVERED
        return WatchdogOrder.DELIVERED if is_from_kernel else WatchdogOrder.SIGNAL

    def close(self) -> None:
        self.signals.close()
        if self._started_in_foreground:
            _reclaim_terminal()
        proxy.resume()


def reserve_terminal_signals() -> None:
    """Prepare this process for a `SharedTerminal`. Call this before it starts any threads."""
    if foreground_group() is not None:
        reserve_signals(FORWARDED_SIGNALS)


def _callers_in_session() -> set[int]:
    """Return the shells and wrappers that may pass a hang-up on. By then, they may have exited."""
    leader = os.getsid(0)
    callers = {leader}
    with suppress(OSError):  # an ancestor has exited, or /proc hides it
        callers.update(pid for pid in ancestors() if processes.session_of(pid) == leader)
    return callers


def _is_sudo_monitor(pid: int) -> bool:
    """Return whether this is the process through which sudo(8) runs polity on a terminal of its own."""
    return pid == os.getsid(0) and pid != os.getpgrp() and has_name(pid, b"sudo")


def _reclaim_terminal() -> None:
    """Take the terminal from a dead group. An interactive shell that polity has killed cannot return it."""
    owner = foreground_group()
    if not owner or owner == os.getpgrp():
        return
    is_of_other_user = not processes.signal_group(owner, 0)  # /proc may hide such processes
    if is_of_other_user or any(map(processes.is_running, processes.members(owner))):
        return
    mask = signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTTOU])  # it would suspend the whole group
    with suppress(OSError), open("/dev/tty", "rb", buffering=0) as terminal:
        os.tcsetpgrp(terminal.fileno(), os.getpgrp())
    signal.pthread_sigmask(signal.SIG_SETMASK, mask)
