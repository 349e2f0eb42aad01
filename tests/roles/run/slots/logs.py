"""Builds the log of a job's role."""

from polity_cli.core.consensus.history import HistoryEntry, entry_of
from polity_cli.core.consensus.tenure import VACANT


def log(*ends: tuple[str, str], is_held: bool = False) -> list[HistoryEntry]:
    """The tenures of n1 for these slots, each with the reason of its end, the newest first."""
    found, last = [], VACANT
    for at, (slot, reason) in enumerate(ends):
        held = last.filled_by("n1", b"claim--1", slot)
        last = held.emptied(b"claim--2")
        found += [
            entry_of(held, at * 100, is_chosen=True),
            entry_of(last, at * 100 + 60, is_chosen=True, reason=reason),
        ]
    return found[::-1][is_held:]
