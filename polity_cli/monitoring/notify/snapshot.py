"""Defines the result of one status read, as the notification rules see it."""

from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

from polity_cli.monitoring.notify.takeovers import Failover
from polity_cli.monitoring.status.work import Level, Problem, ScheduledJob, Service, ServiceState, Work


class Retries(NamedTuple):
    """The options --retries and --retry-delay of a job."""

    most: int
    delay_s: float


class StatusSnapshot(NamedTuple):
    """The result of one status read.

    If the read failed, `work` is None, and `obstacle` gives the reason if it should be reported. `reports`
    maps each node to whether it sent a report. `retries` is keyed by job. `voters` is the number of voters in
    the cluster. `catching_up` lists the jobs that a node may be about to run because of --catch-up.
    `leases_s` has the lease of each role that is elected with one.
    """

    work: Work | None = None
    obstacle: Problem | None = None
    take_overs: Sequence[Failover] = ()
    reports: Mapping[str, bool] = frozendict()
    retries: Mapping[str, Retries] = frozendict()
    voters: int = 0
    catching_up: Collection[str] = ()
    leases_s: Mapping[str, int] = frozendict()

    @property
    def problems(self) -> Sequence[Problem]:
        if self.work is not None:
            return self.work.problems
        if self.obstacle is not None:
            return [self.obstacle]
        return []


class Moment(NamedTuple):
    """A point in time, both on a monotonic clock (`s`) and as a Unix time (`at`)."""

    s: float
    at: int


def find_row(work: Work, role: str | None) -> Service | ScheduledJob | None:
    rows: list[Service | ScheduledJob] = [*work.services, *work.jobs, *work.held]
    return next((row for row in rows if row.role == role), None)


def is_unsettled(work: Work, role: str) -> bool:
    """Return whether a role has an error or is not up yet, so that it is too early to report recovery."""
    if any(problem.role == role and problem.level is Level.ERROR for problem in work.problems):
        return True
    row = find_row(work, role)
    return row is not None and row.state in (ServiceState.STARTING, ServiceState.STOPPED)
