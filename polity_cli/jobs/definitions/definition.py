"""Defines `JobDefinition`, and converts it to and from a command line.

The command line in the job's systemd unit, or in its file (`cron/job_file.py`), is the only stored copy, so
later versions must be able to read it. Only the values of --env are stored elsewhere (`timers/env_files.py`).
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from polity_cli.core.config.installed import is_for_cluster
from polity_cli.core.config.settings import Settings
from polity_cli.jobs.definitions.schedule import Schedule
from polity_cli.roles.run.slots.cron import time_of
from polity_cli.system.clock import time

LOCATION = "rpc_addr", "rpc_auth_file", "state_dir", "namespace", "config"
"""The options that select the Serf agent, the namespace and the files that a job uses on this node."""
RUN_OPTIONS = (
    "retries",
    "retry_delay",
    "start_within",
    "max_runtime",
    "stop_signal",
    "lease",
    "check",
    "grace",
    "kill_grace",
    "reason",
    "linger",
)
"""The options that a job shares with `polity run`."""
PIPEFAIL = "set -o pipefail; "
"""Starts a script in which a pipeline fails if any of its commands does."""
_ENV_PREFIX = "--env="
_OWNER = "root"


class JobDefinition(NamedTuple):
    """The definition of a job.

    `options` holds the options shared with `polity run`, under names such as `retry_delay`.
    """

    role: str
    argv: tuple[str, ...]
    schedule: Schedule
    options: Mapping[str, str] = frozendict()
    user: str | None = None
    """The user of the command. None is the user who has added the job, which for a timer is root."""
    is_private: bool = False
    """Whether the output stays on its node."""
    since: int = 0
    """The Unix time at which this node got the schedule."""
    env: tuple[str, ...] = ()
    """The --env variables, each in the form NAME=VALUE, or only NAME if this process lacks the value."""
    chdir: str = ""
    with_service: str = ""
    """The role of the service on whose node the job runs."""
    has_cron_environment: bool = False
    """Whether the command gets /etc/environment and its user's limits. A stored unit may lack the flag."""
    has_cron_umask: bool = False
    """Whether the command gets cron's umask. A stored unit may lack the flag."""
    catches_up: bool = False
    """Whether a time that was missed while the job's nodes were off runs after the boot."""
    env_id: int = 0
    """The number of the env file, or 0 if there is none. Units up to 0.11.0 contain the values instead."""
    shares_output: bool = False
    """Whether the agent serves the output even if Serf has no RPC token."""
    mail_to: str | None = None
    """The addresses that get the output, separated by commas. With "", even a failure is not mailed."""
    identity: str = ""
    """Tells a job in a crontab from an earlier one of the same name. A change keeps it."""

    @property
    def location(self) -> dict[str, str]:
        return {name: value for name, value in self.options.items() if name in LOCATION}

    @property
    def variables(self) -> dict[str, str]:
        return variables_in(self.env)

    @property
    def env_names(self) -> tuple[str, ...]:
        return tuple(assignment.partition("=")[0] for assignment in self.env)

    @property
    def lacks_values(self) -> bool:
        """Whether this process has not read the values of the --env variables."""
        return any("=" not in assignment for assignment in self.env)

    @property
    def mails_output(self) -> bool:
        return bool(self.mail_to) and not self.is_private

    @property
    def stored_user(self) -> str:
        """The value of --user in stored arguments and in reports, where root also stands for None."""
        return _OWNER if self.user is None else self.user

    @property
    def script(self) -> str | None:
        """The text for --shell that gives this job's command, if there is one."""
        text = self.argv[-1]
        if text.strip() and self.argv == shell_command(text, self.env):
            return text
        return None

    def belongs_to(self, settings: Settings) -> bool:
        """Return whether the job belongs to the cluster that these settings refer to."""
        return is_for_cluster(self.location, settings)

    def is_newer_than(self, slot: str) -> bool:
        """Return whether the slot was due before this node got the schedule, and so must not run.

        A timer with a new schedule fires at once if a time of that schedule has passed since it last fired.
        A `since` in the future comes from a wrong clock, and must not keep the job from running.
        """
        return time_of(slot).timestamp() <= self.since <= time()

    def args(self) -> list[str]:
        """Return the arguments of `polity job supervise`."""
        schedule = {"at": self.schedule.line, "time_zone": self.schedule.zone}
        args = option_args({**schedule, "user": self.stored_user, **self.options, "since": str(self.since)})
        args += [f"{option}={value}" for option, value in self._environment_options(self.env_names)]
        if self.has_cron_environment:
            args.append("--cron-environment")
        if self.has_cron_umask:
            args.append("--cron-umask")
        if self.is_private:
            args.append("--private-output")
        if self.catches_up:
            args.append("--catch-up")
        if self.env_id:
            args.append(f"--env-id={self.env_id}")
        return [*args, "--", self.role, *self.argv]

    def extra_args(self) -> list[str]:
        """Return the options that are stored beside `args`, where a version that lacks them ignores them.

        Such a version would refuse to start a job that had them in `args`.
        """
        args = ["--shared-output"] if self.shares_output else []
        return args if self.mail_to is None else [*args, f"--mail-to={self.mail_to}"]

    def with_extra_args(self, args: Sequence[str]) -> JobDefinition:
        """Undo `extra_args`."""
        given = options_in(args)
        return self._replace(shares_output="shared_output" in given, mail_to=given.get("mail_to"))

    def add_args(self, *, hides_values: bool = False) -> list[str]:
        """Return the `polity` arguments that add this job. On this node they change nothing.

        Other nodes need the values of --env, which `hides_values` omits.
        """
        options = [("--at", self.schedule.line), ("--time-zone", self.schedule.zone)]
        if self.stored_user != _OWNER:
            options.append(("--user", self.stored_user))
        options += self._environment_options(self.env_names if hides_values else self.env)
        options += [(_option_named(name), value) for name, value in self.options.items()]
        if self.mail_to is not None:
            options.append(("--mail-to", self.mail_to))
        command = list(self.argv)
        if self.script is not None:
            options.append(("--shell", self.script))
            command = []

        args = ["job", "add"]
        if self.role.startswith("-"):
            command.insert(0, self.role)
        else:
            args.append(self.role)
        if not self.has_cron_environment:
            args.append("--no-cron-environment")
        if self.has_cron_umask != self.has_cron_environment:
            args.append("--cron-umask" if self.has_cron_umask else "--no-cron-umask")
        if self.is_private:
            args.append("--private-output")
        if self.catches_up:
            args.append("--catch-up")
        if self.shares_output:
            args.append("--shared-output")
        for option, value in options:
            args += [f"{option}={value}"] if value.startswith("-") else [option, value]
        return [*args, "--", *command] if command else args

    def _environment_options(self, env: Sequence[str]) -> list[tuple[str, str]]:
        """Return the options that say where the command runs, and with which variables."""
        options = [("--with", self.with_service), ("--chdir", self.chdir)]
        options += [("--env", variable) for variable in env]
        return [(option, value) for option, value in options if value]

    @staticmethod
    def of(args: Sequence[str]) -> JobDefinition | None:
        """Parse a command line that ends with the result of `args`.

        Return None for any other command line.
        """
        try:
            dashes = args.index("--")
            role, program, *arguments = args[dashes + 1 :]
            given = options_in(args[:dashes])
            schedule = Schedule(given.pop("at"), given.pop("time_zone"))
            user = given.pop("user")
            since = int(given.pop("since"))
            env_id = int(given.pop("env_id", 0))
        except KeyError, ValueError:
            return None
        given.pop("env", None)  # it may be repeated
        return JobDefinition(
            role,
            (program, *arguments),
            schedule,
            user=None if user == _OWNER else user,
            since=since,
            env=tuple(arg.removeprefix(_ENV_PREFIX) for arg in args[:dashes] if arg.startswith(_ENV_PREFIX)),
            chdir=given.pop("chdir", ""),
            with_service=given.pop("with", ""),
            is_private=given.pop("private_output", None) is not None,
            has_cron_environment=given.pop("cron_environment", None) is not None,
            has_cron_umask=given.pop("cron_umask", None) is not None,
            catches_up=given.pop("catch_up", None) is not None,
            env_id=env_id,
            options=given,
        )


def with_env_file(args: Sequence[str], env_id: int) -> list[str]:
    """Return a stored command line that refers to this env file, instead of containing the values."""
    dashes = args.index("--")
    options = []
    for arg in args[:dashes]:
        if arg.startswith(_ENV_PREFIX):
            options.append(_ENV_PREFIX + arg.removeprefix(_ENV_PREFIX).partition("=")[0])
        elif not arg.startswith("--env-id="):
            options.append(arg)
    return [*options, f"--env-id={env_id}", *args[dashes:]]


def shell_command(script: str, env: Iterable[str]) -> tuple[str, ...]:
    """Return the command for --shell. As in a crontab, the variable SHELL chooses another shell."""
    return variables_in(env).get("SHELL") or "/bin/sh", "-c", script


def variables_in(assignments: Iterable[str]) -> dict[str, str]:
    """Return the value of each variable that has one."""
    parts = (assignment.partition("=") for assignment in assignments)
    return {name: value for name, equals, value in parts if equals}


def option_args(options: Mapping[str, str]) -> list[str]:
    return [f"{_option_named(name)}={value}" for name, value in options.items()]


def options_in(args: Sequence[str]) -> dict[str, str]:
    """Undo `option_args`."""
    parts = (arg.removeprefix("--").partition("=") for arg in args if arg.startswith("--"))
    return {name.replace("-", "_"): value for name, _, value in parts}


def _option_named(name: str) -> str:
    return "--" + name.replace("_", "-")
