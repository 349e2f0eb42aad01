"""Implements `Scheduler` with a systemd timer for each job."""

import os
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext, suppress
from datetime import UTC
from pathlib import Path
from typing import Any, override

from polity_cli.errors import BadInput, Unfit
from polity_cli.jobs.definitions import environment
from polity_cli.jobs.definitions.definition import JobDefinition
from polity_cli.jobs.definitions.env_hashes import hashes_of
from polity_cli.jobs.definitions.schedule import Schedule
from polity_cli.jobs.schedulers.names import OUTPUT_FOLDER
from polity_cli.jobs.schedulers.scheduler import (
    JobInspection,
    JobPlan,
    JobProblem,
    OrphanEntry,
    RemovalPlan,
    Scheduler,
    Show,
    Warn,
)
from polity_cli.jobs.schedulers.timers import install, manual
from polity_cli.jobs.schedulers.timers.on_calendar import on_calendar
from polity_cli.jobs.schedulers.timers.unit_files import JobUnits, has_values_in_unit, path_of
from polity_cli.roles.run.slots.cron import current_datetime
from polity_cli.system import processes, systemd
from polity_cli.system.clock import time
from polity_cli.system.programs import own_program
from polity_cli.system.stop import Stop
from polity_cli.system.unit_files import read


class TimerScheduler(Scheduler):
    """Root's jobs on a machine with systemd. `unit_files.py` describes their units."""

    has_journal = True
    leaves_daemons = False  # systemd would stop them with the unit, but only after the role has been released
    implied_options = frozenset()

    @override
    def names(self) -> list[str]:
        return [units.name for units in JobUnits.all()]

    @override
    def read(self, name: str) -> JobDefinition | None:
        return JobUnits(name).definition()

    @override
    def definition_path(self, name: str) -> str:
        return path_of(JobUnits(name).service)

    @override
    def folder(self) -> str:
        return OUTPUT_FOLDER

    @override
    def output_folder(self, role: str) -> str:
        return JobUnits.of(role).output_folder

    @override
    def owner(self) -> str:
        return ""

    @override
    def check_addable(self, job: JobDefinition, warn: Warn) -> None:
        _check_timer(job.schedule)

    @override
    @contextmanager
    def changing(self, roles: Sequence[str]) -> Iterator[None]:
        with ExitStack() as locks:
            for units in sorted(map(JobUnits.of, roles)):  # one order, so that two commands cannot deadlock
                locks.enter_context(install.changing(units))
            yield

    @override
    def plan(self, jobs: Sequence[JobDefinition]) -> list[JobPlan]:
        plans = []
        for job in jobs:
            units = JobUnits.of(job.role)
            files = install.plan(units, job, own_program())
            has_changes = not install.is_up_to_date(units, files)
            plans.append(JobPlan(job, files, has_changes, f"enable and start {units.timer}"))
        return plans

    @override
    def install(self, plans: Sequence[JobPlan], unscheduled: Sequence[str] = ()) -> None:
        install.disable_timers(map(JobUnits.of, unscheduled))
        install.add(plans)

    @override
    def plan_removal(self, role: str) -> RemovalPlan | None:
        units = JobUnits.of(role)
        files = install.plan_removal(units)
        if not files.paths and units.removed_definition() is None:
            return None
        return RemovalPlan(
            files,
            effect=f"would delete {units.output_folder}",
            result=f"{role} is removed from this node.",
            remains=f"Your drop-ins remain in {path_of(units.service)}.d." if units.has_drop_ins() else "",
        )

    @override
    def remove(self, role: str) -> JobDefinition | None:
        units = JobUnits.of(role)
        job = units.definition() or units.removed_definition()
        install.remove(units)
        return job

    @override
    def partly_removed(self) -> list[JobDefinition]:
        return [job for units in JobUnits.partly_removed() if (job := units.removed_definition())]

    @override
    def finish_removal(self, role: str) -> None:
        install.delete_removal_note(JobUnits.of(role))

    @override
    def problems(self, job: JobDefinition) -> Iterator[JobProblem]:
        units = JobUnits.of(job.role)
        enable = f"run `systemctl enable --now {units.timer}`"
        if not units.is_active():
            yield "its timer is stopped", enable
        elif not units.is_enabled():
            yield "its timer is disabled, and will not start after a boot", enable
        if job.lacks_values and (os.geteuid() == 0 or not os.path.exists(units.env_file(job).path)):
            yield "its --env values are lost", "run `polity job add` again, with each value"

    @override
    def inspect(self) -> Iterator[JobInspection]:
        for units in JobUnits.all() if systemd.is_running() else ():
            add_again = (
                f"run `polity job add` again; `systemctl cat {units.service}` shows the current options"
            )
            if (job := units.definition()) is None:
                problem = f"{units.service} was modified after `polity job add` wrote it, or cannot be read"
                yield JobInspection(None, [(problem, add_again)])
                continue
            problems = [(problem, add_again) for problem in _schedule_problems(units, job)]
            if has_values_in_unit(job):
                problems.append(("every user can read its --env values", "run `polity upgrade`"))
            yield JobInspection(job, problems)

    @override
    def not_exported(self) -> Iterator[str]:
        for units in JobUnits.all():
            if job := units.definition():
                yield from _not_exported(units, job)

    @override
    def search_path(self, job: JobDefinition) -> str | None:
        return None if JobUnits.of(job.role).has_drop_ins() else environment.PATH

    @override
    def orphans(self) -> Iterator[OrphanEntry]:
        yield from ()  # a unit contains its definition

    @override
    def env_hashes(self, job: JobDefinition) -> tuple[str, ...]:
        return JobUnits.of(job.role).env_file(job).hashes() if job.lacks_values else hashes_of(job.env)

    @override
    def is_running(self, role: str) -> bool:
        return runs_in_unit(JobUnits.of(role))

    @override
    def start_manually(
        self, role: str, show: Show, stop: Stop, cancels: Callable[[], bool]
    ) -> Mapping[str, Any] | None:
        install.check_root()
        return manual.start(role, show, stop, cancels)

    @override
    def check_still_added(self, job: JobDefinition) -> None:
        """Do nothing, because `remove` stops the units, and with them a runner that is waiting."""

    @override
    def showing_run(self, role: str, stop: Callable[[], object]) -> AbstractContextManager[None]:
        return nullcontext()  # the unit's processes show it

    @override
    def make_output_folder(self, role: str) -> bool:
        folder = Path(self.output_folder(role))
        for each in (folder.parent, folder):
            each.mkdir(exist_ok=True)
            each.chmod(0o755)  # whatever the job's umask
        return True

    @override
    def give_to_agent(self, path: str, state_dir: str) -> None:
        with suppress(FileNotFoundError):
            os.chown(path, os.stat(state_dir).st_uid, -1)


def runs_in_unit(units: JobUnits) -> bool:
    """Return whether the job's scheduled or manual unit is running the command. Raises Unfit."""
    if not systemd.is_running():
        return False
    states = systemd.show([units.service, units.manual], ["MainPID"])
    return any(_has_command(int(state["MainPID"] or 0)) for state in states)


def _has_command(runner: int) -> bool:
    """Return whether the runner's watchdog has a child, which is the command or a process that it has left.

    The watchdog is a fork, so it has the runner's arguments, unlike a child such as an `only_if`.
    """
    arguments = read(f"/proc/{runner}/cmdline")
    forks = (child for child in processes.children(runner) if read(f"/proc/{child}/cmdline") == arguments)
    return any(list(processes.children(watchdog)) for watchdog in forks)


def _check_timer(schedule: Schedule) -> None:
    """Raise BadInput unless systemd understands the schedule. A timer would just skip a wrong line."""
    hint = "use --time-zone with a name from `timedatectl list-timezones`, such as Europe/Berlin"
    if schedule.zone in ("", "localtime"):
        raise BadInput("cannot determine the name of this machine's time zone", hint=hint)
    try:
        systemd.run("systemd-analyze", "calendar", "--", *on_calendar(schedule, current_datetime(UTC)))
    except Unfit as error:
        raise BadInput(f"systemd does not accept the schedule {schedule}: {error}", hint=hint) from None


def _schedule_problems(units: JobUnits, job: JobDefinition) -> Iterator[str]:
    if job.since > time():
        yield "it was added while the clock was ahead, so a missed run may go unnoticed"
        return
    try:
        if _calendar_lines(read(path_of(units.timer))) != _calendar_lines(units.timer_text(job)):
            yield (
                "its timer differs from its schedule, because the timer was edited or the time zone rules "
                "changed"
            )
    except BadInput as error:
        yield str(error)


def _calendar_lines(timer: str) -> set[str]:
    return {line for line in timer.splitlines() if line.startswith("OnCalendar=")}


def _not_exported(units: JobUnits, job: JobDefinition) -> Iterator[str]:
    if job.lacks_values:
        yield f"{units.env_file(job).path}: the --env values of {job.role}, which only root can export"
    if not (units.is_active() and units.is_enabled()):
        yield f"the timer of {job.role} is stopped or disabled here, but the script starts it"
    with suppress(BadInput):  # the time zone is unknown on this node, which `add` will report
        for path, text in units.files(job, ["polity"]).items():
            if _settings_in(read(path)) - _settings_in(text):
                yield f"{path}: manual changes, for {job.role}"


def _settings_in(unit_text: str) -> set[str]:
    """Return a unit's lines, except those that depend on polity's path."""
    lines = re.findall(r"(?m)^[ \t]*[^#;\s].*", unit_text)
    return {line for line in lines if not line.startswith(("ExecStart=", "ConditionFileIsExecutable="))}
