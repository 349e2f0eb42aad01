"""Provides shell-style job control: resumes a stopped command, and gives it the terminal when needed."""

import os
import signal

from polity_cli.system import processes


def continue_if_stopped(command_pid: int, polity_group: int) -> None:
    """Resume a command that was suspended from the terminal, since it would hold its role while idle.

    If the command was stopped because it reads from the terminal, it gets the terminal first, provided that
    polity has it. Until then polity keeps the terminal, as other programs of a pipeline may need it.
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
        others = set(processes.members(command_pid)) - {command_pid}
        wants_terminal = any(processes.state_of(pid) == "T" for pid in others)
    if number == signal.SIGTSTP or (wants_terminal and pass_terminal(polity_group, command_pid)):
        processes.signal_group(command_pid, signal.SIGCONT)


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
