"""Finds the unplanned stops of a service in the log of its role."""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from polity_cli.core.consensus.endings import Ending
from polity_cli.core.consensus.history import HistoryEntry, missing
from polity_cli.core.consensus.tenure import PAUSED


class WorkInterruption(NamedTuple):
    """An unplanned stop of a service.

    `at` is the Unix time at which the voters logged it. The service may have stopped long before that.
    """

    node: str | None
    """The node that was running the service, or None if that term is missing from the log."""
    at: int
    reason: str
    ending: Ending
    successor: HistoryEntry | None
    """The tenure in which the service resumed. None while the role is vacant, or if it was paused."""


def interruptions(log: Sequence[HistoryEntry]) -> Iterator[WorkInterruption]:
    """Yield the interruptions, oldest first. `log` is newest first."""
    for index in reversed(range(len(log) - 1)):
        end = log[index]
        before = log[index + 1]
        if end.ending.is_unplanned:
            node = None if missing([end, before]) else before.holder
            yield WorkInterruption(node, end.at, end.reason, end.ending, _first_holder(log[: index + 1]))


def _first_holder(log: Sequence[HistoryEntry]) -> HistoryEntry | None:
    for entry in reversed(log):
        if entry.holder is not None:
            return None if entry.holder == PAUSED else entry
    return None
