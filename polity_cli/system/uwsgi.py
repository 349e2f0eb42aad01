"""Supports running inside uWSGI, which forks its workers from C.

Everything is read from the `uwsgi` module, which the server creates before it loads the application.
"""

import os
import sys
from collections.abc import Callable
from typing import Any

_own_hook: Callable[[], None] | None = None


def _server() -> Any:
    """Return uWSGI's module, or None in any other program, also one that has a mock of that name."""
    module = sys.modules.get("uwsgi")
    return module if isinstance(getattr(module, "has_threads", None), int) else None


def will_fork() -> bool:
    """Return whether uWSGI will fork workers from this process, without warning it."""
    server = _server()
    if server is None or server.worker_id():
        return False
    master_pid = server.masterpid()
    return bool(master_pid == os.getpid() if master_pid else server.numproc > 1)


def check_background_work(what: str, warn: Callable[[str], object]) -> None:
    """Warn if `what` starts before the fork."""
    if will_fork():
        warn(
            f"{what} was created before uWSGI forks, so the workers will not run it, and a new worker can "
            "hang; add `lazy-apps = true` to uWSGI's configuration"
        )


def call_in_new_workers(function: Callable[[], object]) -> None:
    """Have uWSGI call `function` after each fork, before the application's own `post_fork_hook`.

    There is only one such hook, and `uwsgidecorators` replaces it on import. So call this again whenever the
    process may have opened something, and do not rely on it alone.
    """
    global _own_hook
    if not will_fork():
        return
    server = _server()
    previous = getattr(server, "post_fork_hook", None)
    if previous is not None and previous is _own_hook:
        return

    def hook() -> None:
        function()
        if previous is not None:
            previous()

    server.post_fork_hook = _own_hook = hook
