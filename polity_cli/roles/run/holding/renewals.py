"""Passes confirmation results from background threads to the thread that drives a `Holder`."""

from collections import deque
from collections.abc import Callable
from math import inf

from polity_cli.core.consensus.tenure import Tenure
from polity_cli.errors import PolityError
from polity_cli.roles.run.held_role import HeldRole
from polity_cli.roles.run.holder import Holder, HolderOrder
from polity_cli.roles.run.holding.confirmer import Confirmer
from polity_cli.roles.run.holding.renewer import PolityReplaced
from polity_cli.system.clock import boottime_s
from polity_cli.system.log import logger, occurrence


class Renewals:
    """Queues confirmation results for a `Holder`.

    The confirmer's threads call `wake` after each result, and the driver then calls `step`. A different
    tenure for which `tolerates` returns True counts as neither a loss nor a confirmation; the latest one is
    kept in `other_tenure`.

    Pinned work has no deadline, so it can outlive its cluster, for example during a rescue. It then follows
    the node's new cluster.
    """

    def __init__(
        self,
        held: HeldRole,
        holder: Holder,
        wake: Callable[[], object],
        tolerates: Callable[[Tenure], bool] = lambda tenure: False,
    ) -> None:
        self.confirmer = Confirmer(held, self.put, holder.renews)
        self.held = held
        self.holder = holder
        self.other_tenure: Tenure | None = None
        self.confirmed_s = held.confirmed_s
        """The start time of the latest query that confirmed this tenure."""
        self._wake = wake
        self._tolerates = tolerates
        self._answers: deque[tuple[float, Tenure | PolityError]] = deque()
        self._order = HolderOrder.GO_ON

    def put(self, asked_s: float, answer: Tenure | PolityError) -> None:
        """Queue an answer for the next `step`. Any thread may call this."""
        self._answers.append((asked_s, answer))
        self._wake()

    def step(self) -> HolderOrder:
        """Pass the queued answers to the holder, and return its order."""
        while self._answers:
            asked_s, answer = self._answers.popleft()
            if isinstance(answer, PolityReplaced) and self.holder.is_pinned:
                self.held = self.held._replace(voter_list=answer.voter_list)
                asked_s = -inf  # the new cluster has no lease yet
                answer = answer.tenure
            if isinstance(answer, PolityError) or not self._save_if_tolerated(answer):
                self.holder.on_answer(asked_s, answer, boottime_s())
            if isinstance(answer, Tenure) and self.held.is_held_in(answer):
                self.confirmed_s = max(self.confirmed_s, asked_s)
        order = self.holder.step(boottime_s())
        if order is not self._order:
            self._order = order
            self._log_order(order)
        return order

    def continued_in(self, tenure: Tenure) -> Renewals:
        """Stop these renewals, and start and return new ones for a later tenure of the same holder."""
        self.confirmer.stop()
        self.holder.on_new_term(tenure.term, boottime_s())
        held = self.held._replace(tenure=tenure).due_now()
        renewals = Renewals(held, self.holder, self._wake, self._tolerates)
        renewals.confirmer.start()
        return renewals

    def _log_order(self, order: HolderOrder) -> None:
        holder = self.holder
        logger.debug(
            "%s: the work of term %d must %s: %s. The lease covers another %.1f s",
            self.held.spec.role,
            self.held.tenure.term,
            order.value,
            holder.lost or holder.unhealthy or "a stop was requested, or the time limit was reached",
            holder.covered_until_s - boottime_s(),
        )

    def _save_if_tolerated(self, tenure: Tenure) -> bool:
        """Return whether to hide this tenure from the holder. If so, save it in `other_tenure`."""
        if not self._tolerates(tenure) or self.held.is_held_in(tenure):
            return False
        if self.other_tenure is None or tenure.term > self.other_tenure.term:
            self.other_tenure = tenure
        return True


def log_notices(holder: Holder) -> None:
    for notice in holder.take_notices():
        logger.log(notice.level, "%s", notice.text, extra=occurrence(notice.occurrence))
