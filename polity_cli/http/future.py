"""A value that another thread provides, like `concurrent.futures.Future`, which takes 0.7 MB of an agent."""

from collections.abc import Callable
from concurrent.futures import Future as Future
from typing import TypeVar

T = TypeVar("T")


def complete(future: Future[T], work: Callable[[], T]) -> None:
    """Give a future what `work` returns, or its error."""
    try:
        future.set_result(work())
    except BaseException as error:  # noqa: BLE001 - `result` raises it
        future.set_exception(error)
