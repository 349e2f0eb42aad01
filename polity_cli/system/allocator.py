"""Keeps a process with many threads small."""

import ctypes
from contextlib import suppress

_LIBC = ctypes.CDLL(None)
_M_ARENA_MAX = -8


def use_one_heap() -> None:
    """Let later threads share the main heap; see mallopt(3).

    glibc gives them their own, each of which keeps its freed memory. Under the GIL, that gains no speed.
    """
    with suppress(AttributeError):  # another C library
        _LIBC.mallopt(_M_ARENA_MAX, 1)


def release_free_memory() -> None:
    """Return the heap's free pages to the kernel. By itself, glibc returns only those at its end."""
    with suppress(AttributeError):  # another C library
        _LIBC.malloc_trim(0)
