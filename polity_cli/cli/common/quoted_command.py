"""Explains that a quoted command line, such as 'make && make install', is not the name of a program."""

import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from polity_cli.errors import NotStarted
from polity_cli.system.programs import which
from polity_cli.system.shell import shell_line

_NOT_FOUND = 127


@contextmanager
def suggesting_shell(command: Sequence[str]) -> Iterator[None]:
    """If `command` has spaces and is not found, suggest this process's command line with `sh -c` added."""
    try:
        yield
    except NotStarted as error:
        name, *arguments = command
        is_last = sys.argv[-len(command) :] == list(command)
        if error.exit_code == _NOT_FOUND and " " in name and is_last and not which(name):
            start = sys.argv[1 : -len(command)]
            if "--" not in start:
                start.append("--")
            script = f"{name} {shell_line(arguments)}" if arguments else name
            line = shell_line(["polity", *start, "sh", "-c", script])
            error.hint = f"the quotes make this one program name. To run it with a shell, use `{line}`"
        raise
