"""The table that `polity log` prints."""

from __future__ import annotations

from polity_cli.cli.log import _lines
from polity_cli.consensus.history import entry_of
from polity_cli.consensus.tenure import VACANT, Tenure

ONE = VACANT.filled_by("n1", b"claim--1")
THREE = ONE.emptied(b"claim--2").filled_by("n2", b"claim--3")
FIVE = THREE.transferred("n3", b"claim--5")


def shown(*tenures: Tenure) -> list[str]:
    """The first word of each line, the oldest first. The tenures are given in the order of the log."""
    return [line.split()[0] for line in _lines([entry_of(t, 0, is_chosen=True) for t in tenures])]


def test_missing_terms_have_a_line_but_not_the_one_that_a_transfer_skips() -> None:
    assert shown(FIVE, THREE) == ["3", "5"]
    assert shown(FIVE, ONE) == ["1", "...", "5"]
    assert shown(THREE, ONE) == ["1", "...", "3"]


def test_each_slot_shows_when_it_started_and_how_it_ended() -> None:
    begun = VACANT.filled_by("n1", b"claim--1", "2026-12-21")
    ended = entry_of(begun.emptied(b"claim--2"), 60, is_chosen=True, reason="the command ended with 4")
    first, last = _lines([ended, entry_of(begun, 0, is_chosen=True)])
    assert first.endswith("n1      for the slot 2026-12-21")
    assert "the command ended with 4" in last
