"""Adapts errors and hints for library users, who have arguments and blocks, not options and commands.

The CLI and the library share the code that raises errors, and its messages are written for the CLI. A `Hint`
carries its own library wording, and `PHRASES` covers the few messages that differ. Complete commands for an
operator, such as `polity recall ...`, are left unchanged. `tests/library/test_error_wording.py` detects any
text that was missed.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from inspect import isfunction
from typing import TypeVar

from polity_cli.errors import PolityError
from polity_cli.hints import library_text

T = TypeVar("T")

# Phrases rather than words, so that the name of a role or a file stays as it is.
PHRASES = {
    "another `polity run` of ": "another block or run of ",
    " by runs on ": " by blocks or runs on ",
    "a command may be running for ": "work may be in progress for ",
    "started by a `polity run` that is not": "in a process that is not",
    "the command starts once the previous one": "the block starts once the previous work",
    " for another command": " for other work",
    "was not completed: its command ": "was not completed: its work ",
    "was not completed: the command for ": "was not completed: the work for ",
    "; its command for the slot ": "; its work for the slot ",
    " is paused, but its command": " is paused, but its work",
}


def reworded(text: str) -> str:
    text = library_text(text)
    for phrase, replacement in PHRASES.items():
        text = text.replace(phrase, replacement)
    return text


@contextmanager
def library_errors() -> Iterator[None]:
    """Reword the error that leaves this block or function, and the errors that its traceback shows."""
    try:
        yield
    except PolityError as error:
        cause: BaseException | None = error
        while isinstance(cause, PolityError):
            cause.args = (reworded(str(cause)),)
            cause.hint = reworded(cause.hint)
            cause = cause.__cause__ or cause.__context__
        raise


def rewords_errors(cls: type[T]) -> type[T]:
    """Wrap the constructor and each public method of a class in `library_errors`."""
    for name, member in list(vars(cls).items()):
        if isinstance(member, classmethod):
            setattr(cls, name, classmethod(library_errors()(member.__func__)))
        elif isfunction(member) and (name == "__init__" or not name.startswith("_")):
            setattr(cls, name, library_errors()(member))
    return cls
