"""Implements `Scheduler` with an entry for each job in this user's crontab."""

import json
import os
import shutil
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, override

from polity_cli.core.config.paths import expand_home
from polity_cli.errors import BadInput, PolityError, Unfit
from polity_cli.jobs.definitions.definition import JobDefinition
from polity_cli.jobs.definitions.env_hashes import hashes_of
from polity_cli.jobs.schedulers.cron import manual, runner_socket
from polity_cli.jobs.schedulers.cron.cron_daemon import is_cron_running, why_broken
from polity_cli.jobs.schedulers.cron.cron_entries import entries_in, entry_for, with_entry
from polity_cli.jobs.schedulers.cron.job_file import JobFile, text_of
from polity_cli.jobs.schedulers.names import crontab_names, name_of
from polity_cli.jobs.schedulers.scheduler import (
    JobInspection,
    JobPlan,
    JobProblem,
    RemovalPlan,
    Scheduler,
    Show,
    Warn,
)
from polity_cli.roles.run.slots.cron import current_datetime, times_of
from polity_cli.roles.run.slots.time_zone import zone_name
from polity_cli.serf.listener import account_name
from polity_cli.system import files
from polity_cli.system.clock import boottime_s, time
from polity_cli.system.crontab import CrontabText, CronUnavailable, editing, read_crontab, write_crontab
from polity_cli.system.programs import own_program
from polity_cli.system.stop import Stop
from polity_cli.system.unit_files import FileChanges, apply, read

_CRON_DELAY_S = 45
"""How long after a scheduled time cron may start a job. It starts all entries within seconds."""
_BOOT_S = 120
"""How long after a boot cron may not be running yet."""


class CronScheduler(Scheduler):
    """The jobs of the agent's user, and those of root on a machine without systemd."""

    has_journal = False
    leaves_daemons = True
    implied_options = frozenset({"--time-zone"})

    @override
    def names(self) -> list[str]:
        return crontab_names()

    @override
    def read(self, name: str) -> JobDefinition | None:
        return JobFile(name).definition()

    @override
    def definition_path(self, name: str) -> str:
        return JobFile(name).path

    @override
    def output_folder(self, role: str) -> str:
        return JobFile.of(role).output_folder

    @override
    def owner(self) -> str:
        return account_name(os.geteuid()) or str(os.geteuid())

    @override
    def check_addable(self, job: JobDefinition, warn: Warn) -> None:
        _check_options(job)
        try:
            read_crontab()
        except CronUnavailable as error:
            raise Unfit(
                f"{job.role} was not added, because {error}",
                hint="install cron and let this user use it, or have another scheduler start "
                "`polity run --slot`",
            ) from None
        if not is_cron_running():
            warn("cron is not running, so this node will not run the job until you start cron")

    @override
    def changing(self, roles: Sequence[str]) -> AbstractContextManager[None]:
        return editing(expand_home("~"))

    @override
    def plan(self, jobs: Sequence[JobDefinition]) -> list[JobPlan]:
        crontab = CrontabText(read_crontab())
        polity = own_program()
        plans = []
        for job in jobs:
            file = JobFile.of(job.role)
            entry = entry_for(crontab, job, polity)
            written = {} if read(file.path) == text_of(job) else {file.path: text_of(job)}
            has_changes = bool(written) or with_entry(crontab, file.name, entry).text != crontab.text
            plans.append(
                JobPlan(job, FileChanges(written, [], [file.path]), has_changes, "add the job", entry)
            )
        return plans

    @override
    def install(self, plans: Sequence[JobPlan]) -> None:
        old = new = CrontabText(read_crontab())
        for plan in plans:
            new = with_entry(new, name_of(plan.job.role), plan.entry)
        before = {path: read(path) for plan in plans for path in plan.files.written}
        for plan in plans:  # an entry must find its file
            _write_file(plan)
        try:
            if new.text != old.text:
                write_crontab(old.text, new.text)
        except Unfit as error:
            # Otherwise the node would report schedules that cron does not have.
            restored = {path: text for path, text in before.items() if text}
            apply(FileChanges(restored, [path for path in before if path not in restored], private=restored))
            raise Unfit(f"nothing was changed, because {error}", hint="run the same command again") from None
        for plan in plans:
            JobFile.of(plan.job.role).note_start()  # a time that cron has missed is no longer a problem

    @override
    def plan_removal(self, role: str) -> RemovalPlan | None:
        file = JobFile.of(role)
        if not file.exists() and file.removed_definition() is None:
            return None
        return RemovalPlan(
            FileChanges({}, [file.path] if file.exists() else []),
            effect=f"would delete the job's entry from your crontab, and {file.output_folder}",
            result=f"{role} is removed from this node and from your crontab.",
        )

    @override
    def remove(self, role: str) -> JobDefinition | None:
        file = JobFile.of(role)
        job = file.definition() or file.removed_definition()
        with suppress(CronUnavailable):
            old = CrontabText(read_crontab())
            if (new := with_entry(old, file.name, None)).text != old.text:
                write_crontab(old.text, new.text)
        shutil.rmtree(file.output_folder, ignore_errors=True)
        if job is not None:
            with suppress(Unfit):  # a full disk must not prevent the removal
                apply(FileChanges({file.removal_note: json.dumps(job.args())}, [], [file.removal_note]))
        apply(FileChanges({}, [file.path] if file.exists() else []))
        return job

    @override
    def finish_removal(self, role: str) -> None:
        shutil.rmtree(JobFile.of(role).folder, ignore_errors=True)

    @override
    def problems(self, job: JobDefinition) -> Iterator[JobProblem]:
        return _cron_problems(job)

    @override
    def inspect(self) -> Iterator[JobInspection]:
        for file in map(JobFile, self.names()):
            if job := file.definition():
                yield JobInspection(job, list(_entry_problems(file, job)))
            else:
                yield JobInspection(None, [(f"{file.path} is damaged", "run `polity job add` again")])

    @override
    def not_exported(self) -> Iterator[str]:
        yield from ()

    @override
    def may_set_path(self, job: JobDefinition) -> bool:
        return False

    @override
    def env_hashes(self, job: JobDefinition) -> tuple[str, ...]:
        return hashes_of(job.env)

    @override
    def stop_command(self, role: str) -> str | None:
        pid = runner_socket.runner_of(role)
        return None if pid is None else f"kill {pid}"

    @override
    def start_manually(
        self, role: str, show: Show, stop: Stop, cancels: Callable[[], bool]
    ) -> Mapping[str, Any] | None:
        return manual.start(role, show, stop, cancels)

    @override
    def check_still_added(self, job: JobDefinition) -> None:
        if not JobFile.of(job.role).exists():
            raise Unfit(f"{job.role} was removed from this node, so its waiting run was not started")

    @override
    def showing_run(self, role: str) -> AbstractContextManager[None]:
        return runner_socket.showing_run(role)

    @override
    def make_output_folder(self, role: str) -> bool:
        file = JobFile.of(role)
        if not file.exists():
            return False
        Path(file.output_folder).mkdir(exist_ok=True)
        Path(file.output_folder).chmod(0o755)  # whatever the job's umask
        return True

    @override
    def give_to_agent(self, path: str, state_dir: str) -> None:
        """Do nothing, because only an agent of the same user finds these jobs."""


def _write_file(plan: JobPlan) -> None:
    file = JobFile.of(plan.job.role)
    try:
        files.make_private_folder(file.folder)
    except OSError as error:
        raise Unfit(
            f"cannot create {file.folder}: {error.strerror}",
            hint="check that your home directory is writable and has free space (`df -h`)",
        ) from None
    apply(plan.files._replace(deleted=[file.removal_note] if os.path.exists(file.removal_note) else []))


def _check_options(job: JobDefinition) -> None:
    if job.user is not None and os.geteuid():
        raise BadInput("a job in your crontab always runs as your own user", hint="omit --user")
    if job.with_service:
        raise BadInput(
            "a job in a crontab cannot follow a service",
            hint="omit --with. In the job's [roles.NAME] table, set only_if to a command that tests the "
            "service",
        )
    if job.catches_up:
        raise BadInput("a job in a crontab cannot catch up on a missed run", hint="omit --catch-up")
    if not job.schedule.has_local_zone(current_datetime(UTC)):
        raise BadInput(
            f"a job in a crontab runs in this machine's time zone, and not in {job.schedule.zone}",
            hint="omit --time-zone, or change the machine's time zone",
        )


def _cron_problems(job: JobDefinition) -> Iterator[JobProblem]:
    now_s = time()
    then = datetime.fromtimestamp(now_s - _CRON_DELAY_S, UTC)
    try:
        due_s = job.schedule.latest(then).timestamp()
        has_local_times = job.schedule.always_fires_with(job.schedule._replace(zone=zone_name()), then)
    except BadInput:  # `problems_of` reports an unknown time zone
        return
    if not has_local_times:
        yield "its time zone is no longer this machine's", "run `polity job add` again, without --time-zone"
    elif due_s > max(JobFile.of(job.role).started_at(), now_s - boottime_s() + _BOOT_S):
        yield "cron did not start it at its last time", "check that cron runs, and run `polity job add` again"


def _entry_problems(file: JobFile, job: JobDefinition) -> Iterator[JobProblem]:
    add_again = "run `polity job add` again; `polity export` shows the current options"
    if not is_cron_running():
        yield "cron is not running", "start cron"
    try:
        crontab = CrontabText(read_crontab())
        entries = entries_in(crontab, file.name)
        if not entries:
            yield "your crontab has no entry for it", add_again
        for number, entry in entries.items():
            if times_of(entry["schedule"]) != times_of(job.schedule.line):
                yield f"line {number + 1} of your crontab has another schedule", add_again
            if cause := why_broken(entry["program"].replace("\\%", "%"), crontab.variables(number)):
                yield f"the polity in line {number + 1} of your crontab does not start ({cause})", add_again
    except PolityError as error:
        yield str(error), error.hint or "check your crontab with `crontab -l`"
