"""Defines the output of the rules: the supervisor's next state, and the desired state of what it controls.

A decision describes the complete desired state rather than a change. No step therefore depends on what an
earlier step or an earlier program left behind.
"""

from enum import Enum, auto
from logging import DEBUG
from math import inf
from typing import NamedTuple

from polity_cli.core.wire.report import Phase
from polity_cli.roles.run.work import Ended
from polity_cli.services.units.resources.goals import ResourceRequest
from polity_cli.services.units.resources.starts import StartProgress
from polity_cli.services.units.supervisor.record import Mode

RETRY_S = 1.0
"""The delay between attempts to reach the voters. Hook voters can handle about one query per second."""


class Readiness(NamedTuple):
    """Tracks whether the resources have come up since their last start. Times use systemd's clock."""

    changed_s: float = 0.0
    """When a unit last began to start or stop. The health check's start period begins here."""
    passed_s: float = -inf
    """The latest `changed_s` after which a health check has passed."""
    started_s: float = 0.0
    up_since_s: float = inf
    """When all resources were first up after `started_s`."""


class Stopping(NamedTuple):
    """The reason for a stop, and its time limits."""

    ended: Ended = Ended(0)
    began_s: float = 0.0
    kill_at_s: float = inf
    may_last: bool = False
    """Whether `BackgroundTask.EXTEND_STOP` may postpone the kill."""
    is_unhealthy: bool = False
    """Whether a failing stop command is tolerated, because the health checks had already failed."""
    is_excused: bool = False
    """Whether a failure does not count as a failed start."""
    ends_work: bool = False
    """Whether to release the work lock even if it is pinned. Otherwise a pinned lock is kept."""
    is_for_order: bool = False
    is_planned: bool = False
    """Whether a unit or the health checks failed during a `systemctl stop` or `systemctl restart`."""
    failed_units: frozenset[str] = frozenset()
    """The units to which a failure is confined. If this is empty, any of them may have failed."""


class RuleState(NamedTuple):
    """The state that the rules carry from one decision to the next."""

    mode: Mode
    since_s: float
    progress: StartProgress = StartProgress()
    readiness: Readiness = Readiness()
    stopping: Stopping = Stopping()
    stopped_s: float = 0.0
    """When an operator stopped the service, on systemd's clock, or 0. Only a later start clears it."""
    lock_term: int = 0
    """The latest term of the work lock whose pinned or unpinned state this node has applied."""
    blocks_starts: bool = False
    """Whether a pin with --no-start is in effect."""
    suspends_pause: bool = False
    """Whether the latest pin stands in for a pause."""


class BackgroundTask(Enum):
    """A task that needs the voters. Each runs in a thread, and is repeated while decisions request it."""

    STAND = auto()
    CHECK_ADOPTION = auto()
    TAKE_LOCK = auto()
    RESUME_LOCK = auto()
    RESTORE_LEASE = auto()
    READ_PIN = auto()
    REGAIN_ROLE = auto()
    PROLONG = auto()
    EXTEND_STOP = auto()
    NOTE_UNFIT = auto()
    DROP_ROLE = auto()
    """Release the role although resources are still active."""
    RELEASE_LOCK = auto()
    FREE_LOCKS = auto()
    RELEASE_ROLE = auto()
    AWAIT_UNPIN = auto()
    AWAIT_POLITY = auto()


class Timers(NamedTuple):
    """The timers that stop the service if this process fails.

    Times use `boottime_s`. None leaves a timer unchanged.
    """

    systemd_deadline_s: float = inf
    fence_s: float | None = None
    """The deadline of the work lock. inf disarms the fence."""
    addresses_s: float | None = None
    is_working: bool = False
    """Whether to arm the fence and to add the addresses. Otherwise they are only extended."""
    has_deadline: bool = True
    """Whether role and lock are lost without confirmations. Only a pin suspends that."""


NO_TIMERS = Timers(fence_s=inf)


class HealthCheckPlan(NamedTuple):
    """How to run the health checks for the start at `Readiness.changed_s`."""

    changed_s: float
    has_passed: bool
    may_count: bool
    """Whether results may be counted, because a snapshot has shown that no restart explains them."""
    probes: bool = False
    """Whether a passed check is awaited, so that extra checks should run ahead of the interval."""


class SupervisorStatus(NamedTuple):
    """The state that the supervisor publishes."""

    text: str
    phase: Phase | None = None
    """None leaves the phase as it is."""
    why: str = ""
    level: int = DEBUG
    note: str = ""
    """The reason that `BackgroundTask.NOTE_UNFIT` sends to the voters."""
    without_mount: tuple[str, ...] = ()
    is_down: bool = False
    missing_layer: str = ""


class LogLine(NamedTuple):
    """A line for the log."""

    level: int
    text: str


class Decision(NamedTuple):
    state: RuleState
    status: SupervisorStatus
    timers: Timers
    resources: ResourceRequest = ResourceRequest()
    tasks: tuple[BackgroundTask, ...] = ()
    checking: HealthCheckPlan | None = None
    replaces: bool = False
    """Whether to execute the new program of the pending reload now."""
    answer: str | None = None
    """The reply to the pending request: an error, "" for success, or None to keep it pending."""
    log_lines: tuple[LogLine, ...] = ()
    wake_s: float = inf
    """When to decide again if no event occurs first."""
    rolls_back: str = ""
    """The failure for which the pending change must be rolled back."""
    keeps_change: bool = False

    def with_task(self, task: BackgroundTask) -> Decision:
        return self._replace(tasks=(*self.tasks, task))

    def waking_by(self, at_s: float) -> Decision:
        return self._replace(wake_s=min(self.wake_s, at_s))


class Transition(NamedTuple):
    """A switch to another mode, whose rule then makes the decision. `why` is logged."""

    mode: Mode
    state: RuleState
    why: str
    log_lines: tuple[LogLine, ...] = ()
