"""Validates a job's --env variables, and reads the system variables that cron would set."""

import re
from collections.abc import Container

from polity_cli.errors import BadInput
from polity_cli.system.unit_files import read

FILES = "/etc/environment", "/etc/default/locale"
"""The files that pam_env reads in Debian's /etc/pam.d/cron. The later file takes precedence.

Unlike cron, polity ignores pam_env.conf.
"""
_NAME = r"[A-Za-z_][A-Za-z0-9_]*"
_LINE = re.compile(rf"\s*(?:export )?({_NAME})=([^#\0]*)")
"""pam_env ends a value at #, even within quotes."""
_RESERVED_NAMES = "POLITY_ROLE", "POLITY_NODE", "POLITY_TERM", "POLITY_SEAT", "POLITY_SLOT", "POLITY_ATTEMPT"
"""These are reserved, because `roles/run/releasing/abandoned_roles.py` finds leftover processes by them."""


def check_assignment(assignment: str) -> None:
    """Raise BadInput unless `assignment` is a valid value for --env."""
    name, equals, _ = assignment.partition("=")
    if not equals or not re.fullmatch(_NAME, name):
        raise BadInput(
            f"--env {assignment!r} does not set a variable",
            hint="write NAME=VALUE, with letters, digits and _ in the name, and one --env for each variable",
        )
    if name in _RESERVED_NAMES:
        raise BadInput(f"polity itself sets {name} for each run", hint="choose another name")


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
        if name == "LANG" or not (name in inherited or name in _RESERVED_NAMES)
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
