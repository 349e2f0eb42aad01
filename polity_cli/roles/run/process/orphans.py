"""Finds and kills the processes of a command whose watchdog was killed."""

import os

from polity_cli.roles.run.process.command import KILL_TAKES_S, first_names, reap
from polity_cli.system import processes
from polity_cli.system.clock import boottime_s, sleep
from polity_cli.system.process_stat import is_exiting
from polity_cli.system.processes import EXIT_POLL_S


class Orphans:
    """The orphans that this process adopts. Once the watchdog is dead, they are the processes of the command.

    In a container polity may be the first process, which adopts unrelated orphans too. A child that appears
    while the watchdog lives is unrelated.
    """

    def __init__(self, watchdog: int) -> None:
        processes.adopt_orphans()
        self._watchdog = watchdog
        self._preexisting = set(processes.children(os.getpid())) - {watchdog}
        """Children from before the run are not reaped here, since other code may wait for them."""
        self._unrelated = self._preexisting
        self.may_be_unrelated = os.getpid() == 1 or bool(self._preexisting)
        """Whether this process can adopt orphans that do not descend from the command."""

    def note_unrelated(self) -> None:
        """Record the current children as unrelated, and reap them. The watchdog must be alive."""
        children = set(processes.children(os.getpid())) - {self._watchdog}
        if is_exiting(self._watchdog):
            return  # even before it is a zombie, the command's orphans pass it by and come to this process
        for child in children - self._preexisting:
            reap(child)
        self._unrelated = self._unrelated | children

    def names(self) -> str:
        """Return the names of the command's running processes, for a message."""
        unrelated = {*processes.family(child) for child in self._unrelated}
        return ", ".join(first_names(os.getpid(), excluded=unrelated).values())

    def kill(self) -> list[int] | None:
        """Kill the command's processes. Return the survivors, or None if there was no process to kill."""
        until_s = boottime_s() + KILL_TAKES_S
        orphans: list[int] = []
        while boottime_s() < until_s:
            pids = list(set(processes.children(os.getpid())) - self._unrelated)
            if not pids:
                return [] if orphans else None
            orphans = pids
            processes.kill_descendants(os.getpid(), self._unrelated)
            for child in orphans:
                reap(child)
            sleep(EXIT_POLL_S)  # next, this process adopts the children of the killed processes
        return [pid for child in orphans for pid in processes.family(child) if processes.is_running(pid)]
