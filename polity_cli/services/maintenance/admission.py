"""Marks a node as drained, unless `node_checks.py` objects. This is the first phase of a drain.

Two concurrent drains may both pass the checks and both write their marks. A drain therefore repeats the
checks after writing its mark. If they now fail, it *steps back*: it removes the mark and tries again later.
"""

from collections.abc import Mapping

from polity_cli.core.client.session import Session
from polity_cli.core.consensus.drain_marks import drained_in, mark_of
from polity_cli.core.consensus.operation import Purpose, Verdict
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.core.operations.active_roles import read_active
from polity_cli.core.operations.drains import is_drained
from polity_cli.services.maintenance.node_checks import NodeChecks, check_no_pin_on
from polity_cli.services.maintenance.retry_loop import Obstacle, operation_deadline, tenure_or_raise
from polity_cli.services.maintenance.rollback import remove_mark


class DrainAdmission:
    """Writes the drain mark of `node`. If `reason` is empty, the reason of an earlier drain is kept."""

    def __init__(self, node: str, reason: str, checks: NodeChecks, *, force: bool) -> None:
        self.reason = reason
        self.own_term = 0
        """The term in which this drain wrote the mark. A later drain of the node starts a new term."""
        self.is_withdrawn = False
        self._node = node
        self._mark = mark_of(node)
        self._checks = checks
        self._force = force
        self._created_term = 0
        """The term in which this drain created the mark, or 0 if it has not created one."""
        self._undo_reason: Obstacle | None = None
        """The reason why this drain has to remove the mark that it created."""

    @property
    def is_repeated(self) -> bool:
        """Whether an earlier drain had marked the node already."""
        return self.own_term != self._created_term

    def write_drain_mark(self, session: Session) -> Obstacle | None:
        """Write the mark in a new term, so that no other drain of this node can roll it back."""
        tenures = read_active(session, operation_deadline())
        earlier = drained_in(tenures).get(self._node)
        check_no_pin_on(session, self._node, tenures)
        if earlier is None:
            if not self._force and (obstacle := self._checks.obstacle_to_drain(session, tenures)):
                return obstacle
        elif earlier.term == self._created_term:
            return self._undo_if_checks_fail(session, tenures)
        elif not self.reason:
            log = session.tenures(self._mark, current=earlier, limit=1, deadline=operation_deadline())
            self.reason = log[0].reason if log else ""
        return self._create_mark(session)

    def withdraw(self, session: Session) -> None:
        """Remove the mark because a service is pinned, unless another drain created it or took it over."""
        if self._created_term:
            remove_mark(session, self._node, "a service was pinned at the same time", self._created_term)
        self.is_withdrawn = not is_drained(session, self._node, operation_deadline())

    def _create_mark(self, session: Session) -> Obstacle | None:
        outcome = session.elect(
            self._mark, as_node=self._node, reason=self.reason, deadline=operation_deadline()
        )
        tenure = tenure_or_raise(session, Purpose.ELECT, self._mark, outcome)
        if outcome.verdict is not Verdict.WON:
            return self._start_own_term(session, tenure)
        self._created_term = tenure.term
        self.own_term = tenure.term
        self._undo_reason = None
        return self._undo_if_checks_fail(session, read_active(session, operation_deadline()))

    def _start_own_term(self, session: Session, earlier: Tenure) -> Obstacle | None:
        outcome = session.transfer(
            self._mark,
            self._node,
            term=earlier.term,
            anew=True,
            reason=self.reason,
            deadline=operation_deadline(),
        )
        self.own_term = tenure_or_raise(session, Purpose.TRANSFER, self._mark, outcome).term
        if outcome.verdict is not Verdict.TRANSFERRED:
            return Obstacle(f"somebody else is draining or undraining {self._node}")
        return None

    def _undo_if_checks_fail(self, session: Session, tenures: Mapping[str, Tenure]) -> Obstacle | None:
        """Repeat the checks. If they fail, remove the new mark and return the obstacle.

        A removal with an unknown outcome is always completed, or it could still take effect later.
        """
        if not self._force and self._undo_reason is None:
            self._undo_reason = self._checks.obstacle_to_drain(session, tenures)
        if self._undo_reason is not None:
            remove_mark(session, self._node, "another node was drained at the same time", self._created_term)
        return self._undo_reason
