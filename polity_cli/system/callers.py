"""Determines whether the function that entered a context manager is still running in this thread.

Comparing threads is not enough. A pool thread may enter a context manager for one request and then serve the
next, while another thread exits that context manager.
"""

import sys
from collections.abc import Iterator
from inspect import CO_GENERATOR
from types import FrameType

_ENTRY_FUNCTIONS = ("__enter__", "enter_context", "acquire")
"""Functions with these names enter a context manager on behalf of their caller."""


class Callers:
    """Records the frame that is calling into the module `skipping`, and its `contextmanager` wrappers."""

    def __init__(self, *, skipping: str) -> None:
        self._instruction_offsets: dict[FrameType, int] = {}
        for frame in _stack(sys._getframe(1)):
            if frame.f_globals.get("__name__") == skipping or _is_entering(frame):
                continue
            self._instruction_offsets[frame] = frame.f_lasti
            if not (frame.f_code.co_flags & CO_GENERATOR and _is_entering(frame.f_back)):
                break

    def is_caller_still_running(self) -> bool:
        """Return whether a recorded frame is on the current stack, at a different instruction.

        This excludes the loop of a thread pool, which always calls from the same instruction.
        """
        return any(
            self._instruction_offsets.get(frame, frame.f_lasti) != frame.f_lasti
            for frame in _stack(sys._getframe(1))
        )


def _is_entering(frame: FrameType | None) -> bool:
    return frame is not None and frame.f_code.co_name in _ENTRY_FUNCTIONS


def _stack(frame: FrameType | None) -> Iterator[FrameType]:
    while frame is not None:
        yield frame
        frame = frame.f_back
