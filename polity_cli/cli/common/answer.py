"""Defines the result of a command, prints it as text or JSON, and determines the exit code."""

import json
from collections.abc import Mapping
from typing import NamedTuple

from polity_cli.cli.common import terminal
from polity_cli.cli.common.hint_location import with_same_location
from polity_cli.errors import PolityError


class Answer(NamedTuple):
    """The result of a command.

    With --json, the command prints `data`. Otherwise it prints `text` to stdout and `note` to stderr. `error`
    is printed to stderr and determines the exit code. It is None on success.
    """

    data: Mapping[str, object]
    text: str = ""
    error: PolityError | None = None
    note: str = ""


def failure(command: str | None, error: PolityError) -> Answer:
    """Return the answer of a command that failed before it had an outcome."""
    return Answer({"command": command, "outcome": "error"}, error=error)


def report(answer: Answer, *, as_json: bool, code: int | None = None, is_error_shown: bool = False) -> int:
    """Print the answer and return the exit code: `code`, by default the error's, or 1 if stdout fails.

    With `is_error_shown`, the error is not printed, because the answer or the exit code is enough.
    """
    error = answer.error
    if code is None:
        code = 0 if error is None else error.exit_code
    is_written = True
    if as_json:
        data = dict(answer.data)
        if error is not None:
            data |= {"error": str(error), "hint": with_same_location(error.hint), "exit_code": code}
        # json.dumps writes ASCII, which every locale can print and which cannot control a terminal.
        is_written = terminal.write_answer(json.dumps(data))
    elif answer.text:
        is_written = terminal.write_answer("\n".join(map(terminal.printable, answer.text.split("\n"))))
    if error is not None and not is_error_shown:
        terminal.print_error(error)
    if answer.note and not as_json:
        for line in with_same_location(answer.note).split("\n"):
            terminal.say(line)
    return code if is_written else 1
