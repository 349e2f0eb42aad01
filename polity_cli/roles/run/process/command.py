"""Tracks and signals a command and all its descendants, including those in other groups and sessions."""

import os
import signal
from collections.abc import Collection
from contextlib import suppress
from math import inf
from typing import override

from polity_cli.roles.run.process.daemons import with_su_sessions, without_daemons
from polity_cli.roles.run.process.parent_death import ParentDeathSignal
from polity_cli.system import processes, signals
from polity_cli.system.clock import boottime_s
from polity_cli.system.process_stat import ignores_signal

KILL_TAKES_S = 1.0
"""How long to wait after SIGKILL.

A process that survives longer belongs to another user, or is blocked in disk I/O.
"""
EXIT_AFTER_SIGNAL_S = 5.0
"""HUP, QUIT and Ctrl-C at the command's terminal count as stop requests only if it exits within this time.

Servers reload on HUP, Java dumps its threads on QUIT, and psql cancels a query on Ctrl-C.
"""
_MAX_NAMED_PROCESSES = 20
"""How many processes `first_names` looks at. It runs before a stop signal, which must not wait."""


class RunningCommand:
    """A running command, which is a child of this process and leads its own process group.

    This process must be a subreaper (`processes.adopt_orphans`). Descendants of the command that lose their
    parent, as daemons do, then become its children, which is how they are found. So this process must start
    no other children.

    The command gets `stop_signal` in place of every TERM. It was started in `session`.
    """

    def __init__(self, pid: int, parent_death: ParentDeathSignal, stop_signal: int, session: int) -> None:
        self.pid = pid
        self._sessions = {session, pid}  # the first process may start a session of its own
        self._stop_signal = stop_signal
        self._parent_death = parent_death  # if it were dropped, the kernel would kill the command
        self.exit_pidfd: int | None = None
        """Becomes readable when the first process has ended. None where a container forbids this."""
        with suppress(OSError):
            self.exit_pidfd = processes.pidfd_open(pid)
        self.sent_s: dict[int, float] = {}
        """When each signal was last sent to the group, by `signal` or by the terminal."""
        self._forwarded_s: dict[int, float] = {}
        """When `signal` was last called with each signal, before TERM was replaced."""
        self.got_stop_signal = False
        self.trusts_hidden_daemons = False
        """The argument for `without_daemons`."""

    def has_ended(self) -> bool:
        """Return whether the command's first process has ended.

        That process is left unreaped, so that the kernel gives its ID to no other process or group.
        """
        return os.waitid(os.P_PID, self.pid, os.WEXITED | os.WNOHANG | os.WNOWAIT) is not None

    def killed_by(self) -> int | None:
        """Return the signal that killed the first process, or None if it is running or has exited."""
        result = os.waitid(os.P_PID, self.pid, os.WEXITED | os.WNOHANG | os.WNOWAIT)
        return None if result is None or result.si_code == os.CLD_EXITED else result.si_status

    def has_exited_by_itself(self) -> bool:
        """Return whether the first process has exited without being killed or asked to stop."""
        if (
            not self.has_ended()
            or self.killed_by()
            or signal.SIGINT in self._forwarded_s
            or self._stop_signal in self.sent_s
        ):
            return False
        return not any(
            self.has_received(number, within_s=EXIT_AFTER_SIGNAL_S) for number in signals.STOP_SIGNALS
        )

    def disown(self) -> None:
        """Let the command's remaining processes outlive this process."""
        self._parent_death.disarm()

    def running(self) -> list[int]:
        """Return all processes of the command that may still run."""
        children = set(processes.children(os.getpid()))
        pids = set(processes.members(self.pid))
        for child in children:
            pids.update(processes.family(child))
        if self.has_ended():
            pids.discard(self.pid)  # /proc may hide from this user that it is a zombie
        running = list(filter(processes.is_running, pids))
        # If there are new children, a process may have started one and ended during the search.
        return running or list(set(processes.children(os.getpid())) - children)

    def unfinished(self, running: Collection[int]) -> list[int]:
        """Return those of the `running` processes that are not daemons (`daemons.py`)."""
        if unfinished := without_daemons(running, self._sessions, self.trusts_hidden_daemons):
            return unfinished
        # A process may have started another one and ended during the search, which a daemon hides.
        adopted = filter(processes.is_running, set(processes.children(os.getpid())) - {self.pid})
        return without_daemons({*running, *adopted}, self._sessions, self.trusts_hidden_daemons)

    def in_own_sessions(self, pids: Collection[int]) -> list[int]:
        """Return the processes that are no daemons, and any that have just exited and may have a child."""
        return [pid for pid in pids if processes.session_of(pid) in (*self._sessions, None)]

    def note_su_sessions(self) -> None:
        """Count the sessions of any running `su` as the command's own, also after it has exited."""
        self._sessions = with_su_sessions(os.getpid(), self._sessions)

    def resume_after_tstp(self) -> None:
        """Undo SIGTSTP. No shell would resume this group, so it would hold the role while idle."""
        with suppress(ChildProcessError):  # it has just ended
            stopped = os.waitid(os.P_PID, self.pid, os.WSTOPPED | os.WNOHANG | os.WNOWAIT)
            if stopped is not None and stopped.si_status == signal.SIGTSTP:
                self._signal_group(signal.SIGCONT)

    def _members(self) -> list[int]:
        """Return the command's processes that a signal to its group reaches."""
        return list(processes.members(self.pid))

    def _signal_group(self, number: int) -> bool:
        return processes.signal_group(self.pid, number)

    def signal(self, number: int) -> bool:
        """Send a signal to the process group. Return False if all its processes belong to other users.

        A request to stop that is repeated immediately is sent only once.
        """
        self._forwarded_s[number] = boottime_s()
        if number == signal.SIGTERM:
            number = self._stop_signal
        if self._is_stop_request(number) and self.has_received(number, within_s=signals.SAME_REQUEST_S):
            return True
        self.note_signal(number)
        is_allowed = self._signal_group(number)
        if self._is_stop_request(number):
            self._signal_group(signal.SIGCONT)  # a stopped process would not handle it
        return is_allowed

    def note_signal(self, number: int) -> None:
        """Record that the group has received a signal."""
        self.sent_s[number] = boottime_s()
        if self._is_stop_request(number):
            self.got_stop_signal = True

    def has_received(self, number: int, *, within_s: float) -> bool:
        return boottime_s() < self.sent_s.get(number, -inf) + within_s

    def may_be_cleaning_up(self, grace_s: float) -> bool:
        """Return whether the remaining processes may still be reacting to a hang-up or a key.

        A wrapper may die from such a signal at once, while the tool that it has started cleans up.
        """
        recent_s = max(grace_s, EXIT_AFTER_SIGNAL_S)
        if self.has_received(signal.SIGHUP, within_s=recent_s):
            return True
        for number in (signal.SIGINT, signal.SIGQUIT):
            if self.has_received(number, within_s=recent_s):
                # The user is waiting, and a script's background jobs never react to the keys.
                in_group = set(self.running()).intersection(self._members())
                if not all(ignores_signal(pid, number) for pid in in_group):
                    return True
        return False

    def _is_stop_request(self, number: int) -> bool:
        return number in (*signals.STOP_SIGNALS, self._stop_signal)

    def send_stop_signal(self, grace_s: float, running: Collection[int], spared: Collection[int]) -> set[int]:
        """Send the stop signal to the `running` processes, except those that got it within `grace_s`.

        Some programs abort their clean-up at a second signal. An earlier HUP or QUIT may have had another
        purpose, so `grace_s` applies to it only if it was sent in place of TERM.

        The `spared` processes get no signal. Returns the processes that were sent one.
        """
        was_terminated = boottime_s() < self._forwarded_s.get(signal.SIGTERM, -inf) + grace_s
        is_unclear = self._stop_signal in (signal.SIGHUP, signal.SIGQUIT) and not was_terminated
        recent_s = signals.SAME_REQUEST_S if is_unclear else grace_s
        self.got_stop_signal = True
        members = set(self._members())
        outside = set(running) - members
        has_group_got_it = self.has_received(self._stop_signal, within_s=recent_s)
        if not has_group_got_it and members.intersection(spared):
            processes.signal_all(sorted(members.intersection(running)), self._stop_signal)
        elif not has_group_got_it:
            # Signal the group in one call: a shell whose child exited first would not run its trap.
            self._signal_group(self._stop_signal)
        processes.signal_all(sorted(outside), self._stop_signal)  # parents mostly have the lower IDs
        processes.signal_all(running, signal.SIGCONT)
        return outside if has_group_got_it else set(running)

    def kill(self) -> None:
        """Kill the group that the command leads, if any, and all its other processes."""
        processes.signal_group(self.pid, signal.SIGKILL)
        processes.kill_descendants(os.getpid())

    def reap_orphans(self) -> None:
        """Reap the adopted processes that have ended.

        If one has led a session and has failed, the rest of that session is unfinished work. An interrupted
        `su` leaves its shell like that, whereas a daemon that forks twice exits with status 0.
        """
        with suppress(ChildProcessError):
            if os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT) is None:
                return  # much cheaper than reading /proc, which an idle watchdog would do at each wake-up
        for pid in processes.children(os.getpid()):
            is_leader = processes.session_of(pid) == pid
            if pid != self.pid and reap(pid) and is_leader:
                self._sessions.add(pid)

    def reap(self) -> int:
        """Reap everything that has ended, and return the first process's status, as waitpid(2) does.

        If that process still runs, this returns the status of a killed process.
        """
        pid, status = os.waitpid(self.pid, os.WNOHANG)
        self.reap_orphans()
        if self.exit_pidfd is not None:
            os.close(self.exit_pidfd)
            self.exit_pidfd = None
        return status if pid else signal.SIGKILL


class SharedGroupCommand(RunningCommand):
    """A command in the caller's process `group`, whose processes must be signalled one by one.

    Its first process may still create a group of its own, as timeout(1) and interactive shells do.
    """

    def __init__(
        self, pid: int, parent_death: ParentDeathSignal, stop_signal: int, session: int, group: int
    ) -> None:
        super().__init__(pid, parent_death, stop_signal, session)
        self._group = group

    def on_terminal_signal(self, number: int, *, is_delivered: bool) -> None:
        """Send a terminal's signal to those who lack it, given whether it `is_delivered` to the group."""
        self.note_signal(number)
        members = self._members()
        if is_delivered:
            processes.signal_group(self.pid, number)
        else:
            self._signal_group(number)
        processes.signal_all(members, signal.SIGCONT)  # a stopped process would not handle it

    def states(self) -> set[str]:
        """Return the states of the command's processes in any group or session (`processes.state_of`)."""
        states = {processes.state_of(pid) for pid in processes.family(os.getpid()) if pid != os.getpid()}
        if is_stopped(self.pid):
            states.add("T")
        return states

    def _is_member(self, pid: int) -> bool:
        return pid == self.pid or processes.group_of(pid) in (self._group, self.pid)

    @override
    def _members(self) -> list[int]:
        return list(filter(self._is_member, processes.family(os.getpid())))

    @override
    def _signal_group(self, number: int) -> bool:
        # The search ends at the watchdog of a nested run, whose runner forwards the signal. It finishes
        # before the first signal is sent, to spare the processes that a trap starts.
        pids: list[int] = []
        for child in processes.children(os.getpid()):
            pids += processes.family(child, self._is_member)
        processes.signal_all(pids, number)
        return not all(map(processes.refuses_signals, pids))


def first_names(subreaper: int, excluded: Collection[int]) -> dict[int, str]:
    """Return the names of a process's running descendants by their IDs, up to a limit.

    The search goes level by level, so that the workers of one daemon cannot hide another daemon.
    """
    pids = list(processes.children(subreaper))
    names: dict[int, str] = {}
    while pids and len(names) < _MAX_NAMED_PROCESSES:
        pid = pids.pop(0)
        pids += processes.children(pid)
        if pid not in excluded and processes.is_running(pid):
            names[pid] = processes.describe([pid])
    return names


def exit_code_of(status: int) -> int:
    """Return the exit code that a shell gives for a status of waitpid(2)."""
    code = os.waitstatus_to_exitcode(status)
    return 128 - code if code < 0 else code


def is_stopped(child: int) -> bool:
    """Return whether a child is stopped, even if /proc hides it."""
    with suppress(ChildProcessError):  # it has ended
        return os.waitid(os.P_PID, child, os.WSTOPPED | os.WNOHANG | os.WNOWAIT) is not None
    return False


def reap(child: int) -> int:
    """Reap a child if it has ended, and return its status, as waitpid(2) does. Otherwise, return 0."""
    with suppress(ChildProcessError):
        return os.waitpid(child, os.WNOHANG)[1]
    return 0
