"""Repeats the steps of a drain or a pause until they succeed, or their time is over."""

import random
from collections.abc import Callable
from contextlib import AbstractContextManager
from time import monotonic
from typing import NamedTuple

from polity_cli.client.explain import error_of
from polity_cli.client.session import Session
from polity_cli.config.duration import DEFAULT_TIMEOUT_S
from polity_cli.consensus.operation import Outcome, Purpose
from polity_cli.consensus.tenure import Tenure
from polity_cli.errors import ElectionAborted, NoQuorum, OutcomeUnknown, SerfError, StillWorking
from polity_cli.system.clock import Deadline, backoff_s
from polity_cli.system.stop import Stop

TIMEOUT_S = 3600.0
"""The default time limit. Most jobs end within it."""
_AGENTS_PAUSES_S, _HOOKS_PAUSES_S = (0.1, 1.0), (0.5, 3.0)
"""The first and the longest pause. With hooks, each query delays the runs that are taking a role over."""


class Obstacle(NamedTuple):
    """Why a step has to be repeated, and what a user can do if that lasts."""

    text: str
    hint: str = ""


def blocked(seat: str, node: str) -> Obstacle:
    return Obstacle(
        f"the work of {seat} may still be on {node}",
        hint="wait longer with --timeout. `polity status` shows what is left there",
    )


class Patience:
    """Each try has a session of its own, so a long wait outlasts a restart of Serf or of the agent.

    `report` hears of each new obstacle. Without `retry`, a missing quorum ends the work before it has begun.
    """

    def __init__(
        self,
        open_session: Callable[[], AbstractContextManager[Session]],
        deadline: Deadline,
        stop: Stop,
        report: Callable[[str], object],
        *,
        retry: bool = False,
    ) -> None:
        self._open_session = open_session
        self._deadline = deadline
        self._stop = stop
        self._report = report
        self._has_begun = False
        self._retry = retry
        self._reported = ""

    def until(self, step: Callable[[Session], Obstacle | None]) -> None:
        """Repeat `step` until it finds no obstacle. Raises StillWorking, and other errors of polity."""
        tries, pauses_s = 0, _AGENTS_PAUSES_S
        while True:
            started_s, failure = monotonic(), None
            try:
                with self._open_session() as session:
                    pauses_s = _AGENTS_PAUSES_S if session.has_agent else _HOOKS_PAUSES_S
                    obstacle = step(session)
                self._has_begun = True
            except (NoQuorum, OutcomeUnknown, SerfError) as error:
                if not (self._has_begun or self._retry):
                    raise
                obstacle, failure = Obstacle(str(error)), error
            if obstacle is None:
                return
            if not (self._stop.is_set() or self._deadline.left_s()):
                if failure is None:
                    raise StillWorking(obstacle.text, hint=obstacle.hint)
                if not self._has_begun:
                    raise failure
                raise OutcomeUnknown(
                    f"it is not known how much of the operation was done: {failure}",
                    hint="`polity status` shows that once a quorum answers; repeating this is safe",
                ) from failure
            if obstacle.text != self._reported:
                self._report(obstacle.text)
                self._reported, tries = obstacle.text, 0
            tries += 1
            # Two drains that have both stepped back must not come again at the same moment.
            pause_s = max(backoff_s(tries, *pauses_s), monotonic() - started_s) * random.uniform(0.5, 1.5)
            if self._stop.wait(min(pause_s, self._deadline.left_s())):
                raise ElectionAborted(
                    f"interrupted; {obstacle.text}",
                    may_take_effect=True,
                    hint="what was already done is not undone; `polity status` shows the current state",
                )


def soon() -> Deadline:
    """The deadline of one operation. The last one may end after the time limit, rather than in doubt."""
    return Deadline(DEFAULT_TIMEOUT_S)


def decided(session: Session, purpose: Purpose, role: str, outcome: Outcome) -> Tenure:
    """The tenure that a quorum has named. Raises NoQuorum, OutcomeUnknown."""
    error = error_of((purpose, role), outcome, session.electorate())
    if isinstance(error, NoQuorum | OutcomeUnknown):
        raise error
    assert outcome.tenure is not None
    return outcome.tenure
