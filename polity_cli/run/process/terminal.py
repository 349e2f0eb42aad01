"""Provides shell-style job control: resumes a stopped command, and gives it the terminal when needed."""

import os
import signal

from polity_cli.run.process.command import RunningCommand
from polity_cli.system import processes
from polity_cli.system.process_exit import foreground_group


def continue_if_stopped(command_pid: int, polity_group: int) -> bool:
    """Resume a command that was suspended from the terminal, since it would hold its role while idle.

    If the command was stopped because it reads from the terminal, it gets the terminal first, provided that
    polity has it. Until then polity keeps the terminal, as other programs of a pipeline may need it.
    Returns whether the command was given the terminal.
    """
    try:
        child_status = os.waitid(os.P_PID, command_pid, os.WSTOPPED | os.WNOHANG | os.WNOWAIT)
    except ChildProcessError:
        return False  # it has just ended
    if child_status is None:
        return False
    number = child_status.si_status
    wants_terminal = number in (signal.SIGTTIN, signal.SIGTTOU)
    if number == signal.SIGSTOP:  # su(1) stops itself like this when its child was stopped
        others = set(processes.members(command_pid)) - {command_pid}
        wants_terminal = any(processes.state_of(pid) == "T" for pid in others)
    got_terminal = wants_terminal and pass_terminal(polity_group, command_pid)
    if number == signal.SIGTSTP or got_terminal:
        processes.signal_group(command_pid, signal.SIGCONT)
    return got_terminal


def fatal_terminal_signal(command: RunningCommand, *, got_terminal: bool) -> int | None:
    """Return the signal with which the terminal has killed the command, bypassing polity and its caller.

    The sender of a signal is unknown to a parent. So, as in a shell, kill(1) looks the same as the key.
    """
    number = command.killed_by()
    is_key = number in (signal.SIGINT, signal.SIGQUIT) and foreground_group() == command.pid
    is_hang_up = number == signal.SIGHUP and got_terminal and foreground_group() is None
    return number if (is_key or is_hang_up) and number not in command.sent_s else None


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
