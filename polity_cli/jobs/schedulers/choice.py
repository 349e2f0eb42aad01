"""Chooses the scheduler of a new job, and finds that of a stored one. No other module tells them apart."""

import os
from typing import NamedTuple

from polity_cli.core.config.agent_records import INSTALLED, read_record, record_path
from polity_cli.core.config.settings import Settings
from polity_cli.core.transport.presence import ask_presence
from polity_cli.errors import Unfit
from polity_cli.jobs.definitions.definition import JobDefinition
from polity_cli.jobs.schedulers.cron.cron_scheduler import CronScheduler
from polity_cli.jobs.schedulers.cron.job_file import JobFile
from polity_cli.jobs.schedulers.names import crontab_names, name_of
from polity_cli.jobs.schedulers.scheduler import RemovalPlan, Scheduler, Warn
from polity_cli.jobs.schedulers.timers.timer_scheduler import TimerScheduler
from polity_cli.serf.listener import account_name
from polity_cli.system import systemd
from polity_cli.system.shell import shell_word

TIMERS: Scheduler = TimerScheduler()
CRONTAB: Scheduler = CronScheduler()
SCHEDULERS = TIMERS, CRONTAB


class StoredJob(NamedTuple):
    """A job that was added on this node, and the scheduler that has its files."""

    scheduler: Scheduler
    job: JobDefinition


def find_job(role: str) -> StoredJob | None:
    """Return the job of this name. If both schedulers have one, the user's own crontab counts."""
    for scheduler in (CRONTAB, TIMERS):
        if job := scheduler.definition(role):
            return StoredJob(scheduler, job)
    return None


def stored_job(role: str) -> JobDefinition | None:
    found = find_job(role)
    return None if found is None else found.job


def stored_jobs() -> list[StoredJob]:
    """Return all jobs that can be read."""
    return [
        StoredJob(scheduler, job)
        for scheduler in SCHEDULERS
        for name in scheduler.names()
        if (job := scheduler.read(name))
    ]


def find_removable(role: str) -> tuple[Scheduler, RemovalPlan] | None:
    """Return the scheduler that has anything left of this job, and what removing it would change."""
    found = [(scheduler, plan) for scheduler in (CRONTAB, TIMERS) if (plan := scheduler.plan_removal(role))]
    found.sort(key=lambda pair: not pair[1].files.paths)  # a job comes before the remains of another
    return found[0] if found else None


def scheduler_for_new_jobs(settings: Settings) -> Scheduler:
    return CRONTAB if uses_crontab(settings) else TIMERS


def uses_crontab(settings: Settings) -> bool:
    """Return whether this user's new jobs go into a crontab.

    Among ordinary users, only the agent's has such jobs, because the agent must read them to report them.
    """
    if os.geteuid() == 0:
        return not systemd.is_running()
    if (uid := _agent_uid(settings)) is not None:
        return uid == os.geteuid()
    return bool(read_record(record_path(INSTALLED, settings.namespace, settings.rpc_addr)))


def check_may_add(scheduler: Scheduler, role: str, settings: Settings, warn: Warn, *, dry_run: bool) -> None:
    """Raise Unfit unless this user can give the job to this scheduler. Anyone may preview a timer."""
    if scheduler is TIMERS and os.geteuid() and not (dry_run and systemd.is_running()):
        raise _not_allowed_error(settings)
    if scheduler is TIMERS and os.path.exists(CRONTAB.definition_path(name_of(role))):
        raise Unfit(
            f"{role} is already a job in root's crontab on this node",
            hint=f"to let systemd start it instead, first run `polity job remove {shell_word(role)}`",
        )
    if scheduler is CRONTAB and os.path.exists(TIMERS.definition_path(name_of(role))):
        raise Unfit(
            f"{role} is already one of root's jobs on this node, with a systemd timer",
            hint="choose another name, or change that job with sudo",
        )
    check_not_of_other_user(role, settings)
    if scheduler is CRONTAB and (user := _other_agent_user(settings)):
        warn(
            f"`polity agent` runs as {user} and cannot read root's jobs. Other nodes will list this job only "
            "once it has run, and cannot show its output"
        )


def _not_allowed_error(settings: Settings) -> Unfit:
    user = _other_agent_user(settings)
    if user is None:
        return Unfit(
            "only root and the user of `polity agent` can add a job, and no agent is running for Serf at "
            f"{settings.rpc_addr}",
            hint="run `polity agent --install` first, or use sudo",
        )
    if user == "root":
        return Unfit("only root can add a job on this node", hint="run it with sudo")
    return Unfit(
        f"only root and {user}, who runs `polity agent`, can add a job on this node",
        hint="run it with sudo, or put `polity run --slot` into your own crontab",
    )


def check_not_of_other_user(role: str, settings: Settings) -> None:
    """Raise Unfit if this node has the job only in the crontab of the agent's user. Only root can tell.

    No other home directory is read: its owner could block a name, and its file server could hang.
    """
    if stored_job(role) is not None or not (user := _other_agent_user(settings)):
        return
    if JobFile.of(role, os.path.expanduser(f"~{user}")).exists():
        raise Unfit(
            f"{role} is a job in the crontab of {user} on this node", hint=f"run this command as {user}"
        )


def jobs_of_other_user(settings: Settings) -> tuple[str, list[str]]:
    """Return the agent's user and the jobs in that user's crontab, unless they are this user's own."""
    user = _other_agent_user(settings)
    return (user, crontab_names(os.path.expanduser(f"~{user}"))) if user else ("", [])


def _other_agent_user(settings: Settings) -> str | None:
    """Return the name of the agent's user, or None if there is no agent or it is this user's."""
    uid = _agent_uid(settings)
    if uid is None or uid == os.geteuid():
        return None
    return account_name(uid) or str(uid)


def _agent_uid(settings: Settings) -> int | None:
    agent = ask_presence(settings)
    return None if agent is None else agent.uid
