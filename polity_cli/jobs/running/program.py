"""Finds the program of a job, and starts it as cron would: as its user, with that user's limits."""

import os
import pwd
import shutil
import subprocess
from collections.abc import Container, Iterator, Mapping, Sequence
from contextlib import contextmanager

from polity_cli.errors import BadInput
from polity_cli.jobs.definitions.definition import JobDefinition
from polity_cli.jobs.definitions.environment import PATH, RESERVED_NAMES, account_of, system_variables
from polity_cli.jobs.running.limits import Limit, limits_of, own_limit
from polity_cli.jobs.running.umask import cron_umask
from polity_cli.roles.run.releasing.survivors import INVOCATION_VARIABLE
from polity_cli.system import processes
from polity_cli.system.log import logger
from polity_cli.system.shell import shell_line

_CARRIER_PREFIX = "POLITY_ENV_"


def command_of(job: JobDefinition, inherited: Container[str] = os.environ) -> tuple[str, ...]:
    """Return the command with which polity starts the job.

    Each tool in it execs the next. Only root can raise limits, so they come first. The variables come last,
    so that no LD_PRELOAD reaches a process of root. The command needs `carriers_of(job)` in its environment,
    beside the `inherited` variables. Raises BadInput.
    """
    public: dict[str, str] = {}
    prefix: list[str] = []
    if job.has_cron_environment:
        public = system_variables(inherited)
        prefix = _limits_prefix(account_running(job.user))
    if job.has_cron_umask:
        prefix += _umask_prefix(account_running(job.user))
    argv = job.argv
    # The program may be on a disk that the job's service has not mounted yet. Starting it through env(1)
    # defers the lookup.
    if public or job.env or job.chdir or job.with_service:
        argv = with_environment(job, public)
    return *prefix, *as_user(job.user, argv)


def command_without_inherited_variables(job: JobDefinition) -> tuple[str, ...]:
    """Like `command_of`, but of this process's variables the job gets only those that polity sets."""
    kept = {"PATH", "CRON_TZ", *RESERVED_NAMES, INVOCATION_VARIABLE, *carriers_of(job)}
    unset = [f"--unset={name}" for name in os.environ if name not in kept]
    return _tool_path("env"), *unset, "--", *command_of(job, kept)


def account_running(user: str | None) -> pwd.struct_passwd:
    """Return the account of a job with this --user. Raises BadInput."""
    return account_of(str(os.geteuid()) if user is None else user)


def changes_user(user: str | None) -> bool:
    """Return whether a job with this --user runs as another user than polity. Raises BadInput."""
    return user is not None and account_of(user).pw_uid != 0


def with_errors_on_stdout(argv: Sequence[str]) -> tuple[str, ...]:
    """Return a command that runs `argv` without access to polity's own stderr."""
    return _tool_path("sh"), "-c", 'exec "$@" 2>&1', "polity", *argv


def carriers_of(job: JobDefinition) -> dict[str, str]:
    """Return the variables that carry the job's --env assignments to env(1), and affect no other program.

    Every user can read the arguments of a process, but only its own user can read its environment.
    """
    assignments = (f"{name}={value}" for name, value in job.variables.items())
    return {f"{_CARRIER_PREFIX}{number}": text for number, text in enumerate(assignments, start=1)}


def with_environment(job: JobDefinition, public: Mapping[str, str]) -> tuple[str, ...]:
    """Return the command that runs the job in its --chdir, with its own variables and these others."""
    argv = job.argv
    args = [_tool_path("env")]
    if job.chdir:
        args.append(f"--chdir={job.chdir}")
    if carriers := carriers_of(job):
        # env(1) replaces each ${NAME} with exactly one argument, before it unsets any variable.
        unset = [f"-u {carrier}" for carrier in carriers]
        args += ["-S", " ".join([*unset, "--", *(f"${{{carrier}}}" for carrier in carriers)])]
    else:
        args.append("--")
    args += [f"{name}={value}" for name, value in public.items() if name not in job.env_names]
    if "=" in argv[0] or argv[0] == "-":  # env(1) would not treat this as a program name
        args += [_tool_path("setpriv"), "--"]
    return *args, *argv


def as_user(user: str | None, argv: Sequence[str]) -> tuple[str, ...]:
    """Return the command by which root runs `argv` as `user`. su(1) would start a shell. Raises BadInput."""
    if user is None or not changes_user(user):
        return tuple(argv)
    account = account_of(user)
    name = account.pw_name
    home = account.pw_dir
    folder = home if os.path.isdir(home) and os.access(home, os.X_OK) else "/"
    variables = f"HOME={home}", f"USER={name}", f"LOGNAME={name}", "SHELL=/bin/sh"
    identity = f"--reuid={account.pw_uid}", f"--regid={account.pw_gid}", "--init-groups"
    return _tool_path("env"), f"--chdir={folder}", *variables, _tool_path("setpriv"), *identity, "--", *argv


def _limits_prefix(account: pwd.struct_passwd) -> list[str]:
    """Return the command prefix that applies this user's limits and priority."""
    limits, priority = limits_of(account)
    args = []
    if limits:
        args += [_tool_path("prlimit"), *(_clamp_to_allowed(limit).option for limit in limits), "--"]
    if priority is not None:
        args += [_tool_path("nice"), f"--adjustment={priority - os.nice(0)}", "--"]
    return args


def _umask_prefix(account: pwd.struct_passwd) -> list[str]:
    """Return the command prefix that applies cron's umask, which must not affect polity's own files."""
    umask = cron_umask(account.pw_name)
    if umask is None:
        return []
    return [_tool_path("sh"), "-c", f'umask {umask:03o} && exec "$@"', "polity"]


def _clamp_to_allowed(limit: Limit) -> Limit:
    """Lower a limit that even root may not set, as in a container. Otherwise the job could not start."""
    own_hard = own_limit(limit.item).hard
    if limit.hard <= own_hard:
        return limit
    probe = subprocess.run(
        [_tool_path("prlimit"), limit.option, "--", _tool_path("true")], capture_output=True
    )
    if probe.returncode == 0:
        return limit
    logger.warning(
        "this machine does not allow the %s limit in limits.conf, so the job uses %d", limit.item, own_hard
    )
    return limit.within(own_hard)


def _tool_path(name: str) -> str:
    """Return the path of a program that root runs.

    The current PATH is ignored, because a drop-in may have added a directory that the job's user owns.
    """
    return shutil.which(name, path=PATH) or f"/usr/bin/{name}"


def check_startable(job: JobDefinition, search_path: str | None = None) -> None:
    """Raise PolityError if the job's command cannot start, because a failed start uses up a slot.

    The program is looked up in the PATH of --env, or else in `search_path`, by default this process's.
    """
    with _search_path(job.variables.get("PATH", search_path)):
        processes.find_program(job.argv[0])
        path = shutil.which(job.argv[0]) or job.argv[0]
    if job.chdir and not os.path.isdir(job.chdir):
        raise BadInput(
            f"the directory {job.chdir} does not exist on this node",
            hint=f"create it with `{shell_line(['mkdir', '-p', job.chdir])}`, or use a different --chdir",
        )
    _check_permission(job.user, path, "start")
    if job.chdir:
        _check_permission(job.user, job.chdir, "enter")


@contextmanager
def _search_path(path: str | None) -> Iterator[None]:
    """Set PATH to `path` during the block, unless it is None."""
    before = os.environ.get("PATH", PATH)
    os.environ["PATH"] = before if path is None else path
    try:
        yield
    finally:
        os.environ["PATH"] = before


def _check_permission(user: str | None, path: str, verb: str) -> None:
    """Raise BadInput if `user` may not execute a file or enter a folder. Only root can find out."""
    if not changes_user(user) or os.geteuid() != 0:
        return
    test = as_user(user, [_tool_path("test"), "-x", path])
    done = subprocess.run(test, capture_output=True, errors="replace")
    if done.returncode:
        raise BadInput(
            f"the user {user} cannot {verb} {path}: {done.stderr.strip() or 'permission denied'}",
            hint="check its permissions, and those of its parent directories",
        )


def is_missing(program: str, path: str = PATH) -> bool:
    """Return whether a program or directory is missing or not executable.

    `path` is ignored for an absolute name. A file that cannot be checked counts as present, because the agent
    may have fewer permissions than the job.
    """
    for folder in path.split(":"):
        try:
            if os.stat(os.path.join(folder, program)).st_mode & 0o111:
                return False
        except FileNotFoundError, NotADirectoryError, ValueError:
            continue
        except OSError:
            return False
    return True
