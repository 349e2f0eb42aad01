"""All that a supervisor knows at one moment, as the rules get it. The times are by `boottime_s`."""

from collections.abc import Collection
from typing import NamedTuple

from polity_cli.consensus.tenure import Tenure
from polity_cli.run.job import Bounds, Job
from polity_cli.units.definition import Definition
from polity_cli.units.members.duty import MemberFacts
from polity_cli.units.supervisor.orders import AnyOrder
from polity_cli.units.supervisor.rules.decision import BackgroundTask, Timers
from polity_cli.wire.report import ShutdownNotice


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
    """What the run that stands by has last said."""
    is_waiting: bool = False
    """Whether it knows why it does not get the role."""
    awaits_retry: bool = False
    """Whether the only reason is the delay after a failed start."""
    has_won: bool = False
    """Whether that run has the role. It may still wait for the lease of the earlier holder."""
    unhealthy: str = ""
    """Why the health checks have failed for good."""
    stop_covered_s: float = 0.0
    """The result of `BackgroundTask.EXTEND_STOP`."""
    is_dropped: bool = False


class LockFacts(NamedTuple):
    lease: LeaseFacts | None
    lapses: bool
    is_owed: bool
    """Whether this node may have a lock that it must give back once no member is here."""
    is_kept_for_pin: bool
    """Whether a lock is still pinned to this node, although its work is gone."""
    lacks_polity: bool
    """Whether no polity was known when the locks were to be freed, as after the loss of the ledger."""
    news: str
    """Why the lock was not yet taken, or not yet given back."""
    failures: int
    """How many attempts to give it back have failed."""


class AdoptionFacts(NamedTuple):
    is_checked: bool = False
    obstacle: str = ""


class TimerFacts(NamedTuple):
    wanted: Timers | None
    """By the latest decision."""
    in_force: Timers | None
    """The same, once all of them are set."""
    is_armed: bool


class EligibilityProblem(NamedTuple):
    """Why this node cannot do the work."""

    why: str
    hint: str = ""
    is_excused: bool = False
    """Whether the node checks this cause before it stands by again."""


class OrderFacts(NamedTuple):
    order: AnyOrder
    since_s: float
    error: str = ""
    """Why it cannot be carried out with the role."""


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
    failure: str = ""


class Facts(NamedTuple):
    now_s: float
    job: Job
    definition: Definition
    must_end: bool
    members: MemberFacts
    role: OwnRoleFacts
    lock: LockFacts
    timers: TimerFacts
    has_storage: bool
    """Whether the storage refuses all other nodes, if the fence asks for that."""
    busy: Collection[BackgroundTask]
    passed_s: float
    """See `Readiness`."""
    trouble: EligibilityProblem | None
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
        return self.members.patrol.stray if self.members.patrol else ""
