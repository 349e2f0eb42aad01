"""Wraps a function so that each call runs in a hold of its own.

This is not part of `hold.py`, because `Callers` skips that module's frames, and needs the wrapper's frame to
detect a call that would wait for itself.
"""

import inspect
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager, AbstractContextManager
from functools import partial, wraps
from typing import Any, Protocol, cast

from polity_cli.errors import BadInput, BadType


class _AnyBlock(AbstractContextManager[object], AbstractAsyncContextManager[object], Protocol):
    """Works with both `with` and `async with`."""


def decorate[F: Callable[..., object]](function: F, role: str, new_hold: Callable[[], _AnyBlock]) -> F:
    """Return a function that calls `function` inside a new hold. Raises BadInput if it cannot be locked."""
    if not callable(function):
        raise BadType(f"a hold can only decorate a function, not {function!r}", hint="use a `with` block")
    if _is_generator(function):
        raise BadInput(
            f"cannot hold {role} for a generator function, because its body runs after the call has returned",
            hint="put a `with polity.hold(...)` block around the code that uses the generator",
        )

    async def locked_async(*args: object, **kwargs: object) -> object:
        async with new_hold():
            return await cast(Any, function(*args, **kwargs))

    def locked(*args: object, **kwargs: object) -> object:
        with new_hold():
            if inspect.iscoroutine(result := function(*args, **kwargs)):
                result.close()
                raise BadInput(
                    f"{function!r} returned a coroutine, which would run after {role} is released",
                    hint="put `@polity.hold(...)` directly above the `async def`",
                )
            return result

    return cast(F, wraps(function)(locked_async if is_async(function) else locked))


def is_async(function: object) -> bool:
    """Return whether `function` is a coroutine function, or a partial or callable object that calls one."""
    return any(map(inspect.iscoroutinefunction, _implementations(function)))


def _is_generator(function: Callable[..., object]) -> bool:
    """Return whether `function` is a generator function, or wraps one as `contextmanager` does."""
    return any(
        inspect.isgeneratorfunction(each) or inspect.isasyncgenfunction(each)
        for each in (*_implementations(function), inspect.unwrap(function))
    )


def _implementations(function: object) -> tuple[object, object]:
    while isinstance(function, partial):
        function = function.func
    return function, type(function).__call__
