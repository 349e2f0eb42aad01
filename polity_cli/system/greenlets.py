"""Supports running under gevent, whose monkey-patching turns threads into greenlets.

gevent may patch after polity was imported. So modules fetch `threading.Lock`, `select.poll` and
`time.sleep` when they use them, and never block while they hold a lock that was made at import.
"""

import os
import select
import sys
from collections.abc import Callable
from typing import Any

from polity_cli.errors import BadConfiguration
from polity_cli.system.forks import after_fork

_running: set[Any] = set()
_inherited: list[Any] = []


def refuse_eventlet() -> None:
    """Raise BadConfiguration if eventlet has removed `select.poll`, which every connection needs."""
    if "eventlet" in sys.modules and not hasattr(select, "poll"):
        raise BadConfiguration(
            "polity does not work with eventlet's monkey patching",
            hint="use gevent, threads or asyncio instead",
        )


def native_poll() -> select.poll:
    """Return an unpatched poll object, for non-blocking use only. gevent's version lacks POLLRDHUP."""
    monkey = sys.modules.get("gevent.monkey")
    poll: Callable[[], select.poll] = monkey.get_original("select", "poll") if monkey else select.poll
    return poll()


def run_until_fork(pid: int, function: Callable[..., object], *args: object) -> None:
    """Run `function` as the body of a thread, but only in process `pid`.

    Unlike a real thread, a greenlet would survive a fork and keep renewing leases in the child.
    """
    gevent = sys.modules.get("gevent")
    if gevent is None or (greenlet := gevent.getcurrent()).parent is None:
        function(*args)
        return
    _running.add(greenlet)
    try:
        if pid == os.getpid():
            function(*args)
        else:  # the process forked before the greenlet started
            _inherited.append(greenlet)
    finally:
        while greenlet in _inherited:  # `threading` no longer tracks this thread, and would fail on its exit
            gevent.get_hub().switch()
        _running.discard(greenlet)


def _kill_inherited() -> None:
    while _running:
        gevent = sys.modules["gevent"]
        if (greenlet := _running.pop()) is not gevent.getcurrent():
            _inherited.append(greenlet)
            gevent.kill(greenlet)


after_fork(_kill_inherited)
