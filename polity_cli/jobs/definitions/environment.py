"""Finds a job's user, validates its --env variables, and reads the system variables that cron would set."""

import codecs
import os
import pwd
import re
from collections.abc import Container, Iterable, Mapping

from polity_cli.errors import BadInput
from polity_cli.system.unit_files import read

PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
"""The search path of a job, unless it sets its own."""
FILES = "/etc/environment", "/etc/default/locale"
"""The files that pam_env reads in Debian's /etc/pam.d/cron. The later file takes precedence.

Unlike cron, polity ignores pam_env.conf.
"""
VALUE_PREFIX = "POLITY_ENV_"
"""Starts the variables in which the script of `polity export` passes values, to keep them out of `ps`."""
_MAX_FILE_BYTES = 1 << 17
"""The kernel starts no program with a longer variable."""
_NAME = r"[A-Za-z_][A-Za-z0-9_]*"
_LINE = re.compile(rf"\s*(?:export )?({_NAME})=([^#\0]*)")
"""pam_env ends a value at #, even within quotes."""
RESERVED_NAMES = "POLITY_ROLE", "POLITY_NODE", "POLITY_TERM", "POLITY_SEAT", "POLITY_SLOT", "POLITY_ATTEMPT"
"""These are reserved, because `roles/run/releasing/abandoned_roles.py` finds leftover processes by them."""


def search_path(inherited: str) -> str:
    """Return the PATH of a job that inherits this one. Cron's default PATH changes nothing."""
    return PATH if set(inherited.split(":")) <= {*PATH.split(":"), ""} else f"{inherited}:{PATH}"


def account_of(user: str) -> pwd.struct_passwd:
    """Look a user up by name or number. Raises BadInput."""
    try:
        return pwd.getpwuid(int(user)) if user.isdecimal() else pwd.getpwnam(user)
    except KeyError, ValueError:
        raise BadInput(
            f"this node has no user {user!r}", hint="create the user, or add the job with another --user"
        ) from None


def check_assignment(assignment: str) -> None:
    """Raise BadInput unless `assignment` is a valid value for --env: NAME=VALUE, or NAME alone."""
    name = assignment.partition("=")[0]
    if not re.fullmatch(_NAME, name):
        raise BadInput(
            f"--env {name!r} does not set a variable",
            hint="write NAME=VALUE, with letters, digits and _ in the name, and one --env for each variable",
        )
    if name in RESERVED_NAMES:
        raise BadInput(f"polity itself sets {name} for each run", hint="choose another name")


def assignments_in(path: str) -> list[str]:
    """Read the file of --env-file. Raises BadInput, whose text never quotes the file."""
    try:
        with open(path, "rb") as file:
            content = file.read(_MAX_FILE_BYTES + 1)
    except OSError as error:
        raise BadInput(f"cannot read {path}: {error.strerror}", hint="check the path of --env-file") from None
    if len(content) > _MAX_FILE_BYTES:
        raise BadInput(f"{path} is too large for --env-file", hint="check the path")
    assignments = []
    for number, line in enumerate(
        map(os.fsdecode, content.removeprefix(codecs.BOM_UTF8).splitlines()), start=1
    ):
        if not line.strip() or line.lstrip().startswith("#"):
            continue
        match = re.fullmatch(rf"{_NAME}=([^\0]*)", line)
        if match is None:
            raise BadInput(
                f"line {number} of {path} does not set a variable",
                hint="write one NAME=VALUE on each line, without `export`, and save the file in UTF-8",
            )
        if _unquoted(match[1]) != match[1]:
            raise BadInput(
                f"the value in line {number} of {path} starts with a quote, which would be part of it",
                hint="remove the quotes, even if the value has spaces, or pass this variable with --env",
            )
        if re.search(r"^\s|\s$|\s#", match[1]):
            raise BadInput(
                f"the value in line {number} of {path} has a blank at its start or end, or before a #",
                hint="remove that blank or comment. If it is part of the value, pass the variable with --env",
            )
        assignments.append(line)
    return assignments


def with_stored_values(env: Iterable[str], stored: Mapping[str, str]) -> tuple[str, ...]:
    """Return one assignment for each name. Raises BadInput.

    An --env NAME without a value gets the one from the exported script, or else the job's current one.
    Stored names keep their order, so that listing them in another order changes nothing.
    """
    assignments = {}
    for variable in env:
        if "=" in variable:
            assignments[variable.partition("=")[0]] = variable
        elif (value := os.environ.get(VALUE_PREFIX + variable, stored.get(variable))) is not None:
            assignments[variable] = f"{variable}={value}"
        else:
            raise BadInput(
                f"--env {variable} has no value, and the job has none that can be read on this node",
                hint="write NAME=VALUE, or use --env-file. To keep the value of an existing job, use sudo",
            )
    kept = [assignments.pop(name) for name in stored if name in assignments]
    return *kept, *assignments.values()


def system_variables(inherited: Container[str]) -> dict[str, str]:
    """Read the variables that cron would add to those that the job has `inherited` from its unit.

    The unit and its drop-ins win, except for LANG, which systemd sets in every unit.
    """
    variables: dict[str, str] = {}
    for path in FILES:
        variables |= _variables_in(read(path))
    return {
        name: value
        for name, value in variables.items()
        if name == "LANG" or not (name in inherited or name in RESERVED_NAMES)
    }


def _variables_in(text: str) -> dict[str, str]:
    """Parse a file as pam_env(8) does, which expands nothing."""
    variables = {}
    for line in text.replace("\\\n", "").split("\n"):
        if match := _LINE.match(line):
            variables[match[1]] = _unquoted(match[2].rstrip())
    return variables


def _unquoted(value: str) -> str:
    if value.startswith(("'", '"')):
        return value[1:].removesuffix(value[0])
    return value
