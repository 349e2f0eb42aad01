"""Tells what a machine lacks when an operation fails for want of memory, files, processes or disk space.

Such a failure can happen anywhere, even during an import, and is no bug.
"""

import errno
import os
import sys
import threading

from polity_cli.errors import Unfit

_MEMORY = "not enough memory", "free some, or raise the limit: ulimit -v, or MemoryMax= of the service"
_FILES = "too many open files", "raise the limit: ulimit -n, or LimitNOFILE= of the service"
_TASKS = (
    "no other process or thread can be started",
    "free memory, or raise the limits: ulimit -u and -v, or TasksMax= and MemoryMax= of the service",
)
_DISK = "the disk is full", "free some space"
_OF_NUMBER = {
    errno.ENOMEM: _MEMORY,
    errno.EMFILE: _FILES,
    errno.ENFILE: _FILES,
    errno.EAGAIN: _TASKS,
    errno.ENOSPC: _DISK,
    errno.EDQUOT: _DISK,
}
# Python raises these errors without an errno.
_OF_TEXT = {
    "can't start new thread": _TASKS,
    "Too many open files": _FILES,
    "Cannot allocate memory": _MEMORY,
    "failed to map segment": _MEMORY,
}


def shortage(error: BaseException) -> Unfit | None:
    """Return an error that names what was lacking; None if `error` has another reason."""
    found = _MEMORY if isinstance(error, MemoryError) else None
    if isinstance(error, OSError):
        found = _OF_NUMBER.get(error.errno or 0)
    elif isinstance(error, RuntimeError | ImportError):
        found = next((lack for text, lack in _OF_TEXT.items() if text in str(error)), None)
    if found is None:
        return None
    what, hint = found
    name = getattr(error, "filename", None)
    return Unfit(f"{what}: {name}" if name and found is _DISK else what, hint=hint)


def end_on_shortage() -> None:
    """Have a shortage in any thread end the process, which its service manager then starts again.

    Without this, a service would go on without one of its parts.
    """
    otherwise = threading.excepthook

    def end(failed: threading.ExceptHookArgs) -> None:
        lack = None if failed.exc_value is None else shortage(failed.exc_value)
        if lack is None:
            otherwise(failed)
            return
        if sys.stderr is not None:
            os.write(2, f"polity: {lack}\n  {lack.hint}\n".encode())
        os._exit(lack.exit_code)

    threading.excepthook = end
