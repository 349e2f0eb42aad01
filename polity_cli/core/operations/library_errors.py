"""Adapts errors and hints for library users, who have arguments and blocks, not options and commands.

The CLI and the library share the code that raises errors. Where their wording differs, a `Hint` carries both.
`tests/library/test_error_wording.py` detects any text that was missed.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from inspect import isfunction

from polity_cli.errors import PolityError
from polity_cli.hints import library_text, text_of


@contextmanager
def library_errors() -> Iterator[None]:
    """Select the library's wording for the error that leaves this block or function, and for its causes."""
    try:
        yield
    except PolityError as error:
        cause: BaseException | None = error
        while isinstance(cause, PolityError):
            cause.args = (library_text(text_of(cause)),)
            cause.hint = library_text(cause.hint)
            cause = cause.__cause__ or cause.__context__
        raise


def rewords_errors[T](cls: type[T]) -> type[T]:
    """Wrap the constructor and each public method of a class in `library_errors`."""
    for name, member in list(vars(cls).items()):
        if isinstance(member, classmethod):
            setattr(cls, name, classmethod(library_errors()(member.__func__)))
        elif isfunction(member) and (name == "__init__" or not name.startswith("_")):
            setattr(cls, name, library_errors()(member))
    return cls
