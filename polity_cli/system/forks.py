"""Delays forks while another thread opens or closes descriptors that a child must not keep.

A child can close only the descriptors that their owner has recorded.
"""

import os
import threading
from collections.abc import Iterator
from contextlib import contextmanager

_LONGEST_DELAY_S = 2.0
"""Limits the delay, because a disk may hang, or a signal handler may fork inside its own thread's section."""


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
if hasattr(os, "register_at_fork"):
    os.register_at_fork(
        before=_sections.before_fork, after_in_parent=_sections.after_fork, after_in_child=_sections.reset
    )
