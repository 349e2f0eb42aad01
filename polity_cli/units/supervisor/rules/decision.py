"""What the rules answer: the next state, and all that should be so in it.

A decision states what it wants, and not what has changed. So no step depends on what an earlier step, or an
earlier program, has left behind.
"""

from enum import Enum, auto
from logging import DEBUG
from math import inf
from typing import NamedTuple

from polity_cli.run.work import Ended
from polity_cli.units.members.duty import ResourceRequest
from polity_cli.units.members.starts import StartProgress
from polity_cli.units.supervisor.record import Mode
from polity_cli.wire.report import Phase

RETRY_S = 1.0
"""Between two attempts to reach the voters, of which hooks bear one a second."""


class Readiness(NamedTuple):
    """Whether the members have come up since their latest start. The times are by systemd's clock."""

    changed_s: float = 0.0
    """When a member last began to start or to stop. The start period counts from here."""
    passed_s: float = -inf
    """The latest `changed_s` after which a health check has passed."""
    started_s: float = 0.0
    up_since_s: float = inf
    """When the members were first up after `started_s`."""


class Stopping(NamedTuple):
    """Why and how the members are stopped."""

    ended: Ended = Ended(0)
    began_s: float = 0.0
    kill_at_s: float = inf
    may_last: bool = False
    """Whether `BackgroundTask.EXTEND_STOP` may put the kill off."""
    is_sick: bool = False
    """Whether failed health checks excuse a stop command that fails."""
    is_excused: bool = False
    """Whether a failure does not count as a failed start."""
    ends_work: bool = False
    """Whether this ends the work under a lock. Otherwise a pin of that lock stays."""
    is_for_order: bool = False


class RuleState(NamedTuple):
    """All that the rules remember."""

    mode: Mode
    since_s: float
    progress: StartProgress = StartProgress()
    readiness: Readiness = Readiness()
    stopping: Stopping = Stopping()
    stopped_s: float = 0.0
    """By systemd's clock. A person has stopped a service, and only a later start undoes that. Else 0."""
    lock_term: int = 0
    """The latest term of the work lock whose pin, or lack of a pin, is in force."""
    blocks_starts: bool = False
    """Whether a pin with --no-start is in effect."""
    suspends_pause: bool = False
    """Whether the latest pin stands in for a pause."""


class BackgroundTask(Enum):
    """Work that needs the voters. Each runs in a thread, again and again for as long as it is wanted."""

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
    """Give the role back although its work is still here."""
    RELEASE_LOCK = auto()
    FREE_LOCKS = auto()
    RELEASE_ROLE = auto()
    AWAIT_UNPIN = auto()
    AWAIT_POLITY = auto()


class Timers(NamedTuple):
    """What ends the work if this process fails. The times are by `boottime_s`, and None leaves a timer."""

    systemd_s: float = inf
    fence_s: float | None = None
    """The deadline of the work lock. inf disarms the fence."""
    addresses_s: float | None = None
    is_working: bool = False
    """Whether to arm the fence and to add the addresses. Otherwise they are only extended."""
    has_deadline: bool = True
    """Whether role and lock are lost without confirmations. Only a pin suspends that."""


NO_TIMERS = Timers(fence_s=inf)


class HealthCheckPlan(NamedTuple):
    """The health checks of the members as they run since `Readiness.changed_s`."""

    changed_s: float
    has_passed: bool
    may_count: bool
    """Whether a snapshot has shown that the failures so far belong to no later start."""
    probes: bool = False
    """Whether a passed check is awaited, so that extra checks should run ahead of the interval."""


class SupervisorStatus(NamedTuple):
    """What the supervisor says of itself."""

    text: str
    phase: Phase | None = None
    """None leaves the phase as it is."""
    why: str = ""
    level: int = DEBUG
    note: str = ""
    """For `BackgroundTask.NOTE_UNFIT`."""
    without_mount: tuple[str, ...] = ()
    is_down: bool = False
    missing_layer: str = ""


class LogLine(NamedTuple):
    """A line for the log."""

    level: int
    text: str


class Decision(NamedTuple):
    state: RuleState
    showing: SupervisorStatus
    timers: Timers
    members: ResourceRequest = ResourceRequest()
    errands: tuple[BackgroundTask, ...] = ()
    checking: HealthCheckPlan | None = None
    replaces: bool = False
    """Whether to execute the program of the pending order now."""
    answer: str | None = None
    """Ends the pending order: why it has failed, or ""."""
    remarks: tuple[LogLine, ...] = ()
    wake_s: float = inf
    """When the decision changes without any event."""
    rolls_back: str = ""
    """The failure for which the pending change must be rolled back."""
    keeps_change: bool = False

    def with_errand(self, errand: BackgroundTask) -> "Decision":
        return self._replace(errands=(*self.errands, errand))

    def waking_by(self, at_s: float) -> "Decision":
        return self._replace(wake_s=min(self.wake_s, at_s))


class Transition(NamedTuple):
    """Leaves the decision to the function of another mode. `why` goes to the log."""

    mode: Mode
    state: RuleState
    why: str
    remarks: tuple[LogLine, ...] = ()
