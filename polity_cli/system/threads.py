"""Runs background work in daemon threads.

`ThreadPoolExecutor` joins its threads at exit, so a call that hangs on a disk or a webhook would keep the
process from exiting. Daemon threads do not.
"""

import _thread
import os
import signal
import threading
from collections.abc import Callable, Iterable
from concurrent.futures import Future

from polity_cli.system import uwsgi
from polity_cli.system.clock import SYSTEM
from polity_cli.system.forks import after_fork
from polity_cli.system.greenlets import run_until_fork

_LONGEST_EXIT_S = 1.0
"""How long to wait for threads that are about to exit. Those of an open hold or watch never do."""
_starting: set[object] = set()
"""Has an entry for each `start_thread_atomically` whose thread `threading.enumerate` may not list yet."""
_reserved_signals: set[int] = set()


def reserve_signals(numbers: Iterable[int]) -> None:
    """Make all threads that start from now on block these signals, so that the main thread receives them."""
    _reserved_signals.update(numbers)


def unblock_reserved_signals() -> None:
    """Prepare a short-lived thread for starting a program, which would inherit the blocked signals."""
    if _reserved_signals:
        signal.pthread_sigmask(signal.SIG_UNBLOCK, _reserved_signals)


def _run(pid: int, function: Callable[..., object], *args: object) -> None:
    if _reserved_signals:
        signal.pthread_sigmask(signal.SIG_BLOCK, _reserved_signals)
    run_until_fork(pid, function, *args)


def start_thread(name: str, function: Callable[..., object], *args: object) -> threading.Thread:
    """Call `function` in a new daemon thread. An exception goes to `threading.excepthook`."""
    thread = threading.Thread(target=_run, args=(os.getpid(), function, *args), name=name, daemon=True)
    thread.start()
    return thread


def start_thread_atomically(name: str, function: Callable[..., object], *args: object) -> None:
    """Start a thread safely even if a signal handler raises, which can break `Thread.start`."""

    def start() -> None:
        try:
            start_thread(name, function, *args)
        except RuntimeError:  # no more threads can be started, so use this one
            _starting.discard(start)
            function(*args)
        _starting.discard(start)

    try:
        _starting.add(start)
        _thread.start_new_thread(run_until_fork, (os.getpid(), start))
    except BaseException:
        _starting.discard(start)
        raise


def shared_future[T]() -> Future[T]:
    """Return a future that cannot be cancelled, so that one waiter's time-out does not affect the others."""
    future: Future[T] = Future()
    future.set_running_or_notify_cancel()
    return future


def run_in_thread[T](name: str, function: Callable[[], T]) -> Future[T]:
    """Call `function` in a new daemon thread. The future of its result cannot be cancelled."""
    future: Future[T] = shared_future()
    start_thread(name, complete, future, function)
    return future


def complete[T](future: Future[T], function: Callable[[], T]) -> None:
    """Call `function`, and set its result or exception on `future`."""
    try:
        result = function()
    except BaseException as error:  # noqa: BLE001 - `future.result()` raises it
        future.set_exception(error)
    else:
        future.set_result(result)


def await_threads_before_fork() -> None:
    """Let polity's threads exit if uWSGI may fork this process as soon as the caller returns.

    uWSGI forks without taking the GIL. If another thread has it or is waiting for it, the child hangs.
    """
    if not uwsgi.will_fork() or threading.current_thread() is not threading.main_thread():
        return
    until_s = SYSTEM.monotonic() + _LONGEST_EXIT_S
    while SYSTEM.monotonic() < until_s:
        SYSTEM.sleep(0.005)
        if not (_starting or any(thread.name.startswith("polity ") for thread in threading.enumerate())):
            return


after_fork(_starting.clear)
