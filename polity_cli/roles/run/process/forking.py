"""Forks the helper processes of a run: the watchdog and the health checker."""

import gc
import os
import signal
import sys
import warnings
from collections.abc import Callable, Collection
from contextlib import suppress

type Mask = Collection[int]

# Python warns that the child may inherit a lock from another thread. `fork` rules out taking such locks.
warnings.filterwarnings("ignore", "This process .* is multi-threaded", DeprecationWarning, __name__)


def fork(
    serve: Callable[[Mask], object], keep: Collection[int], drop: int, *, shares_group: bool = False
) -> int:
    """Call `serve` in a child, and return the child's ID. Raises OSError.

    By then the child leads a new process group, unless it `shares_group` with this process.

    Starting a new interpreter would take ten times as long. `serve` must not acquire a lock that another
    thread may hold, such as the logging lock, because nothing in the child would release it.

    The child must not run the handlers of this process, so all its signals are blocked. `serve` sets its own
    handlers, and then the mask that it is given. Of the descriptors that exec(2) would close, the child has
    only `keep`. It closes `drop` first, because listing the others takes a free descriptor.
    """
    mask = signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
    try:
        if pid := os.fork():
            if not shares_group:
                with suppress(OSError):  # the child may have exited
                    os.setpgid(pid, 0)
            return pid
        try:
            signal.set_wakeup_fd(-1)
            gc.freeze()  # collecting the runner's garbage could close descriptor numbers that are reused here
            os.close(drop)
            _close_other_fds(keep)
            if not shares_group:
                os.setpgid(0, 0)
            serve(mask)
        except BaseException:  # noqa: BLE001 - the frames below belong to the runner
            sys.excepthook(*sys.exc_info())
        finally:
            os._exit(1)
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)


def _close_other_fds(keep_fds: Collection[int]) -> None:
    """Close the descriptors that exec(2) would close, except these."""
    for fd in map(int, os.listdir("/proc/self/fd")):
        with suppress(OSError):  # the descriptor that listed the folder is closed by now
            if fd not in keep_fds and not os.get_inheritable(fd):
                os.close(fd)
