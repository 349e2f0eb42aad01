"""Defines the input of the rules: everything a supervisor knows at one moment. Times use `boottime_s`.

An `order` is a request from a local command, such as a reload.
"""

from collections.abc import Collection
from typing import NamedTuple

from polity_cli.core.consensus.tenure import Tenure
from polity_cli.core.wire.report import ShutdownNotice
from polity_cli.roles.run.spec import Bounds, RunSpec
from polity_cli.services.units.definition import Definition
from polity_cli.services.units.resources.goals import ResourceFacts
from polity_cli.services.units.supervisor.orders import AnyOrder
from polity_cli.services.units.supervisor.rules.decision import BackgroundTask, Timers


class LeaseFacts(NamedTuple):
    """The role or the work lock, as its `Holder` sees it."""

    name: str
    seat: int
    tenure: Tenure
    bounds: Bounds
    deadline_s: float
    has_deadline: bool
    is_fresh: bool
    lost: str
    other_tenure: Tenure | None
    """Where the role has gone during a pin."""

    @property
    def covered_until_s(self) -> float:
        return self.deadline_s + self.bounds.kill_grace_s

    @property
    def text(self) -> str:
        return f"{self.name} (term {self.tenure.term})"


class OwnRoleFacts(NamedTuple):
    lease: LeaseFacts | None = None
    news: str = ""
    """The latest status message from the `Run` that is waiting for the role."""
    is_waiting: bool = False
    """Whether that `Run` has learned why it has to wait."""
    awaits_retry: bool = False
    """Whether the only reason is the delay after a failed start."""
    has_won: bool = False
    """Whether that `Run` has won the role. It may still be waiting for the previous holder's lease."""
    unhealthy: str = ""
    """The health check failure that used up the retries, or ""."""
    stop_covered_s: float = 0.0
    """The result of `BackgroundTask.EXTEND_STOP`."""
    is_dropped: bool = False


class LockFacts(NamedTuple):
    lease: LeaseFacts | None
    lapses: bool
    is_owed: bool
    """Whether this node may hold a lock that it must release once all resources have stopped."""
    is_kept_for_pin: bool
    """Whether a lock is still pinned to this node, although the service has stopped."""
    lacks_polity: bool
    """Whether the locks could not be released because no cluster was known, as after losing the ledger."""
    news: str
    """Why the lock has not been acquired or released yet."""
    failures: int
    """The number of failed attempts to release the lock."""


class AdoptionFacts(NamedTuple):
    is_checked: bool = False
    obstacle: str = ""


class TimerFacts(NamedTuple):
    wanted: Timers | None
    """The timers that the latest decision requested."""
    in_force: Timers | None
    """Equal to `wanted` once all timers are set, and None until then."""
    is_armed: bool


class EligibilityProblem(NamedTuple):
    """A reason why this node cannot run the service."""

    why: str
    hint: str = ""
    is_excused: bool = False
    """Whether the node rechecks this before becoming a standby, so it need not count as a failed start."""


class OrderFacts(NamedTuple):
    order: AnyOrder
    since_s: float
    error: str = ""
    """Why the request cannot be carried out while this node holds the role."""


class CheckFacts(NamedTuple):
    """The health checks and probes that this program has run since the latest start of a unit."""

    is_passing: bool = False
    failures: int = 0
    """How many have failed in a row."""
    last_failure: str = ""


class ChangeFacts(NamedTuple):
    """A pending change; see `PendingChange`."""

    since_s: float
    """When the change took effect or, after a `failure`, when its rollback began."""
    added_units: tuple[str, ...]
    must_stay_healthy: bool
    is_adoption: bool = False
    """Whether a rollback would leave resources running unmanaged, so that only `add` may carry it out."""
    is_add_waiting: bool = False
    failure: str = ""


class Facts(NamedTuple):
    now_s: float
    spec: RunSpec
    definition: Definition
    must_end: bool
    resources: ResourceFacts
    role: OwnRoleFacts
    lock: LockFacts
    timers: TimerFacts
    has_storage: bool
    """Whether the storage refuses all other nodes, if the fence asks for that."""
    busy: Collection[BackgroundTask]
    passed_s: float
    """See `Readiness`."""
    eligibility_problem: EligibilityProblem | None
    adoption: AdoptionFacts | None
    pending: OrderFacts | None
    checks: CheckFacts
    change: ChangeFacts | None
    shutdown: ShutdownNotice | None = None

    @property
    def leases(self) -> tuple[LeaseFacts, LeaseFacts]:
        """Role and lock, in a mode that has both."""
        assert self.role.lease is not None
        assert self.lock.lease is not None
        return self.role.lease, self.lock.lease

    @property
    def stray(self) -> str:
        return self.resources.standby_snapshot.stray if self.resources.standby_snapshot else ""
