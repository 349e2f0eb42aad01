"""Gives every Python process with this folder in its PYTHONPATH a wrong wall clock.

The file `STATE.clock`, beside the state directory of the node, has the error in seconds. It is read at each
use, so a test can step the clock of one node while its processes run. Monotonic clocks stay right.
"""

import datetime as datetimes
import os
import time

_FILE = os.environ.get("POLITY_STATE_DIR", "/nowhere") + ".clock"
_time, _gmtime, _localtime, _strftime = time.time, time.gmtime, time.localtime, time.strftime
_clock_gettime = time.clock_gettime


def _off_s() -> float:
    try:
        with open(_FILE, encoding="ascii") as file:
            return float(file.read() or "0")
    except FileNotFoundError:
        return 0.0


def _now() -> float:
    return _time() + _off_s()


class _DateTime(datetimes.datetime):
    @classmethod
    def now(cls, tz: datetimes.tzinfo | None = None) -> _DateTime:
        return cls.fromtimestamp(_now(), tz)


def _install() -> None:
    patches = {
        "time": _now,
        "time_ns": lambda: int(_now() * 1e9),
        "gmtime": lambda at=None: _gmtime(_now() if at is None else at),
        "localtime": lambda at=None: _localtime(_now() if at is None else at),
        "strftime": lambda text, at=None: _strftime(text, _localtime(_now()) if at is None else at),
        "clock_gettime": lambda which: _now() if which == time.CLOCK_REALTIME else _clock_gettime(which),
    }
    for name, patch in patches.items():
        # Like the built-in functions, these must not bind as methods: `logging` keeps one in a class.
        setattr(time, name, staticmethod(patch))
    datetimes.datetime = _DateTime


_install()
