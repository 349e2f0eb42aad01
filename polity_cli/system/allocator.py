"""Keeps a long-running process small."""

import ctypes
from contextlib import suppress

_LIBC = ctypes.CDLL(None)


def release_free_memory() -> None:
    """Return the heap's free pages to the kernel. By itself, glibc returns only those at its end."""
    with suppress(AttributeError):  # another C library
        _LIBC.malloc_trim(0)
