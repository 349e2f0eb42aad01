"""Runs blocking calls outside the event loop of the HTTP server."""

import threading
from collections.abc import Callable
from concurrent.futures import Future
from typing import TypeVar

T = TypeVar("T")


def shared_future() -> Future[T]:
    """Return a future that cannot be cancelled, so that one client's time-out does not affect the others."""
    future: Future[T] = Future()
    future.set_running_or_notify_cancel()
    return future


def run_in_thread(name: str, function: Callable[[], T]) -> Future[T]:
    """Call `function` in a new daemon thread.

    `asyncio.to_thread` and `ThreadPoolExecutor` join their threads at shutdown, which would never finish
    while a call hangs on a broken disk.
    """
    future: Future[T] = shared_future()

    def run() -> None:
        try:
            future.set_result(function())
        except Exception as error:  # noqa: BLE001 - the future raises it
            future.set_exception(error)

    threading.Thread(target=run, name=name, daemon=True).start()
    return future
