"""Keeps a process small that runs for long."""

from __future__ import annotations

from contextlib import suppress

_M_TRIM_THRESHOLD = -1
_M_ARENA_MAX = -8
_KEPT_BYTES = 128 << 10


def share_memory() -> None:
    """Have threads allocate from common memory, and return to the system what is free at its end.

    By default glibc gives each thread memory of its own, which stays as large as the thread ever needed. That
    is for threads that run at the same time, but only one of them runs Python.
    """
    import ctypes

    mallopt = getattr(ctypes.CDLL(None), "mallopt", None)  # musl has none
    if mallopt is not None:
        mallopt(_M_ARENA_MAX, 1)
        mallopt(_M_TRIM_THRESHOLD, _KEPT_BYTES)


def return_memory() -> None:
    """Return to the system what glibc has free between blocks that are in use."""
    import ctypes

    with suppress(AttributeError):
        ctypes.pythonapi.malloc_trim(0)
