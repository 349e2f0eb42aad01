"""Decides which units the holder starts next, and when a unit is permanently down. The rules are pure.

- A listed unit starts once the units before it are up. A unit that is already running is accepted as it is.
- A file system is never mounted while a service listed after it is running.
- While the service is pinned, failures are ignored and only an operator starts units. As an exception, a term
  that begins under a disk pin tries once to start each layer of the disk.
- A term that begins under a pin ignores the starts that the boot or the mounts have caused.
- A clean stop of a service ends the term, but not while a `--with` job is running.
- After an unpin, a stopped service stays stopped while a `--with` job is running, such as a cold backup.

All state is in `StartProgress`. A first start, an adoption, a supervisor reload and an unpin therefore use
the same rules, and differ only in what they observe. All times use systemd's clock.

A unit's *mark* (`StartMark`) is its start stage and the time at which it entered that stage. A *turn* file is
a start condition for one unit, which enforces the start order.
"""

from collections.abc import Iterable, Iterator, Mapping
from enum import StrEnum
from math import inf
from typing import NamedTuple

from polity_cli.services.units.definition import Definition
from polity_cli.services.units.resources.goals import ResourceFacts, ResourceGoal, ResourceRequest, Start
from polity_cli.services.units.resources.snapshot import UnitSnapshot, tried_s
from polity_cli.services.units.resources.states import (
    awaits_restart,
    has_main_ended_first,
    is_running,
    is_task,
    is_up,
    stop_began_s,
    time_of,
)
from polity_cli.services.units.resources.unit_verdicts import (
    UnitEnding,
    UnitVerdict,
    evaluate_down_service,
    evaluate_unit,
    why_follower_ended,
)
from polity_cli.system.systemd import ActiveState, is_down

_RESTART = ("restart",)
CANCEL = ("stop", "--job-mode=ignore-dependencies")
"""For a unit that is down, this replaces its queued start and affects no other unit."""
_HALF_MICROSECOND_S = 5e-7
"""An offset that places a time just after an event in systemd, which counts microseconds."""
_MAX_OWN_RESTARTS = 2
"""How often a follower may use its own Restart= without running steadily in between."""
_STEADY_S = 60.0
"""A follower that has run this long is out of its restart loop. `polity status` treats services alike."""


class Stage(StrEnum):
    """The start stage of a unit.

    A supervisor passes these values to its replacement, so never change them.
    """

    DUE = "due"
    """polity has yet to start the unit."""
    WANTED = "wanted"
    """polity has yet to start the unit, and will do so despite a pin."""
    DEFERRED = "deferred"
    """A pin has ended. The unit becomes due unless it is stopped while a `--with` job runs."""
    STARTED = "started"
    CRASHED = "crashed"
    """The unit waits for a restart in place, which is counted already."""


class StartMark(NamedTuple):
    stage: Stage
    since_s: float


class StartProgress(NamedTuple):
    marks: Mapping[str, StartMark] = frozendict()
    """The stage of each listed unit."""
    suspects: frozenset[str] = frozenset()
    """The followers that one snapshot showed as stopped. Snapshots are not atomic, so a second must agree."""
    own_restarts: Mapping[str, int] = frozendict()
    """systemd's restart count for each follower, from when it last ran steadily."""
    is_preparing_pin: bool = False
    """Whether the term began under a pin, and starts are still blocked because they may be automatic."""

    @staticmethod
    def all_due(units: Iterable[str], now_s: float) -> StartProgress:
        return StartProgress(dict.fromkeys(units, StartMark(Stage.DUE, now_s)))

    def marked(self, unit: str, stage: Stage, since_s: float) -> StartProgress:
        return self._replace(marks={**self.marks, unit: StartMark(stage, since_s)})

    def with_stage(self, stage: Stage) -> list[str]:
        return [unit for unit, mark in self.marks.items() if mark.stage is stage]


class StartStep(NamedTuple):
    progress: StartProgress
    request: ResourceRequest = ResourceRequest(ResourceGoal.RUN)
    end: UnitVerdict | None = None
    """Why the term must end."""
    warning: str = ""


def next_step(progress: StartProgress, snapshot: UnitSnapshot, facts: ResourceFacts) -> StartStep:
    """Return what to do after a current snapshot, without a pin."""
    step = _accept_running_units(_end_deferrals(progress, snapshot), snapshot)
    if not step.request.starts:
        step = _evaluate(step.progress, snapshot, facts)
    due = [unit for unit in step.progress.with_stage(Stage.DUE) if is_down(snapshot.states[unit])]
    return _with_turns(step, snapshot, but=due)


def stopped_s(progress: StartProgress, snapshot: UnitSnapshot) -> float:
    """Return the time after which a start undoes an operator's stop, or 0 if there was no such stop.

    A stop counts from when it begins, because the term may end before it finishes. A stop during a `--with`
    job is attributed to the job.
    """
    if all(map(is_up, snapshot.states.values())):  # a holder asks this at each renewal
        return 0.0
    stopped = _stopped_services(_accept_running_units(progress, snapshot).progress, snapshot)
    if stopped and all(stop_began_s(snapshot.states[unit]) > snapshot.job_until_s for unit in stopped):
        return tried_s(snapshot.definition, snapshot.states)
    return 0.0


def is_stopped_for_job(progress: StartProgress, snapshot: UnitSnapshot) -> bool:
    """Return whether a service is stopped while a `--with` job runs, such as a cold backup."""
    if snapshot.job_until_s < inf:
        return False
    return bool(progress.with_stage(Stage.DEFERRED) or _stopped_services(progress, snapshot))


def _stopped_services(progress: StartProgress, snapshot: UnitSnapshot) -> list[str]:
    """Return the services whose clean stop is under way or done."""
    stopped = [
        verdict.unit for verdict in _verdicts(progress, snapshot, {}) if verdict.ending is UnitEnding.STOPPED
    ]
    for unit, job in snapshot.jobs.items():
        if (
            job == "stop"
            and progress.marks[unit].stage not in (Stage.DUE, Stage.DEFERRED)
            and unit not in snapshot.failed_needs
        ):
            stopped.append(unit)
    return stopped


def _with_turns(step: StartStep, snapshot: UnitSnapshot, but: Iterable[str] = ()) -> StartStep:
    safe_to_start = frozenset(unit for unit in snapshot.definition.units if not snapshot.services_below(unit))
    return step._replace(request=step.request._replace(turns=safe_to_start.difference(but)))


def _step_with_start(progress: StartProgress, start: Start, since_s: float) -> StartStep:
    return StartStep(
        progress.marked(start.unit, Stage.STARTED, since_s),
        ResourceRequest(ResourceGoal.RUN, starts=(start,)),
    )


# Without a pin


def after_pin(definition: Definition, now_s: float) -> StartProgress:
    """Return the progress with which the units are started and monitored again when a pin ends."""
    progress = StartProgress.all_due(definition.units, now_s)
    for unit in definition.servers:
        progress = progress.marked(unit, Stage.DEFERRED, now_s)
    return progress


def _end_deferrals(progress: StartProgress, snapshot: UnitSnapshot) -> StartProgress:
    for unit in progress.with_stage(Stage.DEFERRED):
        if snapshot.job_until_s < inf or snapshot.has_crashed(unit):
            progress = progress.marked(unit, Stage.DUE, progress.marks[unit].since_s)
    return progress


def _accept_running_units(progress: StartProgress, snapshot: UnitSnapshot) -> StartStep:
    """Mark units as started if they are running, or have run, without polity having started them."""
    starts: list[Start] = []
    for unit, mark in progress.marks.items():
        state = snapshot.states[unit]
        if mark.stage is Stage.STARTED or snapshot.has_crashed(unit):
            continue
        if is_running(state) or _was_stopped_since(unit, mark.since_s, snapshot):
            progress = progress.marked(unit, Stage.STARTED, time_of(state, "ActiveEnter"))
        elif state["ActiveState"] == ActiveState.ACTIVATING:
            progress = progress.marked(unit, Stage.STARTED, time_of(state, "Condition"))
        if is_up(state):
            starts += _missing_followers(unit, snapshot)
    return StartStep(progress, ResourceRequest(ResourceGoal.RUN, starts=tuple(starts)))


def _was_stopped_since(unit: str, since_s: float, snapshot: UnitSnapshot) -> bool:
    state = snapshot.states[unit]
    is_last_event = time_of(state, "ActiveExit") > max(since_s, time_of(state, "Condition"))
    has_ended_by_itself = has_main_ended_first(state) and state["RemainAfterExit"] != "yes"
    return is_last_event and not has_ended_by_itself


def _missing_followers(leader: str, snapshot: UnitSnapshot) -> Iterator[Start]:
    for name in snapshot.followers_of(leader):
        state = snapshot.states[name]
        is_missing = state["ActiveState"] == ActiveState.FAILED or not (is_running(state) or is_task(state))
        if is_missing or snapshot.observations[name].lost:
            yield _start_or_restart(name, snapshot)


def _start_or_restart(name: str, snapshot: UnitSnapshot) -> Start:
    return Start(name, _RESTART) if snapshot.has_crashed(name) else Start(name)


def _evaluate(progress: StartProgress, snapshot: UnitSnapshot, facts: ResourceFacts) -> StartStep:
    """Handle the first failure, or else an operator's stop. If there is neither, continue the starts."""
    verdicts = list(_verdicts(progress, snapshot, facts.refusals))
    failures = [verdict for verdict in verdicts if verdict.ending is not UnitEnding.STOPPED]
    if failures:
        return _handle_failure(failures[0], progress, snapshot, facts)
    if verdicts and not is_stopped_for_job(progress, snapshot):
        return StartStep(progress, end=verdicts[0])
    progress, verdict = _evaluate_followers(progress, snapshot, facts.now_s)
    if verdict is not None:
        return _handle_failure(verdict, progress._replace(suspects=frozenset()), snapshot, facts)
    if progress.suspects:
        return StartStep(progress, ResourceRequest(ResourceGoal.RUN, looks_again=True))
    if not facts.are_addresses_set or _stopped_services(progress, snapshot):
        return StartStep(progress)
    return _start_next(progress, snapshot, facts)


def _verdicts(
    progress: StartProgress, snapshot: UnitSnapshot, refusals: Mapping[str, str]
) -> Iterator[UnitVerdict]:
    for unit, mark in progress.marks.items():
        state = snapshot.states[unit]
        verdict = None
        if mark.stage is Stage.STARTED:
            verdict = evaluate_unit(unit, mark.since_s, snapshot, refusals.get(unit, ""))
        elif mark.stage is Stage.CRASHED and is_down(state) and not state["Job"]:
            verdict = evaluate_down_service(unit, snapshot)
        if verdict is not None:
            yield verdict


def _evaluate_followers(
    progress: StartProgress, snapshot: UnitSnapshot, now_s: float
) -> tuple[StartProgress, UnitVerdict | None]:
    suspects = set()
    own_restarts = dict(progress.own_restarts)
    leaders = [unit for unit in progress.with_stage(Stage.STARTED) if is_up(snapshot.states[unit])]
    for leader in leaders:
        for name in snapshot.followers_of(leader):
            if why := why_follower_ended(name, leader, snapshot):
                if name in progress.suspects:
                    return progress, UnitVerdict(UnitEnding.CRASHED, name, why)
                suspects.add(name)
            state = snapshot.states[name]
            count = int(state["NRestarts"] or 0)
            is_steady = is_up(state) and now_s > time_of(state, "ActiveEnter") + _STEADY_S
            own_restarts[name] = count if is_steady else min(count, own_restarts.get(name, count))
            if count > own_restarts[name] + _MAX_OWN_RESTARTS:
                return progress, UnitVerdict(UnitEnding.FAILED, name, f"{name} restarts again and again")
    return progress._replace(suspects=frozenset(suspects), own_restarts=own_restarts), None


def _handle_failure(
    verdict: UnitVerdict, progress: StartProgress, snapshot: UnitSnapshot, facts: ResourceFacts
) -> StartStep:
    """Plan a restart in place if `--restarts` allows another and it may help. Otherwise end the term."""
    unit = verdict.unit
    if verdict.ending is UnitEnding.TAKEN_ALONG:
        return _evaluate(progress.marked(unit, Stage.DUE, facts.now_s), snapshot, facts)
    if verdict.ending is not UnitEnding.CRASHED:
        return StartStep(progress, end=verdict)
    count = facts.restarts.get(unit, 0)
    limit = snapshot.definition.restarts or 0
    if count >= limit:
        return StartStep(progress, end=_with_restart_count(verdict, count))
    warning = f"{verdict.why}. Starting it again on this node (restart {count + 1} of {limit} in ten minutes)"
    request = ResourceRequest(ResourceGoal.RUN, crashed=unit, looks_again=True)
    if unit not in progress.marks:
        leaders = [leader for leader in progress.marks if is_up(snapshot.states[leader])]
        missing = [*_missing_followers(leader, snapshot) for leader in leaders]
        return StartStep(progress, request._replace(starts=tuple(missing)), warning=warning)
    stage = Stage.CRASHED if snapshot.has_crashed(unit) else Stage.DUE
    return StartStep(progress.marked(unit, stage, facts.now_s), request, warning=warning)


def _with_restart_count(verdict: UnitVerdict, count: int) -> UnitVerdict:
    if not count:
        return verdict
    restarts = "1 restart" if count == 1 else f"{count} restarts"
    return verdict._replace(why=f"{verdict.why}, after {restarts} in ten minutes")


def _start_next(progress: StartProgress, snapshot: UnitSnapshot, facts: ResourceFacts) -> StartStep:
    """Start the first unit that is not up, unless it is busy."""
    for unit, mark in progress.marks.items():
        state = snapshot.states[unit]
        if mark.stage is Stage.DEFERRED:
            break
        if mark.stage is Stage.STARTED:
            if is_up(state):
                continue
        elif snapshot.has_crashed(unit) and facts.cleared != unit:
            return StartStep(progress, ResourceRequest(ResourceGoal.RUN, remains=unit))
        elif snapshot.has_crashed(unit) or (is_down(state) and not snapshot.services_below(unit)):
            # Any start after the snapshot counts, because a socket or an operator may get there first.
            seen_s = max(time_of(state, event) for event in ("Condition", "ActiveEnter", "InactiveEnter"))
            return _step_with_start(progress, _start_or_restart(unit, snapshot), seen_s + _HALF_MICROSECOND_S)
        break
    return StartStep(progress)


# Under a pin


def next_pinned_step(
    progress: StartProgress, snapshot: UnitSnapshot, now_s: float, *, blocks_starts: bool = False
) -> StartStep:
    """Return what to do under a pin, such as completing an operator's start that systemd cannot carry out.

    Here a unit is STARTED only while polity's own start job lasts.
    """
    for unit, mark in progress.marks.items():
        state = snapshot.states[unit]
        if mark.stage not in (Stage.DUE, Stage.WANTED) and not state["Job"]:
            progress = progress.marked(unit, Stage.DUE, max(mark.since_s, time_of(state, "Condition")))
    if blocks_starts or progress.is_preparing_pin:
        progress = _forget_skipped_starts(progress, snapshot)
    step = _start_wanted(progress, snapshot, now_s)
    if progress.is_preparing_pin:
        return _with_turns(_prepare_pin(step, snapshot), snapshot)
    for unit in progress.with_stage(Stage.DUE):
        if not step.request.starts:
            step = _complete_start(unit, step.progress, snapshot, now_s)
    return _with_turns(step, snapshot)


def _forget_skipped_starts(progress: StartProgress, snapshot: UnitSnapshot) -> StartProgress:
    """Keep `_complete_start` from repeating the starts that were blocked."""
    for unit in snapshot.definition.servers:
        asked_s = time_of(snapshot.states[unit], "Condition")
        progress = progress.marked(unit, Stage.DUE, max(progress.marks[unit].since_s, asked_s))
    return progress


def _prepare_pin(step: StartStep, snapshot: UnitSnapshot) -> StartStep:
    """Wait for the layers of the disk, cancel the queued starts, and only then allow new ones.

    A boot queues the start of an enabled service, which can wait for minutes behind a slow unit.
    """
    progress = step.progress
    if any(mark.stage is not Stage.DUE for mark in progress.marks.values()):
        return step
    names = set(snapshot.definition.servers)
    for server in snapshot.definition.servers:
        names.update(snapshot.followers_of(server))
    queued = [name for name, state in snapshot.states.items() if is_down(state) and state["Job"]]
    cancellations = [Start(name, CANCEL) for name in queued if name in names]
    request = ResourceRequest(ResourceGoal.RUN, starts=tuple(cancellations))
    return StartStep(progress._replace(is_preparing_pin=bool(cancellations)), request)


def _start_wanted(progress: StartProgress, snapshot: UnitSnapshot, now_s: float) -> StartStep:
    """Start the next disk layer. If one fails, the remaining ones are left to the operator."""
    units = snapshot.definition.units
    for unit in progress.with_stage(Stage.WANTED):
        earlier = [snapshot.states[name] for name in units[: units.index(unit)]]
        if any(state["Job"] for state in earlier):
            break
        if (
            all(map(is_running, earlier))
            and is_down(snapshot.states[unit])
            and not snapshot.services_below(unit)
        ):
            return _step_with_start(progress, Start(unit), now_s)
        progress = progress.marked(unit, Stage.DUE, progress.marks[unit].since_s)
    return StartStep(progress)


def _complete_start(unit: str, progress: StartProgress, snapshot: UnitSnapshot, now_s: float) -> StartStep:
    state = snapshot.states[unit]
    if awaits_restart(state) and snapshot.jobs.get(unit) == "start":  # it would wait for RestartSec=
        return StartStep(
            progress, ResourceRequest(ResourceGoal.RUN, starts=(Start(unit, (*_RESTART, "--job-mode=fail")),))
        )
    asked_s = time_of(state, "Condition")
    was_skipped = is_down(state) and not state["Job"] and state["ConditionResult"] == "no"
    if not was_skipped or asked_s <= progress.marks[unit].since_s:
        return StartStep(progress)
    units = snapshot.definition.units
    mounts = snapshot.definition.mounts_before(unit)
    for needed in units[: units.index(mounts[-1]) + 1] if mounts else ():
        other = snapshot.states[needed]
        # systemd orders the service after the last mount, and an operator can cancel a start that is queued.
        if is_up(other) or (needed == mounts[-1] and other["ActiveState"] == ActiveState.ACTIVATING):
            continue
        if other["Job"]:
            return StartStep(progress)
        was_attempted = max(progress.marks[needed].since_s, time_of(other, "InactiveEnter")) >= asked_s
        if was_attempted or snapshot.services_below(needed) or snapshot.has_trigger(unit):
            warning = f"{unit} cannot start, because {needed} is not up"
            return StartStep(progress.marked(unit, Stage.DUE, asked_s), warning=warning)
        return _step_with_start(progress, _start_or_restart(needed, snapshot), now_s)
    return _step_with_start(progress, Start(unit), now_s)
