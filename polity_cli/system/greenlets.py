"""Supports running under gevent, whose monkey-patching turns threads into greenlets.

gevent may patch after polity was imported. So modules fetch `threading.Lock`, `select.poll` and
`time.sleep` when they use them, and never block while they hold a lock that was made at import.
"""

import os
import select
import sys
from collections.abc import Callable
from typing import Any

_running: set[Any] = set()
_inherited: list[Any] = []


def native_poll() -> "select.poll":
    """For a poll that does not wait. gevent's replacement knows no POLLRDHUP."""
    monkey = sys.modules.get("gevent.monkey")
    poll: Callable[[], select.poll] = monkey.get_original("select", "poll") if monkey else select.poll
    return poll()


def run_until_fork(pid: int, function: Callable[..., object], *args: object) -> None:
    """The body of a thread of process `pid`. A greenlet would survive a fork, and go on renewing."""
    gevent = sys.modules.get("gevent")
    if gevent is None or (greenlet := gevent.getcurrent()).parent is None:
        function(*args)
        return
    _running.add(greenlet)
    try:
        if pid == os.getpid():
            function(*args)
        else:  # the fork came before the greenlet's first step
            _inherited.append(greenlet)
    finally:
        while greenlet in _inherited:  # `threading` has forgotten this thread, and would fail at its end
            gevent.get_hub().switch()
        _running.discard(greenlet)


def _end_inherited() -> None:
    while _running:
        gevent = sys.modules["gevent"]
        if (greenlet := _running.pop()) is not gevent.getcurrent():
            _inherited.append(greenlet)
            gevent.kill(greenlet)


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_end_inherited)
