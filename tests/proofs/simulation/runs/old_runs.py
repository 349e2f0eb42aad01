"""Makes some runs behave like those of 290e780, which mark no tenure and know of no queue."""

from __future__ import annotations

from typing import TYPE_CHECKING

from polity_cli.core.client.session import Session
from polity_cli.roles.run.waiting.waiter import Waiter

if TYPE_CHECKING:
    from collections.abc import Callable

    import pytest


def play_old_runs(patch: pytest.MonkeyPatch, is_old: Callable[[], bool]) -> None:
    """`is_old` says whether the program that runs now is such a run."""
    claim, choose_seat = Session._claim, Waiter.choose_seat
    patch.setattr(Session, "_claim", lambda self, leased: claim(self, leased and not is_old()))
    # A waiter that follows no seats pauses after each failure.
    patch.setattr(Waiter, "choose_seat", lambda *arguments: 1 if is_old() else choose_seat(*arguments))
