"""Starts the units of a tie in their order, and watches them until one of them is down for good.

The monitor makes a *pass* through the named units: it accepts each one that runs, starts each one that does
not, and judges a unit from then on. A restart in place and the end of a pin each begin a new pass.
"""

import threading
from collections.abc import Callable
from contextlib import suppress
from time import monotonic
from typing import NamedTuple

from polity_cli.errors import Unfit
from polity_cli.system import systemd
from polity_cli.system.log import logger
from polity_cli.system.stop import Stop
from polity_cli.system.systemd import State, is_down
from polity_cli.units.definition import is_mount
from polity_cli.units.members.containers import Container, ContainerWatch, Sighting
from polity_cli.units.members.judge import (
    Ending,
    FollowerJudge,
    UnitJudge,
    Verdict,
    followers_of,
    has_dropped_out,
)
from polity_cli.units.members.members import Members, has_lost_its_daemon
from polity_cli.units.members.observer import Observer
from polity_cli.units.members.restarts import Restarts
from polity_cli.units.members.states import (
    awaits_restart,
    failed_step,
    is_dying,
    is_running,
    is_task,
    is_up,
    time_of,
)

_REMAINS_S = 4.0
"""The time that the other processes of a crashed service get to end, before a restart kills them."""


class Callbacks(NamedTuple):
    """`on_up` hears whether all members are up, at each change. `on_restart` hears of a crash."""

    on_up: Callable[[bool], object]
    on_restart: Callable[[str], object]


class Monitor:
    """Serves one term. It starts a unit only while it holds the lock `starting`, and `over` is not set."""

    def __init__(
        self,
        members: Members,
        observer: Observer,
        restarts: Restarts,
        starting: threading.Lock,
        callbacks: Callbacks,
    ) -> None:
        self.over = Stop()
        self._members = members
        self._units = members.definition.units
        self._observer = observer
        self._restarts = restarts
        self._starting = starting
        self._callbacks = callbacks
        self._containers = ContainerWatch()
        self._is_pinned = False
        self._was_pinned = False
        """Whether there was a pin since this pass began."""
        self._is_first_pass = True
        self._judges: dict[str, UnitJudge] = {}
        """For each unit that this pass has reached."""
        self._follower_judge = FollowerJudge()
        self._states: dict[str, State] = {}
        self._looked_s = 0.0
        self._sightings: dict[str, Sighting] = {}
        self._listed: list[str] = []
        self._is_up: bool | None = None
        self._start_times: list[float] = []

    def leave_alone(self, is_pinned: bool) -> None:
        """See `Group.leave_alone`."""
        if is_pinned != self._is_pinned:
            self._is_pinned = is_pinned
            self._was_pinned = True
            self._observer.wake()

    def run(self) -> str:
        """Return how a member has failed, or "" if a person has stopped a service."""
        self._observer.wake()
        while not self.over.is_set():
            try:
                verdict = self._step()
            except (Unfit, OSError) as error:  # systemd refuses calls while it executes itself again
                logger.debug("%s: judges nothing, because %s", self._members.definition.role, error)
                verdict = None
            if verdict is not None and not self._is_left_alone():
                logger.debug(
                    "%s: counts as %s, because %s", verdict.unit, verdict.ending.name, self._describe()
                )
                if not self._may_restart(verdict):
                    return self._explain(verdict)
                self._restart(verdict)
            self._observer.wait(self.over)
        return ""

    def _is_left_alone(self) -> bool:
        return self._is_pinned or self._was_pinned or self.over.is_set()

    def _step(self) -> Verdict | None:
        if self._was_pinned and not self._is_pinned:
            self._was_pinned = False
            self._begin_pass()
        self._look()
        self._give_turns()
        if self._is_left_alone():
            self._report(self._why_not_up())
            self._release_queued_starts()
            return None
        verdict = self._judge()
        if verdict is None:
            self._report("" if self._is_verdict_near() else self._why_not_up())
            return self._go_on_with_pass()
        # A failure while the members are not up counts as a failed start, which a crash is not.
        if verdict.ending is Ending.FAILED and failed_step(self._states[verdict.unit]):
            self._report(verdict.why)
        return verdict

    def _look(self) -> None:
        now_s = monotonic()
        states = self._observer.look()
        if states is not self._states:
            self._states = states
            self._looked_s = now_s
            self._remember_mounts()
        if self._members.names != self._listed:
            with suppress(OSError):  # the next look tries again
                self._members.list_for_last_resort()
                self._listed = self._members.names
        self._sightings = {name: self._containers.sight(state) for name, state in states.items()}

    def _remember_mounts(self) -> None:
        """Note what the stop must check, because fstab may change before it."""
        for name, state in self._states.items():
            if is_mount(name) and not is_down(state):
                with suppress(Unfit, OSError):
                    self._members.mount(name).note_presence()

    def _describe(self) -> str:
        return ", ".join(f"{name} is {state['SubState']}" for name, state in self._states.items())

    def _followers(self) -> dict[str, State]:
        return {name: state for name, state in self._states.items() if name not in self._units}

    def _lost_work(self, name: str) -> str:
        """Return what has ended although systemd calls the unit active; "" if nothing has."""
        if self._sightings[name] is Sighting.ENDED:
            return f"the container of {name} has ended"
        if name in self._units and has_lost_its_daemon(self._states[name]):
            return f"{name} has no process left"
        return ""

    # Whether the members are up

    def _why_not_up(self) -> str:
        """Return the first member that is not seen to be up, with the evidence; "" if all are."""
        for unit in self._units:
            state = self._states[unit]
            if not is_running(state):
                return f"{unit} is {state['ActiveState']}"
            for name in [unit, *followers_of(state, self._followers())]:
                if has_dropped_out(self._states[name], state):
                    return f"{name} is {self._states[name]['ActiveState']}"
                if lost_work := self._lost_work(name):
                    return lost_work
                if self._sightings[name] is Sighting.UNKNOWN:
                    return f"the engine does not tell whether the container of {name} runs"
        return ""

    def _is_verdict_near(self) -> bool:
        """Return whether members that were up are going down, so that a verdict or a start follows."""
        states = [self._states[unit] for unit in self._units]
        if not self._is_up or any(state["ActiveState"] == "activating" for state in states):
            return False
        if self._follower_judge.suspects or any(map(is_dying, self._followers().values())):
            return True
        return any(state["Job"] for state in states)

    def _report(self, why_not_up: str) -> None:
        """Tell `on_up` of a change. A restart may be over between two looks, so start times count too."""
        events = ("ActiveEnter", "ExecMainStart")
        start_times = [time_of(self._states[unit], event) for unit in self._units for event in events]
        if self._is_up and start_times != self._start_times:
            why_not_up = why_not_up or "a member was restarted"
            self._observer.wake()
        self._start_times = start_times
        is_up_now = not why_not_up
        if is_up_now == self._is_up or self.over.is_set():
            return
        if self._is_up:
            logger.info("%s does not count as up: %s", self._members.definition.role, why_not_up)
        self._is_up = is_up_now
        self._callbacks.on_up(is_up_now)

    # Verdicts

    def _judge(self) -> Verdict | None:
        """Return the first failure, or else a person's stop, which a failure may only look like."""
        stopped = None
        for unit, judge in self._judges.items():
            verdict = judge.judge(self._states[unit], self._lost_work(unit), self._looked_s)
            if verdict is not None and verdict.ending is not Ending.STOPPED:
                return verdict
            stopped = stopped or verdict
        return stopped or self._judge_followers()

    def _judge_followers(self) -> Verdict | None:
        leaders = [self._states[unit] for unit in self._judges]
        verdict = self._follower_judge.judge(leaders, self._followers(), self._lost_work)
        if self._follower_judge.suspects:
            self._observer.wake()
        return verdict

    def _may_restart(self, verdict: Verdict) -> bool:
        return verdict.ending is Ending.CRASHED and self._restarts.of(verdict.unit) < self._restarts.limit

    def _explain(self, verdict: Verdict) -> str:
        count = self._restarts.of(verdict.unit)
        if verdict.ending is not Ending.CRASHED or not count:
            return verdict.why
        return f"{verdict.why}, after {count} {'restart' if count == 1 else 'restarts'} in ten minutes"

    def _restart(self, verdict: Verdict) -> None:
        self._restarts.add(verdict.unit)
        logger.warning(
            "%s. Starting it again on this node (restart %d of %d in ten minutes)",
            verdict.why,
            self._restarts.of(verdict.unit),
            self._restarts.limit,
        )
        self._callbacks.on_restart(verdict.why)
        self._report(verdict.why)
        self._begin_pass()

    # Starts

    def _begin_pass(self) -> None:
        self._is_first_pass = False
        self._judges = {}
        self._follower_judge = FollowerJudge()
        self._observer.wake()

    def _go_on_with_pass(self) -> Verdict | None:
        """Accept or start the next units, as far as those before them are up."""
        for unit in self._units:
            if unit not in self._judges:
                try:
                    self._reach(unit, self._states[unit])
                except (Unfit, OSError) as error:
                    return Verdict(Ending.FAILED, unit, f"{unit} cannot be started: {error}")
            if not is_up(self._states[unit]) or self._lost_work(unit):
                break
        return None

    def _reach(self, unit: str, state: State) -> None:
        """Accept or start a unit. One that is busy with a stop is left for a later look."""
        has_crashed = awaits_restart(state) or is_dying(state) or bool(self._lost_work(unit))
        if has_crashed and self._is_first_pass:  # while the supervisor replaced itself
            self._judge_from_now(unit, before=None)
        elif has_crashed:
            if self._end_remains(unit, state):
                self._start("restart", unit)
                self._judge_from_now(unit, before=state)
        elif is_up(state):
            logger.debug("%s: needs no start, because it is %s", unit, state["SubState"])
            self._start_missing_followers(state)
            self._judge_from_now(unit, before=None)
        elif state["ActiveState"] == "activating":
            self._judge_from_now(unit, before=state)
        elif is_down(state):
            if is_mount(unit):
                self._members.mount(unit)  # fstab may change before the stop
            self._start("start", unit)
            self._judge_from_now(unit, before=state)

    def _judge_from_now(self, unit: str, before: State | None) -> None:
        self._judges[unit] = UnitJudge(unit, before)
        self._observer.wake()

    def _end_remains(self, unit: str, state: State) -> bool:
        """End what a crashed service has left. Returns whether it can start again."""
        if is_running(state):  # the restart runs its stop commands
            return True
        if is_dying(state) or self._members.processes_of(unit):
            waited_s = monotonic() - time_of(state, "ActiveExit")
            if waited_s > _REMAINS_S:
                self._members.kill([unit])
            # Like systemd's own restart, this does not wait for ever for a process that survives KILL.
            return waited_s > 2 * _REMAINS_S and not is_dying(state)
        container = Container.of(state)
        if container is not None and container.presence():
            container.end(kills=False)
        return True

    def _start_missing_followers(self, leader: State) -> None:
        for name in followers_of(leader, self._followers()):
            state = self._states[name]
            try:
                if self._lost_work(name):
                    self._start("restart", name)
                elif state["ActiveState"] == "failed" or not (is_running(state) or is_task(state)):
                    self._start("start", name)
            except Unfit as error:  # RefuseManualStart= alone is no reason to stop the leader
                logger.warning("%s cannot be started: %s", name, error)

    def _start(self, verb: str, name: str) -> None:
        with self._starting:
            if self._is_left_alone():
                return
            logger.debug("%s: asks systemd for a %s, because %s", name, verb, self._describe())
            if name in self._units:
                self._members.set_turn(name, may_start=True)
            systemd.systemctl(verb, "--no-block", "--", name)

    def _give_turns(self) -> None:
        """Let a person restart what runs, and under a pin start anything. The rest waits for the pass."""
        with self._starting, suppress(OSError):
            if self.over.is_set():
                return
            for unit in self._units:
                state = self._states[unit]
                if self._is_pinned or not is_down(state):
                    self._members.set_turn(unit, may_start=True)
                elif unit not in self._judges and not state["Job"]:
                    self._members.set_turn(unit, may_start=False)

    def _release_queued_starts(self) -> None:
        """Turn a person's start of a crashed service into a restart, or it would wait for RestartSec=."""
        for unit in self._units:
            state = self._states[unit]
            if awaits_restart(state) and state["Job"] and systemd.job_type(unit) == "start":
                with self._starting:
                    if not self.over.is_set():
                        systemd.systemctl("restart", "--no-block", "--job-mode=fail", "--", unit)
