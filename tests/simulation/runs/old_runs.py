"""Makes some runs behave like those of 290e780, which mark no tenure and know of no queue."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from polity_cli.client.session import Session
from polity_cli.run.waiter import Waiter

if TYPE_CHECKING:
    from collections.abc import Callable

    import pytest

    from polity_cli.errors import PolityError


def play_old_runs(patch: pytest.MonkeyPatch, is_old: Callable[[], bool]) -> None:
    """`is_old` says whether the program that runs now is such a run."""
    claim, await_turn, after_failure = Session._claim, Waiter.await_turn, Waiter.after_failure

    def pause(self: Waiter, why: PolityError, *rest: Any, has_role: bool = False) -> None:
        if is_old():
            self._pause(may_give_way=False)
        else:
            after_failure(self, why, *rest, has_role=has_role)

    patch.setattr(Session, "_claim", lambda self, leased: claim(self, leased and not is_old()))
    patch.setattr(Waiter, "await_turn", lambda *arguments: is_old() or await_turn(*arguments))
    patch.setattr(Waiter, "after_failure", pause)
