"""Starts, watches and ends a tied unit together with its sockets and the units that are bound to it.

Each call of `systemctl` may hang while systemd is busy. So the methods that make such calls run in threads of
their own, and the thread that keeps the deadline needs only the control groups.
"""

import os
import signal
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import closing, suppress
from functools import partial
from select import POLLIN, poll
from time import monotonic

from polity_cli.errors import Unfit
from polity_cli.run.process.command import KILL_TAKES_S
from polity_cli.system import files, processes, systemd
from polity_cli.system.clock import boottime_s
from polity_cli.system.log import logger
from polity_cli.system.stop import Stop
from polity_cli.system.threads import run_in_thread
from polity_cli.units import cgroup
from polity_cli.units.tie import Tie
from polity_cli.units.waker import Waker

PATIENCE_S = 90.0
"""How long a unit may take to stop when no lease limits that: systemd's own default."""
_SHORTEST_LOOK_S, _LONGEST_LOOK_S = 0.02, 2.0
"""Only D-Bus announces a unit's changes, and servers may lack it. Most starts and stops are over at once."""
_PROPERTIES = (
    *("ActiveState", "SubState", "Job", "Result", "MainPID", "ExecMainStatus", "ControlGroup"),
    *("BoundBy", "TriggeredBy", "ActiveEnterTimestampMonotonic", "ConditionTimestampMonotonic"),
    *("Type", "RemainAfterExit", "Wants"),
)

State = dict[str, str]
"""The properties of a unit."""


class Group:
    """The units that run under one role."""

    def __init__(self, tie: Tie) -> None:
        self.tie = tie
        self._members = self._listed = [tie.unit]
        self._cgroups: frozenset[str] = frozenset()
        self._states: dict[str, State] = {}
        self._last_start = ""

    def look(self) -> dict[str, State]:
        """The state of each member, the tied unit first. Raises Unfit."""
        while True:
            names = self._members
            states = dict(zip(names, systemd.show(names, _PROPERTIES), strict=True))
            self._states = states
            self._cgroups |= {state["ControlGroup"] for state in states.values()} - {"", "/"}
            bound = (name for state in states.values() for name in systemd.names_in(state["BoundBy"]))
            self._members = list(dict.fromkeys([self.tie.unit, *sockets_of(states[self.tie.unit]), *bound]))
            if self._members == names:
                return states

    def list_members(self) -> None:
        """Tell the supervisor's ExecStopPost= which units to end. Raises OSError."""
        members = self._members
        files.replace(self.tie.members_file, "\n".join(members).encode(), 0o644)
        self._listed = members

    def run(self, stop: Stop) -> str:
        """Start the unit, and wait until it is down for good, or `stop` is set.

        Returns how the unit has failed, or "" if it was stopped. A restart is neither.
        """
        unit = self.tie.unit
        try:
            before = self.look()[unit]
            systemd.systemctl("start", "--no-block", "--", unit)
        except Unfit as error:
            return f"{unit} cannot be started: {error}"
        failed = set[str]()
        for states in self._looks(stop):
            if self._members != self._listed:
                with suppress(OSError):  # the next look tries again
                    self.list_members()
            state = states[unit]
            if state["SubState"] == "auto-restart":  # a start that is queued now would wait without end
                return f"{unit} has ended: {state['Result']}, status {state['ExecMainStatus']}"
            # A look is not atomic, so a single one may take the beginning of a stop for a failure.
            failed_before, failed = failed, _failed_companions(state, states)
            if name := min(failed & failed_before, default=""):
                return f"{name} has failed: {states[name]['Result']}"
            if state["Job"]:
                continue
            if has_lost_its_daemon(state):
                return f"{unit} has no process left"
            if _is_down(state):
                self._last_start = state["ConditionTimestampMonotonic"]
                has_run = state["ActiveEnterTimestampMonotonic"] != before["ActiveEnterTimestampMonotonic"]
                return "" if has_run else f"{unit} did not start"
        return ""

    def end(self, kill_at_s: float, on_kill: Callable[[], None] = lambda: None) -> bool:
        """Stop all members, and kill them at this time, by `boottime_s`. Returns whether all have ended.

        The permit must be gone, or a member could start again.
        """
        give_up = Stop()
        ended = run_in_thread("polity stop", partial(self._stop, give_up))
        try:
            if _is_done_by(ended, kill_at_s):
                return ended.result()
            self._kill()
            on_kill()
            logger.warning("%s did not stop in time, and was killed", self.tie.unit)
            # The kill lets systemd go on to the next command of the stop, which may hang too.
            if not _is_done_by(ended, boottime_s() + KILL_TAKES_S):
                self._kill()
            return _is_done_by(ended, boottime_s() + KILL_TAKES_S) and ended.result()
        finally:
            give_up.set()

    def _kill(self) -> None:
        cgroup.send(self._cgroups, signal.SIGKILL)
        # PAMName= moves a main process to the control group of a session.
        mains = {int(state["MainPID"] or 0) for state in self._states.values()}
        processes.signal_all(mains - {0}, signal.SIGKILL)

    def unclean(self) -> list[str]:
        """After `end`: the members whose work needs no process, and whose commands may not have undone it."""
        lasting = (name for name, state in self._states.items() if state["RemainAfterExit"] == "yes")
        return [name for name in lasting if self._states[name]["Result"] != "success"]

    def reset_failed(self) -> None:
        """After `end`: the role's log has these failures, and a standby that shows them would seem sick.

        A bound job, as of a timer, keeps its failure, which that log lacks.
        """
        states = self._states
        own = [self.tie.unit, *systemd.names_in(states[self.tie.unit]["Wants"])]
        if failed := [name for name in own if name in states and states[name]["ActiveState"] == "failed"]:
            with suppress(Unfit):
                systemd.systemctl("reset-failed", "--", *failed)

    def survivors(self) -> set[int]:
        return cgroup.processes_in(self._cgroups)

    def was_asked_to_start(self) -> bool:
        """Whether anything has tried to start the unit since `run` found it stopped. Raises Unfit."""
        return self.look()[self.tie.unit]["ConditionTimestampMonotonic"] != self._last_start

    def _stop(self, give_up: Stop) -> bool:
        has_signalled = False
        for states in self._looks(give_up):
            # Repeated, because a start cancels a stop that still waits for other units.
            if up := [name for name, state in states.items() if _needs_stop(state)]:
                with suppress(Unfit):
                    systemd.systemctl("stop", "--no-block", "--", *up)
            elif all(map(_is_down, states.values())):
                if not self.survivors():
                    return True
                if not has_signalled:  # KillMode= has spared them
                    cgroup.send(self._cgroups, signal.SIGTERM)
                    has_signalled = True
        return False

    def _looks(self, stop: Stop) -> Iterator[dict[str, State]]:
        """Look when the main process ends, often after a change, and ever less often without one."""
        states, changed_s, ended_pid = dict[str, State](), monotonic(), 0
        while not stop.is_set():
            with suppress(Unfit):  # systemd refuses calls while it executes itself again
                earlier, states = states, self.look()
                if states != earlier:
                    changed_s = monotonic()
                yield states
            pause_s = min(max(_SHORTEST_LOOK_S, (monotonic() - changed_s) / 10), _LONGEST_LOOK_S)
            pid = int(states.get(self.tie.unit, {}).get("MainPID") or 0)
            # systemd may miss the end of a process that is not its child.
            if _ends_within(0 if pid == ended_pid else pid, pause_s):
                changed_s, ended_pid = monotonic(), pid


def sockets_of(state: State) -> list[str]:
    return sorted(name for name in systemd.names_in(state["TriggeredBy"]) if name.endswith(".socket"))


def has_lost_its_daemon(state: State) -> bool:
    """With RemainAfterExit=, which most SysV scripts get, systemd keeps such a unit active."""
    has_exited = state["Type"] != "oneshot" and state["SubState"] == "exited"
    return has_exited and not cgroup.processes_in({state["ControlGroup"]} - {""})


def _failed_companions(unit: State, members: dict[str, State]) -> set[str]:
    """The members that started with this active unit, and have failed. A job of a timer is none of them."""
    if unit["ActiveState"] != "active" or unit["Job"]:
        return set()
    wanted = members.keys() & systemd.names_in(unit["Wants"])
    return {name for name in wanted if members[name]["ActiveState"] == "failed" and not members[name]["Job"]}


def _is_down(state: State) -> bool:
    return state["ActiveState"] in ("inactive", "failed")


def _needs_stop(state: State) -> bool:
    """A second stop would cancel a restart, whose caller then fails. Without a permit that starts nothing."""
    return not _is_down(state) and state["ActiveState"] != "deactivating"


def _ends_within(pid: int, timeout_s: float) -> bool:
    """Wait until a process has ended, or else for the whole time. 0 stands for no process."""
    ending = poll()
    try:
        fd = os.pidfd_open(pid)
    except ProcessLookupError:
        return True
    except (OSError, AttributeError):  # some builds of Python, like conda's, lack it
        return bool(ending.poll(1000 * timeout_s))
    try:
        ending.register(fd, POLLIN)
        return bool(ending.poll(1000 * timeout_s))
    finally:
        os.close(fd)


def _is_done_by(future: Future[bool], at_s: float) -> bool:
    """Unlike `Future.result`, this counts the time in which the machine sleeps."""
    with closing(Waker()) as waker:
        future.add_done_callback(waker.wake)
        waker.sleep_until(at_s)
    return future.done()
