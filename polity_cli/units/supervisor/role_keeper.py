"""Renews the role of a tie. Under a pin it also takes the role back, because the work cannot follow the role.

Only earlier versions move a pinned role: their standbys take it over when its lease ends.
"""

from concurrent.futures import Future
from contextlib import suppress
from functools import partial
from math import inf

from polity_cli.consensus.operation import Verdict
from polity_cli.consensus.tenure import Tenure
from polity_cli.errors import PolityError
from polity_cli.run.held_role import HeldRole
from polity_cli.run.holder import Order
from polity_cli.run.job import QUERY_TIMEOUT_S
from polity_cli.run.renewals import Renewals
from polity_cli.system.clock import Deadline, boottime_s
from polity_cli.system.log import logger
from polity_cli.system.stop import Stop
from polity_cli.units.supervisor.node import RETRY_S, Node

_REASON = "its work is pinned here"


class RoleKeeper:
    def __init__(self, held: HeldRole, node: Node, *, is_inherited: bool) -> None:
        self.holder = held.new_holder(inf)
        due = held.due_now() if is_inherited else held
        self.renewals = Renewals(due, self.holder, node.waker.wake, self._tolerates)
        self._node = node
        self._regaining: Future[Tenure | None] | None = None
        self._closed = Stop()

    @property
    def held(self) -> HeldRole:
        return self.renewals.held

    @property
    def can_do_without_pin(self) -> bool:
        """Whether the end of a pin would stop no work, except for a pause that somebody has asked for."""
        if other := self.renewals.other_tenure:
            return other.is_paused
        return self.holder.is_fresh(boottime_s())

    def start(self) -> None:
        self.renewals.confirmer.start()

    def step(self) -> Order:
        """Take the latest answers, and return whether the work may go on."""
        self._finish_regaining()
        order = self.renewals.step()
        if order is Order.GO_ON and self.holder.is_pinned:
            self._begin_regaining()
        return order

    def _begin_regaining(self) -> None:
        other = self.renewals.other_tenure
        if other and not other.is_paused and self._regaining is None:
            role = self.held.job.role
            logger.debug("%s: asks for the role, because term %d has left the pinned work", role, other.term)
            self._regaining = self._node.in_background("regain", partial(self._regain, other))

    def _finish_regaining(self) -> None:
        if self._regaining is None or not self._regaining.done():
            return
        tenure = self._regaining.result()
        self._regaining = None
        if tenure is not None and not self._closed.is_set():
            logger.info("%s takes %s back, because its work is pinned", tenure.holder, self.held.job.role)
            self.renewals = self.renewals.continued_in(tenure)

    def close(self) -> None:
        self._closed.set()
        self.renewals.confirmer.stop()

    def _tolerates(self, tenure: Tenure) -> bool:
        return self.holder.is_pinned

    def _regain(self, other: Tenure) -> Tenure | None:
        """Return this node's new tenure, or None after a pause for the next attempt."""
        held = self.held
        role = held.job.role
        deadline = Deadline(QUERY_TIMEOUT_S)
        with suppress(PolityError), held.session(QUERY_TIMEOUT_S, self._closed) as session:
            if other.is_vacant:
                outcome = session.elect(role, leased=True, reason=_REASON, deadline=deadline)
            else:
                outcome = session.transfer(
                    role,
                    held.node,
                    term=other.term,
                    anew=True,
                    leased=True,
                    reason=_REASON,
                    deadline=deadline,
                )
            if outcome.verdict in (Verdict.WON, Verdict.TRANSFERRED):
                return outcome.tenure
        self._closed.wait(RETRY_S)
        return None
