"""Keeps a forked child from using its parent's connections, locks and roles.

A module registers its cleanup with `after_fork`. Python runs it after `os.fork`, but not after a fork from C,
such as uWSGI's. Each entry point of the library therefore calls `check_for_fork` first.

A child can close only the descriptors that their owner has recorded, so `no_fork` delays `os.fork` while
another thread opens or closes one.
"""

import atexit
import os
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from polity_cli.system import uwsgi

_LONGEST_DELAY_S = 2.0
"""Limits the delay, because a disk may hang, or a signal handler may fork inside its own thread's section."""


class _Cleanups:
    """The functions that a child must call once, before it uses anything that it has inherited."""

    def __init__(self) -> None:
        self._functions: list[Callable[[], object]] = []
        self._clean_pid = os.getpid()
        self._running_pid = 0
        self._locks: dict[int, threading.RLock] = {}
        """A lock for each process, because an inherited one may be held by a thread of the parent."""

    def add(self, function: Callable[[], object]) -> None:
        """Call `function` in each forked child, in the order of registration."""
        self._functions.append(function)
        if hasattr(os, "register_at_fork"):
            os.register_at_fork(after_in_child=function)

    def mark_clean(self) -> None:
        self._clean_pid = os.getpid()

    def run_if_forked(self) -> None:
        pid = os.getpid()
        if pid == self._clean_pid:
            return
        with self._locks.setdefault(pid, threading.RLock()):
            if pid in (self._clean_pid, self._running_pid):  # a cleanup may itself reach an entry point
                return
            self._running_pid = pid
            try:
                for function in self._functions:
                    function()
                self.mark_clean()
            finally:
                self._running_pid = 0


def check_for_fork() -> None:
    """Run the cleanups if this process was forked without Python's hooks, and has not run them yet."""
    _cleanups.run_if_forked()
    # A worker that never calls polity must still close its copies of the parent's locks.
    uwsgi.call_in_new_workers(_cleanups.run_if_forked)


class _Sections:
    def __init__(self) -> None:
        self.reset()

    def reset(self) -> None:
        self._changed = threading.Condition()
        self._open_sections = self._pending_forks = 0

    @contextmanager
    def section(self) -> Iterator[None]:
        """Delay forks until the block exits. Several threads may be in such sections at once."""
        changed = self._changed
        with changed:
            changed.wait_for(lambda: not self._pending_forks)
            self._open_sections += 1
        try:
            yield
        finally:
            if changed is self._changed:  # otherwise this is a forked child, whose counters were reset
                with changed:
                    self._open_sections -= 1
                    changed.notify_all()

    def before_fork(self) -> None:
        self._changed.acquire()
        self._pending_forks += 1
        self._changed.wait_for(lambda: not self._open_sections, _LONGEST_DELAY_S)

    def after_fork(self) -> None:
        self._pending_forks -= 1
        self._changed.notify_all()
        self._changed.release()


_sections = _Sections()
no_fork = _sections.section
_cleanups = _Cleanups()
after_fork = _cleanups.add
if hasattr(os, "register_at_fork"):
    os.register_at_fork(
        before=_sections.before_fork,
        after_in_parent=_sections.after_fork,
        after_in_child=_cleanups.mark_clean,
    )
after_fork(_sections.reset)
atexit.register(_cleanups.run_if_forked)  # or the exiting interpreter would close inherited ledgers unsafely
