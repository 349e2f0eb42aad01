"""Normalizes a job's options, for a comparison with other nodes or with a new definition."""

from collections import defaultdict
from contextlib import suppress

from polity_cli.errors import BadInput
from polity_cli.jobs.definitions.definition import LOCATION, JobDefinition, option_args
from polity_cli.jobs.definitions.environment import account_of
from polity_cli.roles.run.spec import LINGER_S, RETRY_DELAY_S, CommandSpec, RunSpec
from polity_cli.services.redefinition import StoredOption, StoredOptions

_NODE_SPECIFIC_OPTIONS = (*LOCATION, "since")
_VERSION_OPTIONS = ("cron_environment", "cron_umask")
"""These flags are not compared, because the same `polity job add` command can give different values.

It sets them for a new job, but not for a stored job that lacks them, whose environment would change.
"""
_SCHEDULE_OPTIONS = ("at", "time_zone")
"""`monitoring/status/schedules.py` compares these by their times."""
_LOCAL_USER = "a local user"
"""Without MAILTO, one file mails the user who has applied it, whose name may differ between nodes."""
_DEFAULT_JOB = RunSpec("", CommandSpec(()))
_DEFAULTS = option_args(
    {
        "user": "root",
        "retries": "0",
        "retry_delay": f"{RETRY_DELAY_S:g}",
        "stop_signal": str(_DEFAULT_JOB.command.stop_signal),
        "check": f"{_DEFAULT_JOB.bounds.check_s:g}",
        "grace": f"{_DEFAULT_JOB.bounds.grace_s:g}",
        "kill_grace": f"{_DEFAULT_JOB.bounds.kill_grace_s:g}",
        "linger": f"{LINGER_S:g}",
        "reason": _DEFAULT_JOB.reason,
    }
)


def shared_options(job: JobDefinition) -> dict[str, list[str]]:
    """Return the command, and the values of each stored option that is not at its default, except --env."""
    if job.mail_to and "@" not in job.mail_to:
        job = job._replace(mail_to=_LOCAL_USER)
    args = job._replace(user=_user_name(job.stored_user), env=(), env_id=0).args()
    options = defaultdict(list)
    for arg in [*args[: args.index("--")], *job.extra_args()]:
        name, _, value = arg.partition("=")
        key = name.removeprefix("--").replace("-", "_")
        if (
            key not in (*_NODE_SPECIFIC_OPTIONS, *_VERSION_OPTIONS, *_SCHEDULE_OPTIONS)
            and arg not in _DEFAULTS
        ):
            options[name].append(value)
    return {"command": list(job.argv), **options}


def stored_options(job: JobDefinition) -> StoredOptions:
    """Return the job in the form in which a repeated `add` is compared with it."""
    values = {"--at": job.schedule.line, "--time-zone": job.schedule.zone}
    values |= {"--with": job.with_service, "--chdir": job.chdir}
    options = [StoredOption.of(name, value, effect=value) for name, value in values.items() if value]
    options.append(StoredOption.of("--user", job.stored_user, effect=_user_name(job.stored_user)))
    if job.mail_to is not None:
        options.append(StoredOption.of("--mail-to", job.mail_to, effect=job.mail_to))
    for arg in option_args({key: value for key, value in job.options.items() if key not in LOCATION}):
        name, _, value = arg.partition("=")
        options.append(StoredOption.of(name, value, effect=None if arg in _DEFAULTS else value))
    flags = {"--cron-environment": job.has_cron_environment, "--cron-umask": job.has_cron_umask}
    flags |= {"--private-output": job.is_private, "--catch-up": job.catches_up}
    flags |= {"--shared-output": job.shares_output}
    options += [StoredOption.of(name, effect=True) for name, is_set in flags.items() if is_set]

    variables = {
        ("--env", name): StoredOption.of("--env", name, effect=assignment)
        for name, assignment in zip(job.env_names, job.env, strict=True)
    }
    words = job.argv if job.script is None else ("--shell", job.script)
    command = StoredOption.of("the command", *words, effect=words)
    return StoredOptions({option.name: option for option in options}, variables, command, job.location)


def _user_name(user: str) -> str:
    """Return the name of a user given by name or UID. The same user may have a different UID on each node."""
    if user.isdecimal():
        with suppress(BadInput):
            return account_of(user).pw_name
    return user
