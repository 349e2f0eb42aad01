"""Recognizes errors that mean the machine has run out of memory, file descriptors, processes or disk space.

Such an error can occur anywhere, even during an import, and is not a bug.
"""

import errno
import os
import sys
import threading

from polity_cli.errors import Unfit

_MEMORY = "not enough memory", "free some memory, or raise the limit: ulimit -v, or MemoryMax= of the service"
_FILES = "too many open files", "raise the limit: ulimit -n, or LimitNOFILE= of the service"
_TASKS = (
    "no other process or thread can be started",
    "free memory, or raise the limits: ulimit -u and -v, or TasksMax= and MemoryMax= of the service",
)
_DISK = "the disk is full", "free some space"
_BY_ERRNO = {
    errno.ENOMEM: _MEMORY,
    errno.EMFILE: _FILES,
    errno.ENFILE: _FILES,
    errno.EAGAIN: _TASKS,
    errno.ENOSPC: _DISK,
    errno.EDQUOT: _DISK,
}
# Python raises these errors without an errno.
_BY_MESSAGE = {
    "can't start new thread": _TASKS,
    "Too many open files": _FILES,
    "Cannot allocate memory": _MEMORY,
    "failed to map segment": _MEMORY,
}


def shortage(error: BaseException) -> Unfit | None:
    """Return an error that names the exhausted resource, or None if `error` has another cause."""
    exhausted = _MEMORY if isinstance(error, MemoryError) else None
    if isinstance(error, OSError):
        exhausted = _BY_ERRNO.get(error.errno or 0)
    elif isinstance(error, RuntimeError | ImportError):
        exhausted = next((resource for text, resource in _BY_MESSAGE.items() if text in str(error)), None)
    if exhausted is None:
        return None
    message, hint = exhausted
    name = getattr(error, "filename", None)
    return Unfit(f"{message}: {name}" if name and exhausted is _DISK else message, hint=hint)


def end_on_shortage() -> None:
    """Make the process exit when a thread dies of a shortage, so that its service manager restarts it.

    Otherwise the service would keep running without that thread.
    """
    previous_hook = threading.excepthook

    def excepthook(failed: threading.ExceptHookArgs) -> None:
        error = None if failed.exc_value is None else shortage(failed.exc_value)
        if error is None:
            previous_hook(failed)
            return
        if sys.stderr is not None:
            os.write(2, f"polity: {error}\n  {error.hint}\n".encode())
        os._exit(error.exit_code)

    threading.excepthook = excepthook
