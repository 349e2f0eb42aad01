"""Normalizes the options that must match on all nodes of a job, so that they can be compared."""

from collections import defaultdict
from contextlib import suppress

from polity_cli.errors import BadInput
from polity_cli.jobs.definition import LOCATION, JobDefinition, option_args
from polity_cli.jobs.program import account_of
from polity_cli.run.job import LINGER_S, Job

_OF_THE_NODE = (*LOCATION, "since")
_VERSION_OPTIONS = ("cron_environment", "cron_umask")
"""These flags are not compared, because the same `polity job add` command can give different values.

It sets them for a new job, but not for a job that an earlier version added.
"""
_SCHEDULE = ("at", "time_zone")
"""`status/schedules.py` compares these by their times."""
_RUN = Job("", ())
_DEFAULTS = option_args(
    {
        "user": "root",
        "retries": str(_RUN.retries),
        "retry_delay": f"{_RUN.retry_delay_s:g}",
        "stop_signal": str(_RUN.stop_signal),
        "check": f"{_RUN.bounds.check_s:g}",
        "grace": f"{_RUN.bounds.grace_s:g}",
        "kill_grace": f"{_RUN.bounds.kill_grace_s:g}",
        "linger": f"{LINGER_S:g}",
        "reason": _RUN.reason,
    }
)
_MOST_VARIABLES = 32
"""A report has room for this many beside the other options. More variables are compared as one value."""


def shared_options(job: JobDefinition) -> dict[str, list[str]]:
    """Return the command, and the values of each stored option that is not at its default."""
    args = job._replace(user=_name_of(job.user)).args()
    options = defaultdict(list)
    for arg in args[: args.index("--")]:
        name, _, value = arg.partition("=")
        key = name.removeprefix("--").replace("-", "_")
        if key not in (*_OF_THE_NODE, *_VERSION_OPTIONS, *_SCHEDULE) and arg not in _DEFAULTS:
            options[name].append(value)
    options.pop("--env", None)
    return {"command": list(job.argv), **options, **_by_variable(job.variables)}


def _name_of(user: str) -> str:
    """Return the name of a user given by name or UID. The same user may have a different UID on each node."""
    if user.isdecimal():
        with suppress(BadInput):
            return account_of(user).pw_name
    return user


def _by_variable(variables: dict[str, str]) -> dict[str, list[str]]:
    assignments = {name: f"{name}={value}" for name, value in sorted(variables.items())}
    if len(assignments) > _MOST_VARIABLES:
        return {"--env": list(assignments.values())}
    return {f"--env {name}": [assignment] for name, assignment in assignments.items()}
