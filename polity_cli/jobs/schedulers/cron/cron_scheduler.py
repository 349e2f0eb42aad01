"""Implements `Scheduler` with an entry for each job in this user's crontab."""

import json
import os
import shutil
import signal
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, suppress
from functools import cache
from glob import glob
from pathlib import Path
from typing import Any, override

from polity_cli.core.config.paths import expand_home
from polity_cli.errors import StillWorking, Unfit
from polity_cli.jobs.definitions import environment
from polity_cli.jobs.definitions.definition import JobDefinition
from polity_cli.jobs.definitions.env_hashes import hashes_of
from polity_cli.jobs.schedulers.cron import checks, manual, runner_socket
from polity_cli.jobs.schedulers.cron.cron_daemon import default_path, is_cron_running, why_broken
from polity_cli.jobs.schedulers.cron.cron_entries import (
    entries_in,
    entry_for,
    lines_by_name,
    schedule_in,
    variables_of,
    with_entry,
)
from polity_cli.jobs.schedulers.cron.job_file import JobFile, text_of
from polity_cli.jobs.schedulers.cron.recent_crontab import RecentCrontab
from polity_cli.jobs.schedulers.names import crontab_folder, crontab_names, crontab_root, name_of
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
from polity_cli.serf.listener import account_name
from polity_cli.system import files, processes
from polity_cli.system.clock import Deadline, random_bytes, sleep
from polity_cli.system.crontab import (
    CronForbidden,
    CrontabText,
    CronUnavailable,
    check_rewritable,
    editing,
    read_crontab,
    write_crontab,
)
from polity_cli.system.programs import own_program
from polity_cli.system.shell import shell_word
from polity_cli.system.stop import Stop
from polity_cli.system.unit_files import FileChanges, apply, read

_STOP_S = 30.0
"""How long a removal waits for a command that it has interrupted: three times the default kill grace."""
_TERM_S = 1.0
"""A command that exits within this time is recorded as stopped by a signal, and not as unhealthy."""
_STOP_POLL_S = 0.1


class CronScheduler(Scheduler):
    """The jobs of the agent's user, and those of root on a machine without systemd."""

    has_journal = False
    leaves_daemons = True
    implied_options = frozenset({"--time-zone"})

    def __init__(self) -> None:
        self._recent = RecentCrontab()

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
    def folder(self) -> str:
        return crontab_folder()

    @override
    def output_folder(self, role: str) -> str:
        return JobFile.of(role).output_folder

    @override
    def owner(self) -> str:
        return account_name(os.geteuid()) or str(os.geteuid())

    @override
    def check_addable(self, job: JobDefinition, warn: Warn) -> None:
        checks.check_options(job)
        try:
            crontab = self._recent.get() or self._recent.refresh()
        except CronUnavailable as error:
            raise Unfit(
                f"{job.role} was not added, because {error}",
                hint="install cron and let this user use it, or have another scheduler start "
                "`polity run --slot`",
            ) from None
        if name_of(job.role) not in lines_by_name(crontab):
            checks.check_new_entry(job, crontab.variables())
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
            old = file.definition()
            job = job._replace(identity=random_bytes(8).hex() if old is None else old.identity)
            entry = entry_for(crontab, job, polity)
            written = {} if read(file.path) == text_of(job) else {file.path: text_of(job)}
            if has_new_entry := with_entry(crontab, file.name, entry).text != crontab.text:
                check_rewritable(crontab.text)
            has_changes = bool(written) or has_new_entry
            plans.append(
                JobPlan(job, FileChanges(written, [], [file.path]), has_changes, "add the job", entry)
            )
        return plans

    @override
    def install(self, plans: Sequence[JobPlan], unscheduled: Sequence[str] = ()) -> None:
        old = new = CrontabText(read_crontab())
        for role in unscheduled:
            new = with_entry(new, name_of(role), None)
        for plan in plans:
            new = with_entry(new, name_of(plan.job.role), plan.entry)
        before = {path: read(path) for plan in plans for path in plan.files.written}
        if any(plan.has_changes for plan in plans):
            self._recent.note_edit()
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
        if any(plan.has_changes for plan in plans):  # the agent may have read the crontab meanwhile
            self._recent.note_edit()
        for plan in plans:
            JobFile.of(plan.job.role).note_start()  # a time that cron has missed is no longer a problem

    @override
    def plan_removal(self, role: str) -> RemovalPlan | None:
        file = JobFile.of(role)
        if not file.exists() and file.removed_definition() is None and not _has_entry(file.name):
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
        _delete_entry(role)
        self._recent.note_edit()
        if job is not None:
            with suppress(Unfit):  # a full disk must not prevent the removal
                apply(FileChanges({file.removal_note: json.dumps(job.args())}, [], [file.removal_note]))
        apply(FileChanges({}, [file.path] if file.exists() else []))
        shutil.rmtree(file.output_folder, ignore_errors=True)
        _interrupt(role)
        return job

    @override
    def partly_removed(self) -> list[JobDefinition]:
        files = map(JobFile, glob("*", root_dir=crontab_folder()))
        return [job for file in files if (job := file.removed_definition())]

    @override
    def finish_removal(self, role: str) -> None:
        shutil.rmtree(JobFile.of(role).folder, ignore_errors=True)

    @override
    def problems(self, job: JobDefinition) -> Iterator[JobProblem]:
        crontab = self._recent.get()
        problems = []
        if crontab is not None:
            lines = lines_by_name(crontab).get(name_of(job.role), ())
            problems = list(checks.entry_problems(crontab, lines, job))
        yield from problems or checks.start_problems(job)

    @override
    def orphans(self) -> Iterator[OrphanEntry]:
        # The agent of a node that has only timers never reads a crontab.
        if not os.path.isdir(crontab_root()) or (crontab := self._recent.get()) is None:
            return
        for name, lines in lines_by_name(crontab).items():
            if (file := JobFile(name)).definition() is None:
                former = checks.former_file(file)
                line = schedule_in(crontab.lines[lines[0]])
                yield OrphanEntry(name, line, checks.why_undefined(file), former and former.definition())

    @override
    def inspect(self) -> Iterator[JobInspection]:
        names = self.names()
        shared = [("cron is not running", "start cron")] if names and not is_cron_running() else []
        crontab = CrontabText("")
        try:
            crontab = self._recent.refresh()
        except Unfit as error:
            shared.append(
                (f"cannot check its entry, because {error}", "check your crontab with `crontab -l`")
            )
        try_program = cache(why_broken)
        for file in map(JobFile, sorted({*names, *lines_by_name(crontab)})):
            if job := file.definition():
                yield JobInspection(job, [*shared, *_program_problems(crontab, file.name, try_program)])
            else:
                problem, hint = checks.why_undefined(file)
                yield JobInspection(None, [(f"the job {file.name}: {problem}", hint)])

    @override
    def not_exported(self) -> Iterator[str]:
        crontab = self._recent.get() or CrontabText("")
        jobs_by_variables: dict[str, list[str]] = {}
        for name in lines_by_name(crontab):
            job = self.read(name)
            if job is None and name not in self.names():
                yield f"the job {name}, whose entry in your crontab has no definition"
            elif job and job.user is None and (variables := variables_of(crontab, name)):
                jobs_by_variables.setdefault(", ".join(variables), []).append(job.role)
        for listed, roles in jobs_by_variables.items():
            yield f"your crontab: {listed}, for {', '.join(roles)}"

    @override
    def search_path(self, job: JobDefinition) -> str | None:
        if job.user is not None:
            return environment.PATH
        if (crontab := self._recent.get()) is None:
            return None
        variables = variables_of(crontab, name_of(job.role))
        return environment.search_path(variables.get("PATH") or default_path())

    @override
    def env_hashes(self, job: JobDefinition) -> tuple[str, ...]:
        return hashes_of(job.env)

    @override
    def is_running(self, role: str) -> bool:
        return runner_socket.runner_of(role) is not None

    @override
    def start_manually(
        self, role: str, show: Show, stop: Stop, cancels: Callable[[], bool]
    ) -> Mapping[str, Any] | None:
        return manual.start(role, show, stop, cancels)

    @override
    def check_still_added(self, job: JobDefinition) -> None:
        current = self.definition(job.role)
        if current is None or current.identity != job.identity:
            raise Unfit(f"{job.role} was removed from this node, so its waiting run was not started")

    @override
    def showing_run(self, role: str, stop: Callable[[], object]) -> AbstractContextManager[None]:
        return runner_socket.showing_run(role, stop)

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


def _has_entry(name: str) -> bool:
    with suppress(Unfit):  # without a file, nothing suggests that there is one
        return name in lines_by_name(CrontabText(read_crontab()))
    return False


def _delete_entry(role: str) -> None:
    """Raise Unfit if the entry may still be there afterwards."""
    try:
        old = CrontabText(read_crontab())
    except CronForbidden as error:
        raise Unfit(
            f"{role} was not removed, because {error}, so its entry cannot be deleted. Cron still starts it",
            hint="have root allow this user in /etc/cron.allow or /etc/cron.deny, and repeat this command. "
            f"To skip its runs on all nodes until then, run `polity pause {shell_word(role)}`",
        ) from None
    except CronUnavailable:
        return
    if (new := with_entry(old, name_of(role), None)).text != old.text:
        write_crontab(old.text, new.text)


def _interrupt(role: str) -> None:
    """Stop the job's command, if it is running. Raises StillWorking."""
    if (runner := runner_socket.runner_of(role)) is None:
        return
    processes.signal_all([runner], signal.SIGTERM)
    deadline, term_deadline = Deadline(_STOP_S), Deadline(_TERM_S)
    while runner_socket.runner_of(role) == runner:
        if not term_deadline.left_s():
            runner_socket.request_stop(role)
        if not deadline.left_s():
            raise StillWorking(
                f"{role} will not start again here, but its command has not exited within {_STOP_S:g} s",
                hint="wait for it, or stop its processes as root. Then repeat this command",
            )
        sleep(_STOP_POLL_S)


def _program_problems(
    crontab: CrontabText, name: str, try_program: Callable[[str, Mapping[str, str]], str]
) -> Iterator[JobProblem]:
    try:
        entries = entries_in(crontab, name)
    except Unfit as error:
        yield str(error), error.hint
        return
    for number, entry in entries.items():
        if cause := try_program(entry["program"].replace("\\%", "%"), frozendict(crontab.variables(number))):
            yield (
                f"the polity in line {number + 1} of your crontab does not start ({cause})",
                checks.ADD_AGAIN,
            )
