"""Carries the confirmer's answers to a holder that one thread drives."""

from collections import deque
from collections.abc import Callable

from polity_cli.consensus.tenure import Tenure
from polity_cli.errors import PolityError
from polity_cli.run.confirmer import Confirmer
from polity_cli.run.held_role import HeldRole
from polity_cli.run.holder import Holder, Order
from polity_cli.system.clock import boottime_s
from polity_cli.system.log import logger, occurrence


class Renewals:
    """The confirmer's threads call `wake` after each answer. The driver then calls `step`."""

    def __init__(self, held: HeldRole, holder: Holder, wake: Callable[[], object]) -> None:
        self.confirmer = Confirmer(held, self.put, holder.renews)
        self.holder = holder
        self._wake = wake
        self._answers: deque[tuple[float, Tenure | PolityError]] = deque()

    def put(self, asked_s: float, answer: Tenure | PolityError) -> None:
        self._answers.append((asked_s, answer))
        self._wake()

    def step(self) -> Order:
        while self._answers:
            self.holder.on_answer(*self._answers.popleft(), boottime_s())
        return self.holder.step(boottime_s())


def log_notices(holder: Holder) -> None:
    for notice in holder.take_notices():
        logger.log(notice.level, "%s", notice.text, extra=occurrence(notice.occurrence))
