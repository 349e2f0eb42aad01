"""Starts the units of a tie in their order, and watches them until one of them is down for good."""

import os
from collections.abc import Callable, Iterator
from contextlib import suppress
from select import POLLIN, poll
from time import monotonic

from polity_cli.errors import Unfit
from polity_cli.system import systemd
from polity_cli.system.stop import Stop
from polity_cli.system.systemd import State
from polity_cli.units.definition import is_mount
from polity_cli.units.members import Members, has_lost_its_daemon, is_down

_SHORTEST_LOOK_S, _LONGEST_LOOK_S = 0.02, 2.0
"""Only D-Bus announces a unit's changes, and servers may lack it. Most starts and stops are over at once."""
_MOST_RESTARTS = 2
_STEADY_S = 60.0
"""A follower that has run this long has left its loop of restarts, as a service has for `polity status`."""


class Monitor:
    """`start` asks systemd to start a unit, and raises Unfit or OSError.

    `on_up` hears when all units are active, and when one starts again. A crash is no start.
    """

    def __init__(
        self, members: Members, start: Callable[[str], None], on_up: Callable[[bool], object]
    ) -> None:
        self._on_up = on_up
        self._is_up = False
        self._starts: list[str] = []
        self._members = members
        self._start = start
        self._before: dict[str, State] = {}
        """The named units that were asked to start, each with its state before that."""
        self._well_s: dict[str, float] = {}
        self._failed: set[str] = set()
        self._restarts: dict[str, int] = {}

    def run(self, stop: Stop) -> str:
        """Return how a member has failed, or "" if a person has stopped a service. A restart is neither."""
        members, listed = self._members, self._members.names
        states, changed_s, ended = dict[str, State](), monotonic(), set[int]()
        while not stop.is_set():
            with suppress(Unfit, OSError):  # systemd refuses calls while it executes itself again
                earlier, looked_s, states = states, monotonic(), members.look()
                changed_s = changed_s if states == earlier else looked_s
                self._note_starts([states[unit] for unit in self._before])
                if (verdict := self._judge(states, looked_s)) is not None:
                    return verdict
                if failure := self._start_next(states):
                    return failure
                if members.names != listed:
                    members.list_for_last_resort()
                    listed = members.names
            # systemd may miss the end of a process that is not its child.
            mains = {int(states[unit]["MainPID"] or 0) for unit in self._before} - {0, *ended}
            if new := _end_within(mains, pause_since(changed_s)):
                changed_s, ended = monotonic(), ended | new
        return ""

    def _note_starts(self, started: list[State]) -> None:
        """A restart may be over between two looks, so this compares the times of the starts too."""
        starts = [
            it[f"{event}TimestampMonotonic"] for it in started for event in ("ActiveEnter", "ExecMainStart")
        ]
        if self._is_up:
            is_up = starts == self._starts and not any(
                it["SubState"].startswith("start") or _failed_step(it) for it in started
            )
        else:
            is_up = len(started) == len(self._members.definition.units) and all(map(_is_up, started))
        if is_up != self._is_up:
            self._is_up, self._starts = is_up, starts
            self._on_up(is_up)

    def _start_next(self, states: dict[str, State]) -> str:
        waiting = self._members.definition.units[len(self._before) :]
        if waiting and all(_is_up(states[unit]) for unit in self._before):
            try:
                if is_mount(waiting[0]):
                    self._members.mount(waiting[0])  # fstab may change before the stop
                self._start(waiting[0])
            except (Unfit, OSError) as error:
                return f"{waiting[0]} cannot be started: {error}"
            self._before[waiting[0]] = states[waiting[0]]
        return ""

    def _judge(self, states: dict[str, State], looked_s: float) -> str | None:
        verdicts = []
        for unit, before in self._before.items():
            state = states[unit]
            is_dying = state["ActiveState"] == "deactivating" and not (state["Job"] or is_mount(unit))
            # In auto-restart, a start that is queued would wait without end.
            if is_dying or state["SubState"] == "auto-restart":
                return _how_it_ended(unit, state)
            if state["Job"]:
                continue
            if has_lost_its_daemon(state):
                return f"{unit} has no process left"
            if is_down(state):
                verdicts.append(self._why_down(unit, state, before))
            elif _is_up(state):
                self._well_s[unit] = looked_s
        if verdicts:
            return next(filter(None, verdicts), "")
        return next(self._failed_followers(states), None)

    def _why_down(self, unit: str, state: State, before: State) -> str:
        if state["ActiveEnterTimestampMonotonic"] == before["ActiveEnterTimestampMonotonic"]:
            return _how_it_ended(unit, state) if _failed_step(state) else f"{unit} did not start"
        if is_mount(unit):
            return f"{unit} was unmounted"
        # If a person stops what the unit needs, systemd stops the unit first. After a crash the unit is
        # second.
        since_s = self._well_s.get(unit, _seconds(state, "ActiveEnter"))
        needed = systemd.closure([unit], ("Requires", "BindsTo", "PartOf"), ["ActiveExitTimestampMonotonic"])
        for name, other in needed.items():
            if name != unit and since_s < _seconds(other, "ActiveExit") <= _seconds(state, "ActiveExit"):
                return f"{name} has ended, and {unit} needs it"
        return ""

    def _failed_followers(self, states: dict[str, State]) -> Iterator[str]:
        """These are the followers that start with a named unit. A job of a timer is none of them."""
        up = (states[unit] for unit in self._before if _is_up(states[unit]))
        wanted = states.keys() & {name for state in up for name in systemd.names_in(state["Wants"])}
        # A look is not atomic, so a single one may take the beginning of a stop for a failure.
        before = self._failed
        self._failed = {
            it for it in wanted if states[it]["ActiveState"] == "failed" and not states[it]["Job"]
        }
        for name in sorted(wanted):
            state, restarts = states[name], int(states[name]["NRestarts"] or 0)
            is_steady = _is_up(state) and monotonic() > _seconds(state, "ActiveEnter") + _STEADY_S
            self._restarts[name] = (
                restarts if is_steady else min(restarts, self._restarts.get(name, restarts))
            )
            if name in before & self._failed:
                yield f"{name} has failed: {state['Result']}"
            elif restarts > self._restarts[name] + _MOST_RESTARTS:
                yield f"{name} restarts again and again"


def pause_since(changed_s: float) -> float:
    """Look often after a change, and ever less often without one."""
    return min(max(_SHORTEST_LOOK_S, (monotonic() - changed_s) / 10), _LONGEST_LOOK_S)


def _how_it_ended(unit: str, state: State) -> str:
    if step := _failed_step(state):
        return f"{unit} did not start: {step}"
    has_status = state["ExecMainStatus"] != "0" or state["Result"] == "success"
    return f"{unit} has ended: {state['Result']}" + f", status {state['ExecMainStatus']}" * has_status


def _failed_step(state: State) -> str:
    """systemd's ExecMainStatus is about the main process alone, perhaps that of an earlier start."""
    keys = ["ExecStartPre", *["ExecStart"] * (state["Type"] == "forking"), "ExecStartPost"]
    failures = (f"{key}={it}" for key in keys if (it := systemd.failure_in(state[key])))
    return next(failures, "") if state["Result"] != "success" else ""


def _is_up(state: State) -> bool:
    return state["ActiveState"] == "active" and not state["Job"]


def _seconds(state: State, event: str) -> float:
    return int(state[f"{event}TimestampMonotonic"] or 0) / 1e6


def _end_within(pids: set[int], timeout_s: float) -> set[int]:
    """Wait until any of these processes has ended, or else for the whole time. Returns those that have."""
    ending, by_fd = poll(), {}
    try:
        for pid in pids:
            try:
                by_fd[fd := os.pidfd_open(pid)] = pid
                ending.register(fd, POLLIN)
            except ProcessLookupError:
                return {pid}
            except (OSError, AttributeError):  # some builds of Python, like conda's, lack it
                break
        return {by_fd[fd] for fd, _ in ending.poll(1000 * timeout_s)}
    finally:
        for fd in by_fd:
            os.close(fd)
