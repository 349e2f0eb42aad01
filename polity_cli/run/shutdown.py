"""Tells a shutdown of the machine from any other SIGTERM."""

import signal

from polity_cli.run import reasons
from polity_cli.run.work import Ended
from polity_cli.system import systemd

_ASK_S = 1.0
"""The role is given back only after systemd's answer, which usually takes milliseconds."""


def with_stop_cause(ended: Ended) -> Ended:
    if ended.stopped_by == signal.SIGTERM and systemd.is_running() and systemd.is_shutting_down(_ASK_S):
        return ended._replace(stop_cause=reasons.stopped_at_shutdown(ended.code))
    return ended
