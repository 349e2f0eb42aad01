"""Decides whether systemd or this user's crontab starts a job, and refuses what that scheduler cannot do."""

import os
from collections.abc import Callable
from datetime import UTC

from polity_cli.core.config.agent_records import INSTALLED, read_record, record_path
from polity_cli.core.config.settings import Settings
from polity_cli.core.transport.presence import ask_presence
from polity_cli.errors import BadInput, Unfit
from polity_cli.jobs.definitions.definition import JobDefinition
from polity_cli.jobs.schedulers.cron.cron_daemon import is_cron_running
from polity_cli.jobs.schedulers.cron.job_file import JobFile
from polity_cli.jobs.schedulers.stored import stored_job
from polity_cli.jobs.schedulers.timers.unit_files import JobUnits, path_of
from polity_cli.roles.run.slots.cron import current_datetime
from polity_cli.serf.listener import account_name
from polity_cli.system import systemd
from polity_cli.system.crontab import CronUnavailable, read_crontab
from polity_cli.system.shell import shell_word


def uses_crontab(settings: Settings) -> bool:
    """Return whether this user's new jobs go into a crontab.

    Among ordinary users, only the agent's has such jobs, because the agent must read them to report them.
    """
    if os.geteuid() == 0:
        return not systemd.is_running()
    if (uid := _agent_uid(settings)) is not None:
        return uid == os.geteuid()
    return bool(read_record(record_path(INSTALLED, settings.namespace, settings.rpc_addr)))


def check_for_units(job: JobDefinition, settings: Settings, *, dry_run: bool) -> None:
    """Raise Unfit unless this user can add the job as systemd units. Anyone may preview them."""
    if os.geteuid() and not (dry_run and systemd.is_running()):
        raise _not_allowed_error(settings)
    if JobFile.of(job.role).exists():
        raise Unfit(
            f"{job.role} is already a job in root's crontab on this node",
            hint=f"to let systemd start it instead, first run `polity job remove {shell_word(job.role)}`",
        )
    check_not_of_other_user(job.role, settings)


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


def check_for_crontab(job: JobDefinition, settings: Settings, warn: Callable[[str], object]) -> None:
    """Raise PolityError unless this user's crontab can start the job."""
    _check_options(job)
    if os.path.exists(path_of(JobUnits.of(job.role).service)):
        raise Unfit(
            f"{job.role} is already one of root's jobs on this node, with a systemd timer",
            hint="choose another name, or change that job with sudo",
        )
    check_not_of_other_user(job.role, settings)
    try:
        read_crontab()
    except CronUnavailable as error:
        raise Unfit(
            f"{job.role} was not added, because {error}",
            hint="install cron and let this user use it, or have another scheduler start `polity run --slot`",
        ) from None
    if not is_cron_running():
        warn("cron is not running, so this node will not run the job until you start cron")
    if user := _other_agent_user(settings):
        warn(
            f"`polity agent` runs as {user} and cannot read root's jobs. Other nodes will list this job only "
            "once it has run, and cannot show its output"
        )


def _check_options(job: JobDefinition) -> None:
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


def _other_agent_user(settings: Settings) -> str | None:
    """Return the name of the agent's user, or None if there is no agent or it is this user's."""
    uid = _agent_uid(settings)
    if uid is None or uid == os.geteuid():
        return None
    return account_name(uid) or str(uid)


def _agent_uid(settings: Settings) -> int | None:
    agent = ask_presence(settings)
    return None if agent is None else agent.uid
