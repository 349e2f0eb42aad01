"""Judges whether a unit of a running tie has ended, and why. `monitor.py` acts on the verdicts."""

from collections.abc import Callable, Iterable
from enum import Enum, auto
from time import monotonic
from typing import NamedTuple

from polity_cli.system import systemd
from polity_cli.system.systemd import State, is_down
from polity_cli.units.definition import is_mount
from polity_cli.units.members.states import (
    awaits_restart,
    failed_step,
    has_main_ended_first,
    how_it_ended,
    is_dying,
    is_running,
    is_task,
    is_up,
    time_of,
)

_MOST_OWN_RESTARTS = 2
"""How often a follower may use its own Restart= without running steadily in between."""
_STEADY_S = 60.0
"""A follower that has run this long has left its loop of restarts, as a service has for `polity status`."""


class Ending(Enum):
    CRASHED = auto()
    """The unit was up, so a restart in place may help."""
    FAILED = auto()
    STOPPED = auto()
    """A person has stopped the unit, or a unit that it needs."""


class Verdict(NamedTuple):
    ending: Ending
    unit: str
    why: str = ""


class UnitJudge:
    """Judges a named unit. `before` is its state before its start, or None if it was found running."""

    def __init__(self, unit: str, before: State | None) -> None:
        self._unit = unit
        self._before = before
        self._well_s = 0.0

    def judge(self, state: State, lost_work: str, looked_s: float) -> Verdict | None:
        """Return how the unit has ended, if it has. `lost_work` is what systemd misses. Raises Unfit."""
        if self._is_start_queued(state):
            return None
        # This comes before the job, because a start that is queued now would wait without end.
        if is_dying(state) or awaits_restart(state):
            has_started = self._has_been_up(state) and not failed_step(state)
            ending = Ending.CRASHED if has_started else Ending.FAILED
            return Verdict(ending, self._unit, how_it_ended(self._unit, state))
        if state["Job"]:
            return None
        if lost_work:
            return Verdict(Ending.CRASHED, self._unit, lost_work)
        if is_down(state):
            return self._why_down(state)
        if is_up(state):
            self._well_s = looked_s
        return None

    def _is_start_queued(self, state: State) -> bool:
        if self._before is None or not state["Job"]:
            return False
        return awaits_restart(self._before) and state["InvocationID"] == self._before["InvocationID"]

    def _has_been_up(self, state: State) -> bool:
        return self._before is None or time_of(state, "ActiveEnter") != time_of(self._before, "ActiveEnter")

    def _why_down(self, state: State) -> Verdict:
        unit = self._unit
        if not self._has_been_up(state):
            why = how_it_ended(unit, state) if failed_step(state) else f"{unit} did not start"
            return Verdict(Ending.FAILED, unit, why)
        if is_mount(unit):
            return Verdict(Ending.FAILED, unit, f"{unit} was unmounted")
        if needed := self._crashed_dependency(state):
            return Verdict(Ending.CRASHED, unit, f"{needed} has ended, and {unit} needs it")
        return Verdict(Ending.STOPPED, unit)

    def _crashed_dependency(self, state: State) -> str:
        """Return a needed unit that has ended first. If a person stops such a unit, it ends second."""
        since_s = self._well_s or time_of(state, "ActiveEnter")
        relations = ("Requires", "BindsTo", "PartOf")
        needed = systemd.closure([self._unit], relations, ["ActiveExitTimestampMonotonic"])
        for name, other in needed.items():
            if name != self._unit and since_s < time_of(other, "ActiveExit") <= time_of(state, "ActiveExit"):
                return name
        return ""


class FollowerJudge:
    """Judges the followers that start with a named unit. A job of a timer is none of them."""

    def __init__(self) -> None:
        self.suspects: set[str] = set()
        """Those that the last look found ended. A look is not atomic, so a second one must agree."""
        self._steady_restarts: dict[str, int] = {}

    def judge(
        self, leaders: Iterable[State], states: dict[str, State], lost_work: Callable[[str], str]
    ) -> Verdict | None:
        """Return the first failure among the followers of these named units."""
        earlier_suspects = self.suspects
        self.suspects = set()
        for leader in filter(is_up, leaders):
            for name in followers_of(leader, states):
                if why := lost_work(name) or _why_ended(name, states[name], leader):
                    self.suspects.add(name)
                    if name in earlier_suspects:
                        return Verdict(Ending.CRASHED, name, why)
                if self._is_looping(name, states[name]):
                    return Verdict(Ending.FAILED, name, f"{name} restarts again and again")
        return None

    def _is_looping(self, name: str, state: State) -> bool:
        restarts = int(state["NRestarts"] or 0)
        earlier = self._steady_restarts.setdefault(name, restarts)
        is_steady = is_up(state) and monotonic() > time_of(state, "ActiveEnter") + _STEADY_S
        if is_steady or restarts < earlier:
            self._steady_restarts[name] = restarts
            return False
        return restarts > earlier + _MOST_OWN_RESTARTS


def followers_of(leader: State, states: dict[str, State]) -> list[str]:
    """Return those of these units that start with `leader`."""
    return sorted(states.keys() & systemd.names_in(leader["Wants"]))


def has_dropped_out(follower: State, leader: State) -> bool:
    """Return whether a follower that should last has run since its leader's start, and runs no longer."""
    if is_running(follower) or is_task(follower) or follower["ConditionResult"] == "no":
        return False
    return time_of(follower, "ActiveExit") > time_of(leader, "InactiveExit")


def _why_ended(name: str, state: State, leader: State) -> str:
    """Return how a follower has ended by itself; "" if it has not."""
    if state["Job"] or not is_down(state):
        return ""
    if state["ActiveState"] == "failed":
        return f"{name} has failed: {state['Result']}"
    if has_dropped_out(state, leader) and has_main_ended_first(state) and state["RemainAfterExit"] != "yes":
        return how_it_ended(name, state)
    return ""
