"""Builds a shell script that adds this machine's services and jobs on another node. It changes nothing."""

import os
import re
from collections.abc import Iterator, Mapping, Sequence
from itertools import groupby
from typing import NamedTuple

from polity_cli.jobs.definitions.definition import options_in
from polity_cli.jobs.definitions.environment import VALUE_PREFIX
from polity_cli.jobs.schedulers.choice import stored_jobs
from polity_cli.services.units.managed_service import ManagedService, SupervisorCommand

_SCRIPT_START = """\
#!/bin/sh
(
# From `polity export`. Within parentheses, a script that is cut short does nothing."""
_PREPARATION = """\
exec </dev/null
trap 'exit 130' INT
# `add` would store these variables.
unset SERF_RPC_ADDR POLITY_RPC_AUTH_FILE POLITY_STATE_DIR POLITY_NAMESPACE POLITY_CONFIG
failures=
failed() { failures="${failures:+$failures, }$1"; }"""
_SCRIPT_END = """\
if [ -n "$failures" ]; then
    printf 'polity: `add` has failed for: %s\\n' "$failures" >&2
    echo '  fix the errors above, and run this script again' >&2
    exit 1
fi
)"""


class AddCommand(NamedTuple):
    """The command that reproduces a local service or job. `options` holds its stored options by name.

    `args` has only the names of a job's --env variables, and `variables` has their values.
    """

    role: str
    args: list[str]
    options: Mapping[str, str] = frozendict()
    variables: Mapping[str, str] = frozendict()


def add_commands() -> Iterator[AddCommand]:
    """Yield the `add` command of each service and job. Services come first, as a job may depend on one."""
    for service in ManagedService.all():
        command = SupervisorCommand.of(service.command())
        if command.program:
            yield AddCommand(
                service.definition().role, ["polity", *command.add_args()], options_in(command.options)
            )
    for _, job in stored_jobs():
        yield AddCommand(job.role, ["polity", *job.add_args(hides_values=True)], job.options, job.variables)


def script(additions: Sequence[AddCommand], not_carried: Sequence[str]) -> str:
    """Return a POSIX shell script that is safe to read from stdin. It continues if a command fails."""
    comments = [_SCRIPT_START]
    if not_carried:
        comments.append("# Not included:")
        comments += [_comment(f"  {note}") for note in not_carried]
    commands = [f"{_command_line(addition)} || failed {_quoted(addition.role)}" for addition in additions]
    parts = ["\n".join(comments), _PREPARATION, "\n".join(commands) or "# No services or jobs.", _SCRIPT_END]
    return "\n\n".join(parts)


def _command_line(addition: AddCommand) -> str:
    """Return the command for the shell. It gets the values of --env through its environment."""
    line = " ".join(map(_quote_argument, addition.args))
    if not addition.variables:
        return line
    values = [f"{VALUE_PREFIX}{name}={_quoted(value)}" for name, value in addition.variables.items()]
    return f"(export {' '.join(values)}\n    {line})"


def _comment(text: str) -> str:
    """Return a shell comment, escaped so that a newline in a file name cannot start a command."""
    return "# " + "".join(char if char.isprintable() else repr(char)[1:-1] for char in text)


def _quote_argument(arg: str) -> str:
    """Quote an argument for the shell. In `--option=value`, only the value is quoted."""
    option = re.fullmatch(r"(--[a-z-]+=)(.*)", arg, re.DOTALL)
    return option[1] + _quoted(option[2]) if option else _quoted(arg)


def _quoted(text: str) -> str:
    """Quote any text using only printable characters, and without $'...', which some shells lack."""
    if re.fullmatch(r"[\w@%+=:,./-]+", text, re.ASCII):
        return text
    parts = []
    for is_plain, chars in groupby(text, lambda char: char.isprintable() or char == "\n"):
        part = "".join(chars)
        if is_plain:
            parts.append("'" + part.replace("'", "'\\''") + "'")
        else:
            octal = "".join(f"\\{byte:03o}" for byte in os.fsencode(part))
            parts.append(f"\"$(printf '{octal}')\"")
    return "".join(parts) or "''"
