"""Tracks a pending change for the supervisor, and carries out what `rules/changes.py` decides about it."""

from concurrent.futures import Future
from functools import partial

from polity_cli.services.units.supervisor.node import NodeParts
from polity_cli.services.units.supervisor.rules.decision import Decision
from polity_cli.services.units.supervisor.rules.facts import ChangeFacts
from polity_cli.system.clock import boottime_s
from polity_cli.system.log import logger


class ChangeWatcher:
    def __init__(self, node: NodeParts) -> None:
        self._node = node
        self._rollback: Future[None] | None = None
        self._facts: ChangeFacts | None = None
        if change := node.change:
            self._facts = ChangeFacts(
                boottime_s(), tuple(change.added_units), change.must_stay_healthy, bool(change.adopted)
            )

    def facts(self) -> ChangeFacts | None:
        """Return the pending change, or None if the normal rules apply."""
        # A successful rollback replaces this program, so one that has returned has failed.
        if self._rollback is not None and self._rollback.done():
            return None
        if self._facts is not None and self._facts.is_adoption:
            return self._facts._replace(is_add_waiting=self._node.control.is_add_waiting())
        return self._facts

    def follow(self, decision: Decision) -> None:
        """Keep the change or begin its rollback, if the decision says so. Never waits."""
        node = self._node
        if self._facts is None or self._rollback is not None:
            return
        if decision.keeps_change:
            self._facts = None
            node.control.keep_change()
            node.waker.wake()
        elif (failure := decision.rolls_back) and not self._facts.failure:
            self._facts = self._facts._replace(since_s=boottime_s(), failure=failure)
            if self._facts.is_adoption:
                logger.error("the adoption of %s has failed: %s", node.spec.role, failure)
            else:
                logger.error("rolling back the change to %s: %s", node.spec.role, failure)
                self._rollback = node.in_background("rollback", partial(node.control.roll_back, failure))
