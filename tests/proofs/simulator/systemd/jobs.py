"""The queue of jobs: their order, merging and results, after systemd's job.c and unit.c."""

from contextlib import suppress
from dataclasses import dataclass
from itertools import count
from typing import TYPE_CHECKING

from polity_cli.system.systemd_signals import Signal, SignalKind
from tests.proofs.simulator.systemd.transaction import PULLED_IN, Refused, cancels_job, plan
from tests.proofs.simulator.systemd.unit import DOWN, UP_OR_STARTING, Unit

if TYPE_CHECKING:
    from tests.proofs.simulator.systemd.manager import Systemd

STOPPED_AFTERWARDS = ("BoundBy", "PropagatesStopTo")
"""These also stop if a unit goes down without a job."""


@dataclass(eq=False)
class Job:
    number: int
    unit: Unit
    kind: str
    """start, stop or restart. A restart becomes a start once its unit is down."""
    is_running: bool = False
    ignores_order: bool = False
    is_irreversible: bool = False
    result: str = ""
    """In the end: done, failed, canceled or dependency. A start that a condition has skipped is done."""


class Jobs:
    def __init__(self, systemd: Systemd) -> None:
        self.queued: list[Job] = []
        self._systemd = systemd
        self._numbers = count(1)

    def add(self, unit: Unit, kind: str, mode: str = "replace") -> Job:
        """Queue a job, and those that it leads to. Raises Refused."""
        planned = plan(unit, kind, mode)
        jobs = {other: self._install(other, its_kind, mode) for other, its_kind in planned.items()}
        return jobs[unit]

    def add_if_possible(self, unit: Unit, kind: str) -> None:
        with suppress(Refused):
            self.add(unit, kind)

    def step(self) -> bool:
        """Run the next job that need not wait. Returns False if there was nothing to do."""
        for job in self.queued:
            if not job.is_running and not self._must_wait(job) and self._run(job):
                return True
        for unit in self._systemd.units.values():
            if _has_lost_its_binding(unit):
                with suppress(Refused):
                    self.add(unit, "stop")
                    return True
        return False

    def follow(self, unit: Unit, earlier: str) -> None:
        """React to the new state of a unit, whose ActiveState was `earlier`."""
        if unit.job is not None and self._follow_with_job(unit.job):
            return
        if earlier in DOWN and unit.active_state in UP_OR_STARTING:
            for other in unit.related(*PULLED_IN):
                if other not in unit.relations["After"] and other.active_state not in UP_OR_STARTING:
                    self.add_if_possible(other, "start")
        elif earlier in UP_OR_STARTING and unit.active_state not in UP_OR_STARTING:
            for other in unit.related(*STOPPED_AFTERWARDS):
                if other.active_state in UP_OR_STARTING:
                    self.add_if_possible(other, "stop")

    def _follow_with_job(self, job: Job) -> bool:
        """End the job if its unit's state says so. Returns whether the job explains that state."""
        unit = job.unit
        if _has_reached_goal(job):
            self._finish(job, "done")
            return True
        expected = "activating" if job.kind == "start" else "deactivating"
        if not job.is_running or unit.active_state == expected:
            return True
        if unit.active_state != "deactivating":
            self._finish(job, "done" if unit.active_state == "inactive" else "failed")
        return False

    def _install(self, unit: Unit, kind: str, mode: str) -> Job:
        if unit.job is not None and cancels_job(unit, kind):
            self._finish(unit.job, "canceled")
        if unit.job is None:
            unit.job = Job(next(self._numbers), unit, kind)
            self.queued.append(unit.job)
            self._systemd.publish(Signal(SignalKind.JOB_QUEUED))
        job = unit.job
        if kind == "restart" and job.kind == "start":
            job.kind = "restart"
            job.is_running = False
        job.ignores_order |= mode == "ignore-dependencies"
        job.is_irreversible |= mode == "replace-irreversibly"
        self._systemd.announce(unit)
        return job

    def _must_wait(self, job: Job) -> bool:
        """Starts go in the units' order, stops in the reverse one, and a stop goes before a start."""
        if job.ignores_order:
            return False
        if job.kind == "start" and _ordered_jobs(job.unit, "After"):
            return True
        return any(later.kind != "start" for later in _ordered_jobs(job.unit, "Before"))

    def _run(self, job: Job) -> bool:
        """Return False if the state of the job's own unit makes it wait."""
        unit = job.unit
        if _has_reached_goal(job):
            self._finish(job, "done")
        elif job.kind != "start":
            job.is_running = True
            unit.stop()
        elif unit.active_state != "activating" and not unit.test_conditions():
            self._finish(job, "done")
        elif _lacks_earlier_binding(unit):
            self._finish(job, "dependency")
        elif unit.active_state == "deactivating" or unit.sub_state == "auto-restart":
            return False
        else:
            job.is_running = True
            if unit.is_down:
                unit.start()
        return True

    def _finish(self, job: Job, result: str) -> None:
        self._systemd.announce(job.unit)
        if job.kind == "restart" and result == "done":
            job.kind = "start"
            job.is_running = False
            return
        job.result = result
        job.unit.job = None
        self.queued.remove(job)
        if job.kind == "start" and result in ("failed", "dependency"):
            for other in job.unit.related("RequiredBy", "BoundBy"):
                if other.job is not None and other.job.kind == "start":
                    self._finish(other.job, "dependency")


def _has_reached_goal(job: Job) -> bool:
    return job.unit.is_active if job.kind == "start" else job.unit.is_down


def _ordered_jobs(unit: Unit, relation: str) -> list[Job]:
    return [other.job for other in unit.relations[relation] if other.job and not other.job.ignores_order]


def _lacks_earlier_binding(unit: Unit) -> bool:
    return any(
        other in unit.relations["After"] and not other.is_active for other in unit.relations["BindsTo"]
    )


def _has_lost_its_binding(unit: Unit) -> bool:
    if not unit.is_active or unit.job is not None:
        return False
    return any(other.is_down and other.job is None for other in unit.relations["BindsTo"])
