"""Defines, in one table, whether each objection makes a command refuse, wait or warn."""

from collections.abc import Iterable
from enum import Enum, IntEnum
from typing import NamedTuple

from polity_cli.monitoring.view.objections import Concern, Objection


class Operation(IntEnum):
    """The commands that move or stop a service. Each value is a column of the table."""

    TRANSFER = 0
    DRAIN = 1
    REBALANCE = 2
    PAUSE = 3
    PIN = 4
    """A pin that keeps a service where it is."""
    DISK_PIN = 5
    """A pin of a service that is down, which mounts its disk on a target."""


class Handling(Enum):
    REFUSE = "refuse"
    """A rebalance skips that service or target, and continues with the others."""
    WAIT = "wait"
    WARN = "warn"
    IGNORE = "ignore"


REFUSE, WAIT, WARN, IGNORE = Handling.REFUSE, Handling.WAIT, Handling.WARN, Handling.IGNORE

# A drain, a pause and a pin have no target. The first two take a blocked role like any other, and then wait
# for its work lock, because a view cannot prove that a service has stopped. A rebalance accepts an unknown
# target because it asks every target to confirm before the move.
# fmt: off
_TABLE = {
    #                          transfer drain   rebalance pause   pin     disk pin
    Concern.PINNED:           (REFUSE,  REFUSE, REFUSE,   REFUSE, IGNORE, IGNORE),
    Concern.BLOCKED:          (WARN,    IGNORE, REFUSE,   IGNORE, WARN,   WAIT),
    Concern.JOB_RUNNING:      (REFUSE,  WAIT,   REFUSE,   REFUSE, IGNORE, IGNORE),
    Concern.ONLY_COPY:        (WARN,    WAIT,   REFUSE,   IGNORE, IGNORE, IGNORE),
    Concern.OUT_OF_SYNC:      (WARN,    WARN,   WARN,     IGNORE, IGNORE, IGNORE),
    Concern.TARGET_DRAINED:   (REFUSE,  IGNORE, REFUSE,   IGNORE, IGNORE, REFUSE),
    Concern.TARGET_ABSENT:    (REFUSE,  IGNORE, REFUSE,   IGNORE, IGNORE, REFUSE),
    Concern.TARGET_UNFIT:     (REFUSE,  IGNORE, REFUSE,   IGNORE, IGNORE, REFUSE),
    Concern.TARGET_SUSPECT:   (WARN,    IGNORE, REFUSE,   IGNORE, IGNORE, IGNORE),
    Concern.TARGET_UNKNOWN:   (WARN,    IGNORE, IGNORE,   IGNORE, IGNORE, REFUSE),
    Concern.TARGET_LACKS_JOB: (WARN,    IGNORE, REFUSE,   IGNORE, IGNORE, IGNORE),
}
# fmt: on


class Ruling(NamedTuple):
    """The objections to a command, sorted by what the command does about them."""

    refusals: list[Objection]
    waits: list[Objection]
    warnings: list[Objection]


def ruling(
    operation: Operation, objections: Iterable[Objection], *, force: bool = False, wait_for_jobs: bool = False
) -> Ruling:
    """Sort `objections` by how the table says that `operation` handles them.

    With `force`, a command warns instead of refusing or waiting, except that it still refuses a pinned
    service. With `wait_for_jobs`, it waits for a running job.
    """
    by_handling: dict[Handling, list[Objection]] = {handling: [] for handling in Handling}
    for objection in objections:
        handling = _TABLE[objection.concern][operation]
        if wait_for_jobs and objection.concern is Concern.JOB_RUNNING:
            handling = WAIT
        elif force and handling is not IGNORE and objection.concern is not Concern.PINNED:
            handling = WARN
        by_handling[handling].append(objection)
    return Ruling(by_handling[REFUSE], by_handling[WAIT], by_handling[WARN])
