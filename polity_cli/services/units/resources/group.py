"""Carries out the supervisor's requests on a service's resources, and reports their state.

This module makes no decisions. Calls to systemd may hang, so one background thread performs all starts and
snapshots, and each `Removal` has its own threads.
"""

import os
import re
import threading
from collections import deque
from collections.abc import Callable, Mapping
from concurrent.futures import Future
from contextlib import suppress
from functools import partial
from math import inf
from typing import NamedTuple

from polity_cli.errors import Unfit
from polity_cli.services.units.definition import Definition
from polity_cli.services.units.managed_service import ManagedService
from polity_cli.services.units.resources.goals import (
    ResourceFacts,
    ResourceGoal,
    ResourceRequest,
    Start,
    StopFacts,
)
from polity_cli.services.units.resources.removal import Removal
from polity_cli.services.units.resources.resources import Resources, Unchecked
from polity_cli.services.units.resources.restarts import Restarts
from polity_cli.services.units.resources.snapshot import StandbySnapshot, UnitSnapshot, tried_s
from polity_cli.services.units.resources.snapshot_reader import SnapshotReader
from polity_cli.services.units.resources.unit_watcher import UnitWatcher
from polity_cli.system import files, systemd, systemd_signals
from polity_cli.system.clock import monotonic
from polity_cli.system.log import logger
from polity_cli.system.stop import Stop
from polity_cli.system.threads import run_in_thread
from polity_cli.system.unit_files import read

_START_RETRY_DELAY_S = 1.0
"""The delay before retrying a start that systemd has refused. Each attempt costs three processes."""
_SNAPSHOT_OVERDUE_S = 30.0
"""When a snapshot counts as overdue.

systemd does not respond during a reload, which can take many seconds on a slow machine.
"""


class _ResourceFinding(NamedTuple):
    """What the background thread observed after `refresh` was created."""

    refresh: Stop | None = None
    snapshot: UnitSnapshot | None = None
    standby_snapshot: StandbySnapshot | None = None
    cleared: str = ""


class _ResourceGoalPeriod:
    """The state for a period with a single goal. Findings that belong to an earlier period are ignored."""

    def __init__(self, request: ResourceRequest) -> None:
        self.request = request
        self.over = Stop()
        self.refresh = Stop(self.over)
        """Set and replaced whenever the supervisor requests something."""
        self.starts: deque[Start] = deque()
        self.turns: frozenset[str] | None = None
        self.blocks_starts: bool | None = None
        """None until the permit has been set up."""
        self.refusals: dict[str, str] = {}
        self.finding = _ResourceFinding()
        self.asked_s = monotonic()
        """When the wait for the pending snapshot began."""
        self.removal: Removal | None = None


class Group:
    """Controls the resources of one service.

    `wake` is called whenever the result of `facts` changes. Only `tidy_up` waits for systemd.
    """

    def __init__(self, service: ManagedService, definition: Definition, wake: Callable[..., object]) -> None:
        self.on_standby_snapshot: Callable[[], object] = lambda: None
        """Called in the background thread after each search for strays."""
        self._service = service
        self._resources = Resources(service, definition)
        self.addresses = self._resources.address_keeper
        self.addresses.on_change = wake
        self._watcher = UnitWatcher(self._resources, systemd_signals.listener)
        self._snapshots = SnapshotReader(self._resources, self._watcher)
        self._restarts = Restarts(f"{service.runtime_folder}/restarts")
        self._wake = wake
        self._period = _ResourceGoalPeriod(ResourceRequest())
        self._start_lock = threading.Lock()
        """Ensures that no unit is started after the final snapshot of a stop."""
        self._thread: Future[None] = run_in_thread("polity units", self._serve)
        self._thread.add_done_callback(wake)

    @property
    def removal(self) -> Removal | None:
        return self._period.removal

    @property
    def mounted_s(self) -> float:
        return self._resources.mounted_s

    def facts(self) -> ResourceFacts:
        """Return the latest findings. If the background thread has failed, raise its exception."""
        if self._thread.done():
            self._thread.result()
        period = self._period
        # Read this first, so that a finished stop is never reported without its snapshot.
        stop = _stop_facts(period.removal)
        finding = period.finding
        now_s = monotonic()
        return ResourceFacts(
            goal=period.request.goal,
            now_s=now_s,
            snapshot=finding.snapshot,
            standby_snapshot=finding.standby_snapshot,
            stop=stop,
            is_current=finding.snapshot is not None and finding.refresh is period.refresh,
            is_silent=now_s > period.asked_s + _SNAPSHOT_OVERDUE_S,
            are_addresses_set=self.addresses.is_set,
            cleared=finding.cleared,
            refusals=period.refusals,
            restarts=self._restarts.counts(),
        )

    def apply(self, request: ResourceRequest, environment: Mapping[str, str]) -> None:
        """Start carrying out a request. `environment` is passed to the units. Raises OSError."""
        if request.goal is not self._period.request.goal:
            self._begin_period(request)
        period = self._period
        if request.goal is ResourceGoal.RUN and request.blocks_starts != period.blocks_starts:
            self._set_permit(environment, blocks_starts=request.blocks_starts)
        has_new_remains = request.remains not in ("", period.request.remains)
        if request.turns is not None:
            period.request = request
            self._set_turns(period, request.turns)
        if request.crashed:
            self._restarts.add(request.crashed)
        period.starts.extend(request.starts)
        if request.starts or request.looks_again or has_new_remains:
            self.look_again()
        if period.removal is not None and request.kills:
            period.removal.kill()
        elif period.removal is not None and request.hurries:
            period.removal.hurry()

    def look_again(self) -> None:
        """Request a new snapshot. Snapshots started before this call no longer count as current."""
        period = self._period
        earlier = period.refresh
        period.refresh = Stop(period.over)
        earlier.set()

    def tidy_up(self) -> None:
        """Clean up after a stop that has been verified."""
        _unlink(self._service.resources_file)
        self._resources.reset_failed()

    def recorded_stop_s(self) -> float:
        """Return the time that this or an earlier supervisor recorded with `note_stop`, or 0."""
        return float(read(self._service.stopped_file) or 0)

    def note_stop(self, stopped_s: float) -> None:
        """Record the time of an operator's stop until the next boot. A time of 0 deletes the record."""
        with suppress(OSError):  # then only this process knows
            if stopped_s:
                files.replace(self._service.stopped_file, repr(stopped_s).encode(), 0o644)
            else:
                os.unlink(self._service.stopped_file)

    def _begin_period(self, request: ResourceRequest) -> None:
        if request.goal is ResourceGoal.RUN:
            self._prepare_term()
        earlier = self._period
        self._period = _ResourceGoalPeriod(request)
        earlier.over.set()
        if earlier.removal is not None:
            earlier.removal.close()
        if request.goal in (ResourceGoal.MONITOR, ResourceGoal.LET_GO):
            _unlink(self._service.resources_file)
        if request.goal is ResourceGoal.LET_GO:
            self.addresses.leave()
        if request.goal is ResourceGoal.STOP:
            self._begin_stop(self._period, earlier.request.since_s)

    def _begin_stop(self, period: _ResourceGoalPeriod, since_s: float) -> None:
        def note_last_states(states: Mapping[str, systemd.State]) -> None:
            period.finding = _ResourceFinding(snapshot=self._snapshots.last_snapshot(states, since_s))
            self._wake()

        ends_term = os.path.exists(self._service.permit)
        _unlink(self._service.permit)
        _unlink(self._service.unblock_file)
        period.removal = Removal(
            self._resources,
            self._wait_for_starts,
            is_unhealthy=period.request.is_unhealthy,
            default_timeout_s=period.request.default_timeout_s,
            failed_units=period.request.failed_units,
            on_first_states=note_last_states if ends_term else None,
        )
        period.removal.gone.add_done_callback(self._wake)

    def _prepare_term(self) -> None:
        resources = self._resources
        if not os.path.exists(self._service.permit):  # otherwise this process has inherited a term
            resources.begin_term()
            resources.write_kill_list()
            self._restarts.clear()
            for unit in resources.definition.units:
                resources.set_turn(unit, may_start=False)

    def _set_permit(self, environment: Mapping[str, str], *, blocks_starts: bool) -> None:
        """Allow all units to start, or only the disk layers if `blocks_starts` is set. Raises OSError."""
        definition = self._resources.definition
        period = self._period
        if blocks_starts and not definition.disk_layers:  # the permit is the first service's only condition
            _unlink(self._service.permit)
        else:
            files.replace(self._service.permit, _environment_file(environment), 0o644)
        period.blocks_starts = blocks_starts
        if blocks_starts:
            for unit in definition.servers:
                self._resources.set_turn(unit, may_start=False)
            period.turns = None
            self.look_again()  # a service may have started since the latest snapshot

    def _set_turns(self, period: _ResourceGoalPeriod, turns: frozenset[str]) -> None:
        if period.blocks_starts:
            turns = turns.difference(self._resources.definition.servers)
        if turns == period.turns:
            return
        period.turns = None
        with suppress(OSError):  # the next step tries again, and a start without its turn file fails
            for unit in self._resources.definition.units:
                self._resources.set_turn(unit, may_start=unit in turns)
            period.turns = turns

    def _wait_for_starts(self) -> None:
        with self._start_lock:
            pass

    # The thread

    def _serve(self) -> None:
        while True:
            period = self._period
            if period.request.goal is ResourceGoal.RUN:
                self._snapshots = SnapshotReader(self._resources, self._watcher)
                self._poll_until_over(period, partial(self._observe_running, period))
            elif period.request.goal is ResourceGoal.MONITOR:
                self._resources.reset_failed()
                self._poll_until_over(period, partial(self._observe_standby, period))
            else:
                period.over.wait()

    def _poll_until_over(self, period: _ResourceGoalPeriod, read: Callable[[], _ResourceFinding]) -> None:
        while not period.over.is_set():
            refresh = period.refresh
            period.asked_s = min(period.asked_s, monotonic())
            while period.starts:
                self._start(period, period.starts.popleft())
            if refresh is not period.finding.refresh:
                self._watcher.wake()
            try:
                finding = read()._replace(refresh=refresh)
            except (Unfit, OSError) as error:  # systemd refuses calls during a daemon-reexec
                logger.debug(
                    "%s: cannot read the state of the units: %s", self._resources.definition.role, error
                )
            else:
                period.asked_s = inf
                if finding != period.finding:
                    period.finding = finding
                    self._wake()
            self._watcher.wait(refresh)

    def _start(self, period: _ResourceGoalPeriod, start: Start) -> None:
        logger.debug("%s: asking systemd for a %s", start.unit, start.args[0])
        if period.refusals.pop(start.unit, None):
            period.over.wait(_START_RETRY_DELAY_S)
        try:
            self._resources.prepare_start(start.unit)
            args = self._resources.start_args(start.unit, start.args)
            with self._start_lock:
                if not period.over.is_set():
                    systemd.systemctl(*args, "--no-block", "--", start.unit)
        except (Unfit, OSError) as error:
            logger.warning("%s cannot be started: %s", start.unit, error)
            period.refusals[start.unit] = str(error)

    def _observe_running(self, period: _ResourceGoalPeriod) -> _ResourceFinding:
        snapshot = self._snapshots.look(period.request.since_s)
        unit = period.request.remains
        if (
            unit
            and snapshot.has_crashed(unit)
            and self._resources.stop_crash_leftovers(unit, snapshot.states[unit])
        ):
            return _ResourceFinding(snapshot=snapshot, cleared=unit)
        return _ResourceFinding(snapshot=snapshot)

    def _observe_standby(self, period: _ResourceGoalPeriod) -> _ResourceFinding:
        standby_snapshot = StandbySnapshot()
        with suppress(Unfit, OSError):
            states = self._watcher.look()
            standby_snapshot = StandbySnapshot(
                self._find_stray(states, period.over), tried_s(self._resources.definition, states)
            )
        is_new = period.finding.standby_snapshot is None or not period.finding.standby_snapshot.stray
        if standby_snapshot.stray and is_new and not period.over.is_set():
            self._report_stray(standby_snapshot.stray)
        self.on_standby_snapshot()
        return _ResourceFinding(standby_snapshot=standby_snapshot)

    def _find_stray(self, states: Mapping[str, systemd.State], over: Stop) -> str:
        for name, state in states.items():
            if over.is_set():
                return ""
            if presence := self._resources.presence(name, state, is_thorough=False):
                return presence
        return self.addresses.presence()

    def _report_stray(self, presence: str) -> None:
        text = f"{presence}, although this node does not hold {self._resources.definition.role}"
        logger.error("%s. Stopping it", text)
        with suppress(OSError):
            files.replace(self._service.stray_file, text.encode(errors="replace"), 0o644)


def _stop_facts(removal: Removal | None) -> StopFacts:
    if removal is None:
        return StopFacts()
    left = removal.left
    is_gone = removal.gone.done() and removal.gone.result()
    return StopFacts(is_gone, left, isinstance(left, Unchecked), removal.is_stopping, removal.is_stuck)


def _unlink(path: str) -> None:
    with suppress(FileNotFoundError):
        os.unlink(path)


def _environment_file(variables: Mapping[str, str]) -> bytes:
    """Return the content for EnvironmentFile=, see systemd.exec(5)."""
    escaped = partial(re.sub, r'["\\`$]', r"\\\g<0>")
    return "".join(f'{name}="{escaped(value)}"\n' for name, value in variables.items()).encode()
