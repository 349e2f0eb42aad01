"""Provides shell-style job control: lends the terminal to the command, and resumes a stopped command.

An interactive command gets the terminal before it starts, because some programs skip their prompts in the
background. Any other command gets it when it first reads from it, since a pipeline may need it until then.
"""

import os
import signal
from collections.abc import Collection
from contextlib import suppress

from polity_cli.run.process.key_listener import KeyListener, listeners_in
from polity_cli.system import processes
from polity_cli.system.process_exit import foreground_group
from polity_cli.system.process_stat import ancestors_in_session

LISTENER_REPLY_S = 1.0
"""How long the listener may take to reply on a busy machine."""


class CommandTerminal:
    """The terminal that the watchdog passes between `polity_group` and the command's process group.

    The listener joins the command's group before the group gets the terminal, and stays until polity has the
    terminal again. Every key therefore reaches either the listener or polity. As in polity, signals that were
    `ignored` at the start do not count.
    """

    def __init__(self, polity_group: int, ignored: Collection[int]) -> None:
        self._polity_group = polity_group
        self._ignored = ignored
        self._borrower: int | None = None
        """The command's group, once it has been given the terminal."""
        self._listener: KeyListener | None = None

    @property
    def listener_pid(self) -> int | None:
        return None if self._listener is None else self._listener.pid

    @property
    def listener_fd(self) -> int | None:
        """A descriptor that becomes readable when there are `new_signals`."""
        return None if self._listener is None else self._listener.fd

    def is_interactive(self) -> bool:
        """Return whether stdin and stdout are the terminal, and no other program shares it with polity."""
        group = self._polity_group
        if group == 0:  # The group is outside this PID namespace, so the terminal could not be returned.
            return False
        try:
            if os.tcgetpgrp(0) != group or os.tcgetpgrp(1) != group:
                return False
        except OSError:
            return False
        others = set(processes.members(group)) - set(listeners_in(group))
        with suppress(OSError):  # an ancestor has exited, or /proc hides it
            for ancestor in ancestors_in_session():
                others.discard(ancestor)
        return not any(map(processes.is_running, others))

    def has_hung_up(self) -> bool:
        """Return whether the terminal was closed after the command got it."""
        return self._borrower is not None and foreground_group() is None

    def lend(self, group: int) -> bool:
        """Give the terminal to the command's group if polity has it. Return whether the group has it now."""
        if foreground_group() not in (self._polity_group, group):
            return False
        if self._listener is None:
            with suppress(OSError):  # At the process limit, the prompt matters more than the listener.
                self._listener = KeyListener(group, listeners_in(self._polity_group))
        self._borrower = group
        return pass_terminal(self._polity_group, group)

    def continue_if_stopped(self, command_pid: int) -> None:
        """Resume a command that was suspended from the terminal, since it would hold its role while idle.

        If the command was stopped because it reads from the terminal, it gets the terminal first.
        """
        try:
            child_status = os.waitid(os.P_PID, command_pid, os.WSTOPPED | os.WNOHANG | os.WNOWAIT)
        except ChildProcessError:
            return  # it has just ended
        if child_status is None:
            return
        number = child_status.si_status
        wants_terminal = number in (signal.SIGTTIN, signal.SIGTTOU)
        if number == signal.SIGSTOP:  # su(1) stops itself like this when its child was stopped
            others = set(processes.members(command_pid)) - {command_pid, *listeners_in(command_pid)}
            wants_terminal = any(processes.state_of(pid) == "T" for pid in others)
        if number == signal.SIGTSTP or (wants_terminal and self.lend(command_pid)):
            processes.signal_group(command_pid, signal.SIGCONT)

    def new_signals(self, limit_s: float = 0.0) -> list[int]:
        """Return the signals that the terminal has sent to the command since the last call.

        Without a `limit_s` for the listener to catch up, the latest may be left for the next call.
        """
        if self._listener is None:
            return []
        numbers = self._listener.read_all(limit_s) if limit_s > 0 else self._listener.read()
        return [number for number in numbers if number not in self._ignored]

    def close(self) -> list[int]:
        """Return the terminal to polity, and stop the listener. Returns its remaining signals."""
        if self._borrower is not None:
            pass_terminal(self._borrower, self._polity_group)
            reclaim_terminal(self._polity_group)  # A nested shell or lock may have been killed.
        numbers = self.new_signals(LISTENER_REPLY_S)
        if self._listener is not None:
            self._listener.close()
            self._listener = None
        return numbers


def reclaim_terminal(group: int) -> None:
    """Give the terminal to `group` if all processes that had it are dead."""
    owner = foreground_group()
    if not owner or not processes.signal_group(owner, 0):  # /proc may hide the processes of other users
        return
    if not any(map(processes.is_running, processes.members(owner))):
        pass_terminal(owner, group)


def pass_terminal(owner: int, group: int) -> bool:
    """Pass the terminal from process group `owner` to `group`. Return whether `group` now has it."""
    try:
        terminal = os.open("/dev/tty", os.O_RDWR | os.O_CLOEXEC)
    except OSError:
        return False
    try:
        if os.tcgetpgrp(terminal) == owner:
            # tcsetpgrp from the background would stop this process.
            signal.signal(signal.SIGTTOU, signal.SIG_IGN)
            os.tcsetpgrp(terminal, group)
        return os.tcgetpgrp(terminal) == group
    except OSError:
        return False
    finally:
        os.close(terminal)
