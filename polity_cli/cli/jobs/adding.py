"""Checks jobs and plans their installation, for `polity job add` and `polity job apply`."""

from collections.abc import Sequence
from datetime import UTC, datetime
from functools import cached_property
from typing import NamedTuple

from polity_cli.cli.common.adding import refuse_unless_dry_run
from polity_cli.cli.common.invocation import Invocation
from polity_cli.core.client.session import Session
from polity_cli.core.config.settings import environment_warnings
from polity_cli.core.wire.report import WorkReport
from polity_cli.errors import NoQuorum, NotFounded, SerfError
from polity_cli.jobs import admission
from polity_cli.jobs.definitions.comparison import stored_options
from polity_cli.jobs.definitions.definition import JobDefinition
from polity_cli.jobs.effects import Rescheduling, mismatch_error, rescheduling
from polity_cli.jobs.results.history_recorder import HistoryRecorder
from polity_cli.jobs.schedulers import choice
from polity_cli.jobs.schedulers.choice import stored_job
from polity_cli.jobs.schedulers.scheduler import JobPlan, Scheduler, Warn
from polity_cli.jobs.schedulers.timers.on_calendar import on_calendar
from polity_cli.roles.run.slots.cron import current_datetime
from polity_cli.services.redefinition import differences
from polity_cli.services.units.managed_service import ManagedService
from polity_cli.system.clock import Deadline


class JobChecker:
    """Checks the jobs with these `roles`. It asks the other nodes once, and waits for a quorum only once."""

    def __init__(
        self, invocation: Invocation, scheduler: Scheduler, roles: Sequence[str], *, dry_run: bool
    ) -> None:
        self._invocation = invocation
        self._scheduler = scheduler
        self._roles = roles
        self._dry_run = dry_run
        self._managed = {service.definition().role for service in ManagedService.all()}
        self._outage = ""

    def check(self, job: JobDefinition, warn: Warn) -> dict[str, WorkReport] | None:
        """Return the other nodes' reports of the job, or None without a cluster. Raises PolityError."""
        settings = self._invocation.settings
        now = current_datetime(UTC)
        on_calendar(job.schedule, now)  # this also rejects syntax that cron does not support
        admission.check_command(self._scheduler, job, warn)
        for warning in environment_warnings(settings, "the job"):
            warn(warning)
        choice.check_may_add(self._scheduler, job.role, settings, warn, dry_run=self._dry_run)
        self._scheduler.check_addable(job, warn)
        admission.check_node(job, settings, self._managed, warn)
        admission.check_mail(job, warn)
        others = self._ask_cluster(job, warn)
        # A change goes node by node, so only a new node must match.
        if others and stored_job(job.role) is None:
            refuse_unless_dry_run(mismatch_error(job, others, now), warn, dry_run=self._dry_run)
        return others

    def _ask_cluster(self, job: JobDefinition, warn: Warn) -> dict[str, WorkReport] | None:
        """An outage is only a warning, because machines may be set up before their cluster works."""
        others = None
        try:
            if not self._outage:
                facts = self._facts
                deadline = Deadline(self._invocation.options.timeout)
                others = admission.check_cluster(self._session, job, self._managed, facts, warn, deadline)
        except (NoQuorum, NotFounded, SerfError) as error:
            self._outage = f"the job cannot run yet: {error}. See `polity doctor`"
        if self._outage:
            warn(self._outage)
        if self._invocation.interruption.signal:
            raise NoQuorum("nothing was changed")
        return others

    @cached_property
    def _session(self) -> Session:
        return self._invocation.connect()

    @cached_property
    def _facts(self) -> admission.KnownRoles:
        return admission.KnownRoles.read(
            self._session, self._roles, Deadline(self._invocation.options.timeout)
        )


class JobChange(NamedTuple):
    """What adding a job does to this node. `old` is the job's current definition."""

    old: JobDefinition | None
    plan: JobPlan
    times: Rescheduling

    @property
    def outcome(self) -> str:
        if not self.plan.has_changes:
            return "unchanged"
        return "added" if self.old is None else "changed"

    @property
    def differences(self) -> list[str]:
        return (
            [] if self.old is None else differences(stored_options(self.old), stored_options(self.plan.job))
        )


def plan_changes(scheduler: Scheduler, jobs: Sequence[JobDefinition], now: datetime) -> list[JobChange]:
    """Return the change for each job. Raises PolityError."""
    olds = [stored_job(job.role) for job in jobs]
    times = [rescheduling(old, job.schedule, now) for old, job in zip(olds, jobs, strict=True)]
    plans = scheduler.plan([job._replace(since=time.since) for job, time in zip(jobs, times, strict=True)])
    return list(map(JobChange, olds, plans, times, strict=True))


def install(scheduler: Scheduler, changes: Sequence[JobChange], unscheduled: Sequence[str] = ()) -> None:
    """Call `Scheduler.install`, and record the schedules. The history then shows a job that never starts."""
    scheduler.install([change.plan for change in changes], unscheduled)
    for change in changes:
        HistoryRecorder(scheduler, change.plan.job).note_schedule()
