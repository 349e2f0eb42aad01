"""Decides whether a service is up, or how far its start or stop has come."""

from collections.abc import Mapping, Sequence
from enum import Enum
from typing import NamedTuple

from polity_cli.core.wire.report import STEADY_S, Phase, WorkReport
from polity_cli.monitoring.view.view import View


class ProgressState(Enum):
    STARTING = "starting"
    UP = "up"
    STABLE = "stable"
    """The service has been up for STEADY_S, so its start has succeeded."""
    STOPPING = "stopping"
    STOPPED = "stopped"
    """Nothing has failed: the role is paused or vacant, or a unit was stopped under a pin or for a job."""
    FAILED = "failed"
    UNKNOWN = "unknown"
    """The holder does not report the service."""


class ServiceProgress(NamedTuple):
    """The state of one seat of a service."""

    state: ProgressState
    node: str | None = None
    """Where the service is in this state. While it is stopping, that can be the previous holder."""
    why: str = ""
    """The cause of a failure, or of a stop that does not finish."""
    work: WorkReport | None = None
    """The report that shows this state. It is None if the state was inferred from the registers."""

    @property
    def is_up(self) -> bool:
        return self.state in (ProgressState.UP, ProgressState.STABLE)

    @property
    def for_s(self) -> float:
        """How long the node has reported this phase. UP and STABLE are one phase."""
        return self.work.phase_s if self.work else 0.0


def progress(view: View, seat: str) -> ServiceProgress:
    """Return the state of the service on a seat.

    The service counts as up only if its holder reports that for the current term. The exception is a pinned
    service, which keeps running even if its node loses the role, and is up even if its health check fails.
    """
    tenure = view.tenure(seat)
    reported = view.work(seat)
    if pinned := _pinned_progress(view, seat, reported):
        return pinned
    if previous := view.left_on(seat):
        stop = _reported_stop(seat, {previous: reported.get(previous, [])})
        return stop or ServiceProgress(ProgressState.STOPPING, previous)
    if tenure.is_paused:
        current = ServiceProgress(ProgressState.STOPPED)
    elif tenure.holder is None:
        current = _vacant_progress(reported)
    else:
        current = _holder_progress(seat, tenure.holder, tenure.term, reported.get(tenure.holder, ()))
    if current.is_up or view.lock(seat).holder is not None:
        return current
    # `polity run` has no work lock, so only a report shows that the previous holder is still stopping.
    return _reported_stop(seat, reported) or current


def progress_of_report(node: str, work: WorkReport) -> ServiceProgress:
    """Return the state of a service according to one report from the node that should be running it."""
    why = ""
    if work.phase == Phase.UP:
        state = ProgressState.STABLE if work.phase_s >= STEADY_S else ProgressState.UP
    elif work.is_starting:
        state = ProgressState.STOPPING if work.is_unit_stopping else ProgressState.STARTING
    elif work.phase == Phase.STARTING and work.without_mount:
        state, why = ProgressState.FAILED, "it is running without its mount"
    elif work.phase in (Phase.STARTING, Phase.STOPPED):
        state = ProgressState.STOPPED
    elif work.phase in (Phase.STOPPING, Phase.BLOCKED):
        state, why = ProgressState.STOPPING, work.why
    elif not work.phase:
        state = ProgressState.UNKNOWN
    else:
        why = work.why or work.failure
        state = ProgressState.FAILED if why else ProgressState.STOPPED
    return ServiceProgress(state, node, why, work)


def _pinned_progress(
    view: View, seat: str, reported: Mapping[str, Sequence[WorkReport]]
) -> ServiceProgress | None:
    lock = view.lock(seat)
    if lock.holder is None or not lock.is_pinned:
        return None
    for work in reported.get(lock.holder, ()):
        if work.is_pinned and work.is_running:
            return progress_of_report(lock.holder, work)
    return None


def _holder_progress(seat: str, node: str, term: int, reported: Sequence[WorkReport]) -> ServiceProgress:
    runs = [work for work in reported if work.is_running]
    for work in runs:
        if work.seat == seat and work.term == term:
            return progress_of_report(node, work)
    # A standby that has just been given the role does not report the new term yet.
    return ServiceProgress(ProgressState.STARTING if runs else ProgressState.UNKNOWN, node)


def _vacant_progress(reported: Mapping[str, Sequence[WorkReport]]) -> ServiceProgress:
    """Return FAILED if the start failed on the node that held the role most recently."""
    latest_term = max((work.term for runs in reported.values() for work in runs), default=0)
    for node, runs in reported.items():
        for work in runs:
            if work.failure and work.term == latest_term:
                return ServiceProgress(ProgressState.FAILED, node, work.failure, work)
    return ServiceProgress(ProgressState.STOPPED)


def _reported_stop(seat: str, reported: Mapping[str, Sequence[WorkReport]]) -> ServiceProgress | None:
    for node, runs in reported.items():
        for work in runs:
            if work.seat == seat and work.phase in (Phase.STOPPING, Phase.BLOCKED):
                return progress_of_report(node, work)
    return None
