"""Keeps a process with many threads small."""

import ctypes
from contextlib import suppress

_M_ARENA_MAX = -8


def use_one_heap() -> None:
    """Let later threads share the main heap; see mallopt(3).

    glibc gives them their own, each of which keeps its freed memory. Under the GIL, that gains no speed.
    """
    with suppress(AttributeError):  # another C library
        ctypes.CDLL(None).mallopt(_M_ARENA_MAX, 1)
