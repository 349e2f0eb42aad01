"""Prevents users' commands from inheriting the priority that `precedence_units.py` gives to polity."""

import os
from collections.abc import Callable
from contextlib import suppress

VARIABLE = "POLITY_PRECEDENCE"
"""Set in polity's units. Without it a priority is the user's choice, as in `nice -n -5 polity run`."""
_OOM_SCORE = "/proc/self/oom_score_adj"


def give_up() -> None:
    """Reset this child's nice value and OOM score. Takes no lock, so it is safe between fork and exec."""
    if not os.environ.get(VARIABLE):
        return
    with suppress(OSError):
        if os.getpriority(os.PRIO_PROCESS, 0) < 0:
            os.setpriority(os.PRIO_PROCESS, 0, 0)
    with suppress(OSError), open(_OOM_SCORE, "r+b", buffering=0) as score:
        if int(score.read()) < 0:
            score.seek(0)
            score.write(b"0\n")


def before_exec() -> Callable[[], None] | None:
    """Return the `preexec_fn` for a user's command. With None, `subprocess` starts it more quickly."""
    return give_up if os.environ.get(VARIABLE) else None
