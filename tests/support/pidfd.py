"""pidfd_open(2), which some builds of Python lack."""

import ctypes
import os

_PIDFD_OPEN = 434


def pidfd_open(pid):
    """A descriptor that becomes readable when the process has ended."""
    fd = ctypes.CDLL(None, use_errno=True).syscall(_PIDFD_OPEN, pid, 0)
    if fd < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return fd
