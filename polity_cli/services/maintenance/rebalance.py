"""Implements `polity rebalance`: read the layout, plan the moves, and move one service at a time.

`layout.py` and `balance.py` do the first two steps. No state is stored, so an interrupted rebalance can
simply be run again. If the target of a move dies, another standby takes over automatically (`move.py`).
"""

from collections import Counter
from contextlib import suppress
from functools import partial
from typing import NamedTuple

from polity_cli.core.client.session import Session
from polity_cli.core.consensus.operation import Purpose, Verdict
from polity_cli.core.transport.port import ANSWER_S
from polity_cli.errors import BadInput, NoQuorum, Pinned, SerfError
from polity_cli.hints import WAIT_LONGER
from polity_cli.monitoring.view.objections import objections
from polity_cli.monitoring.view.policy import Operation, ruling
from polity_cli.monitoring.view.reader import read_view
from polity_cli.monitoring.view.view import View
from polity_cli.services.maintenance import balance
from polity_cli.services.maintenance.arrival import TargetStartup, reporting_nodes, wait_until_up
from polity_cli.services.maintenance.balance import Move
from polity_cli.services.maintenance.confirmation import StandbyConfirmation, ask_to_renew
from polity_cli.services.maintenance.layout import Layout
from polity_cli.services.maintenance.move import move_service
from polity_cli.services.maintenance.pin_checks import unless_pinned
from polity_cli.services.maintenance.refusals import warning
from polity_cli.services.maintenance.retry_loop import (
    Obstacle,
    RetryLoop,
    operation_deadline,
    tenure_or_raise,
)

_REASON = "moved by `polity rebalance`"
_WAIT_OR_REPEAT_HINT = WAIT_LONGER + "; repeating the command is safe"
_MAX_TERMS_PER_START = 2
"""The number of terms that one start can span.

A run that receives a role starts a term of its own. Any later term belongs to another start.
"""


class SeatMove(NamedTuple):
    seat: str
    source: str
    target: str
    is_preferred_node: bool


class _PendingMove(NamedTuple):
    """A move that was requested while its seat was in `term`."""

    move: SeatMove
    term: int
    view: View


class Rebalance:
    """Plans and performs a rebalance.

    `moves` lists the completed moves, or the planned ones after `preview`. `load` is the resulting number of
    seats on each node.
    """

    def __init__(self) -> None:
        self.moves: list[SeatMove] = []
        self.load: Counter[str] = Counter()
        self.notes: dict[str, str] = {}
        """Why each seat cannot move, or cannot reach its preferred node."""
        self.doubts: list[str] = []
        """Warnings about objections that did not prevent a move, and results that could not be verified."""
        self._plan: list[Move] = []
        self._confirmations: dict[Move, StandbyConfirmation] = {}
        self._pending_move: _PendingMove | None = None
        self._awaited_terms: dict[str, int] = {}
        """The term in which each seat was first seen to start."""

    def preview(self, session: Session) -> None:
        """Plan the moves without performing them. Raises PolityError."""
        layout = self._read_layout(session)
        for move in balance.plan(layout.options, layout.staying):
            self.moves.append(_seat_move(layout, move))
            self._warn(layout.view, self.moves[-1])
            self.load[move.source] -= 1
            self.load[move.target] += 1

    def run(self, retry_loop: RetryLoop) -> None:
        """Perform all moves. Raises PolityError, for example if a service fails on its new node."""
        retry_loop.until(self._begin_next_move)
        while self._pending_move is not None:
            move, term, view = self._pending_move
            self._warn(view, move)
            startup = TargetStartup(move.seat, term, [move.target], reporting_nodes(view, move.seat))
            wait_until_up(retry_loop, startup, move.target, move.source)
            if startup.doubt:
                self.doubts.append(startup.doubt)
            self.moves.append(move)
            self._pending_move = None
            retry_loop.until(self._begin_next_move)

    def _warn(self, view: View, move: SeatMove) -> None:
        result = ruling(Operation.REBALANCE, objections(view, move.seat, move.target))
        self.doubts += map(warning, result.warnings)

    def _read_layout(self, session: Session) -> Layout:
        """Read the layout. No seat moves twice, so the command ends even if others keep changing things."""
        layout = Layout(read_view(session, fresh_s=ANSWER_S), settled={move.seat for move in self.moves})
        self.load = layout.load
        self.notes = layout.notes
        return layout

    def _begin_next_move(self, session: Session) -> Obstacle | None:
        """Start the next move, if there is one, and record it in `_pending_move`."""
        if self._has_transfer_taken_effect(session):
            return None
        layout = self._read_layout(session)
        # Keep the existing plan if possible, so that the moves match those shown by a dry run.
        if not (self._plan and layout.allows(self._plan[0])):
            self._plan = balance.plan(layout.options, layout.staying)
        if obstacle := self._starting_service_obstacle(layout):
            return obstacle
        if self._plan:
            return self._start_move(session, layout, self._plan[0])
        self._pending_move = None
        if self.moves:
            _wake_successors(session, layout)
        return None

    def _has_transfer_taken_effect(self, session: Session) -> bool:
        """Return whether the term of a transfer with an unknown outcome has ended.

        Until then, the transfer may still take effect.
        """
        if self._pending_move is None:
            return False
        move, term, _ = self._pending_move
        if session.tenure_of(move.seat, deadline=operation_deadline()).term == term:
            return False
        self._plan = []
        return True

    def _starting_service_obstacle(self, layout: Layout) -> Obstacle | None:
        """Return an obstacle while any service is starting, for example after an interrupted rebalance.

        A service that keeps failing and restarting is not waited for.
        """
        for seat in layout.starting:
            tenure = layout.view.tenure(seat)
            if tenure.term <= self._awaited_terms.setdefault(seat, tenure.term) + _MAX_TERMS_PER_START:
                self._plan = []
                return Obstacle(f"{seat} is starting on {tenure.holder}", hint=_WAIT_OR_REPEAT_HINT)
        return None

    def _start_move(self, session: Session, layout: Layout, move: Move) -> Obstacle | None:
        seat = layout.seat_of(move)
        confirmation = self._confirmations.setdefault(move, StandbyConfirmation(seat, only=move.target))
        if not confirmation.poll_for_ready_standby(session, layout.view):
            return Obstacle(f"{seat} {confirmation.obstacle}", hint=_WAIT_OR_REPEAT_HINT)
        term = layout.view.tenure(seat).term
        self._pending_move = _PendingMove(_seat_move(layout, move), term, layout.view)
        transfer = partial(move_service, session, to=move.target, term=term, reason=_REASON)
        try:
            outcome = unless_pinned(session, transfer)(seat, deadline=operation_deadline(), retry=False)
        except (Pinned, BadInput) as refusal:  # The service was just pinned, or the target has failed.
            self._pending_move = None
            return Obstacle(str(refusal), hint=_WAIT_OR_REPEAT_HINT)
        tenure_or_raise(session, Purpose.TRANSFER, seat, outcome)
        if outcome.verdict is not Verdict.TRANSFERRED:
            self._pending_move = None
            return Obstacle(f"{seat} is moving between nodes", hint=_WAIT_OR_REPEAT_HINT)
        self._plan.remove(move)
        return None


def _seat_move(layout: Layout, move: Move) -> SeatMove:
    is_preferred_node = move.target == layout.options[move.role].preferred_node
    return SeatMove(layout.seat_of(move), move.source, move.target, is_preferred_node)


def _wake_successors(session: Session, layout: Layout) -> None:
    """Ask the standbys to reorder themselves for the new layout immediately
    (`roles/run/waiting/spread.py`).
    """
    with suppress(NoQuorum, SerfError):
        for role in layout.roles:
            ask_to_renew(session, role)
