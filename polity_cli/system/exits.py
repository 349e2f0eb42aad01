"""Lets a context manager notice that its `with` statement is over, although `__exit__` has not run.

A signal handler can raise an exception before the first instruction of `__exit__`, where no `try` helps. But
the statement fetches `__exit__` before it calls `__enter__`, and drops that object when it ends in any way.
"""

import weakref
from collections.abc import Callable
from functools import partial
from typing import Any, TypeVar, cast

F = TypeVar("F", bound=Callable[..., object])


class _Exit:
    def __init__(self, method: Callable[..., object]) -> None:
        self._method = method

    def __get__(self, manager: Any, owner: object = None) -> Callable[..., object]:
        if manager is None:
            return self._method
        bound = partial(self._method, manager)  # the interpreter would drop a bound method before the call
        manager._fetched_exit = weakref.ref(bound)
        return bound


def traceable_exit(method: F) -> F:
    """Decorate `__exit__` so that `exit_of` can track it."""
    return cast("F", _Exit(method))


def exit_of(manager: object) -> object | None:
    """Return an object that lives as long as the `with` statement, or None. Call this in `__enter__`."""
    return getattr(manager, "_fetched_exit", lambda: None)()
