"""Retries the steps of a maintenance operation until they succeed or time out."""

from collections.abc import Callable, Iterable
from contextlib import AbstractContextManager
from typing import NamedTuple, NoReturn

from polity_cli.core.client.explain import error_of
from polity_cli.core.client.follow import Follower
from polity_cli.core.client.session import Session
from polity_cli.core.config.duration import DEFAULT_TIMEOUT_S
from polity_cli.core.consensus.operation import Outcome, Purpose
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.errors import ElectionAborted, NoQuorum, OutcomeUnknown, PolityError, SerfError, StillWorking
from polity_cli.hints import WAIT_LONGER
from polity_cli.system.clock import Deadline, backoff_s, monotonic, uniform
from polity_cli.system.stop import Stop

TIMEOUT_S = 3600.0
"""The default time limit. Most jobs end within it."""
_AGENT_RETRY_DELAYS_S = 0.1, 1.0
"""The initial and the maximum retry delay if the voters are agents."""
_HOOK_RETRY_DELAYS_S = 0.5, 3.0
"""The delays if the voters run as hooks, where each query slows down the runs that are taking over."""
_MAX_REST_FACTOR = 3
"""After a slow attempt, the voters get a rest of up to this many maximum delays.

A longer attempt has waited for something, such as a change of the voters, which may now be complete.
"""


class Obstacle(NamedTuple):
    """The reason why a step has to be repeated, and what the user can do if it persists."""

    text: str
    hint: str = ""


def blocked(seat: str, node: str) -> Obstacle:
    """Return the obstacle for a service that is not confirmed to have stopped on `node`."""
    return Obstacle(
        f"{seat} may still be running on {node}",
        hint=WAIT_LONGER + ". `polity status` shows what has not stopped yet",
    )


class RetryLoop:
    """Repeats a step until it succeeds or the deadline passes.

    Each attempt opens its own session, so a long wait survives a restart of Serf or of `polity agent`.
    `report` is called with each new obstacle. Unless `retry` is set, a missing quorum on the very first
    attempt is an error.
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
        self.deadline = deadline
        self._stop = stop
        self._report = report
        self._has_begun = False
        self._retry = retry
        self._reported = ""
        self._delays_s = _AGENT_RETRY_DELAYS_S

    def until(self, step: Callable[[Session], Obstacle | None], follower: Follower | None = None) -> None:
        """Repeat `step` until it returns no obstacle. Raises StillWorking or another PolityError.

        A change that `follower` reports starts the next attempt at once.
        """
        tries = 0
        while True:
            started_s = monotonic()
            obstacle, failure = self._try_step(step)
            if obstacle is None:
                return
            if failure and self._stop.is_set() and self._reported:
                obstacle = Obstacle(self._reported)  # an interrupted query only looks like a lost quorum
            if not (self._stop.is_set() or self.deadline.left_s()):
                self._give_up(obstacle, failure)
            if obstacle.text != self._reported:
                self._report(obstacle.text)
                self._reported = obstacle.text
                tries = 0
            tries += 1
            self._sleep_before_retry(obstacle, tries, monotonic() - started_s, follower)

    def _try_step(
        self, step: Callable[[Session], Obstacle | None]
    ) -> tuple[Obstacle | None, PolityError | None]:
        """Return the step's obstacle, and the error behind it if the voters or Serf have not answered."""
        try:
            with self._open_session() as session:
                self._delays_s = _AGENT_RETRY_DELAYS_S if session.has_agent else _HOOK_RETRY_DELAYS_S
                obstacle = step(session)
        except (NoQuorum, OutcomeUnknown, SerfError) as error:
            if not (self._has_begun or self._retry):
                raise
            return Obstacle(str(error)), error
        self._has_begun = True
        return obstacle, None

    def _give_up(self, obstacle: Obstacle, failure: PolityError | None) -> NoReturn:
        if failure is None:
            raise StillWorking(obstacle.text, hint=obstacle.hint)
        if not self._has_begun:
            raise failure
        raise OutcomeUnknown(
            f"the operation may be only partly complete: {failure}",
            hint="check `polity status` once the quorum is back; it is safe to repeat the operation",
        ) from failure

    def _sleep_before_retry(
        self, obstacle: Obstacle, tries: int, attempt_duration_s: float, follower: Follower | None
    ) -> None:
        """Back off, and wait longer after a slow attempt. Raises ElectionAborted if interrupted."""
        rest_s = min(attempt_duration_s, _MAX_REST_FACTOR * max(self._delays_s))
        # The jitter keeps two drains that have both backed off from retrying at the same moment.
        delay_s = max(backoff_s(tries, *self._delays_s), rest_s) * uniform(0.5, 1.5)
        delay_s = min(delay_s, self.deadline.left_s())
        if follower is None:
            self._stop.wait(delay_s)
        else:
            follower.wait(delay_s, is_urgent=True, stop=self._stop)
        if self._stop.is_set():
            raise ElectionAborted(
                "interrupted; " + obstacle.text,
                may_take_effect=True,
                hint="completed steps were not undone; `polity status` shows the current state",
            )


def first_obstacle(obstacles: Iterable[Obstacle | None]) -> Obstacle | None:
    """Return the first obstacle, without consuming the rest of the iterable."""
    for obstacle in obstacles:
        if obstacle is not None:
            return obstacle
    return None


def operation_deadline() -> Deadline:
    """Return the deadline for a single operation.

    It ignores the overall time limit, because finishing late is better than an unknown outcome.
    """
    return Deadline(DEFAULT_TIMEOUT_S)


def tenure_or_raise(session: Session, purpose: Purpose, role: str, outcome: Outcome) -> Tenure:
    """Return the tenure that a quorum reported in `outcome`. Raises NoQuorum, OutcomeUnknown."""
    error = error_of((purpose, role), outcome, session.voter_list())
    if isinstance(error, NoQuorum | OutcomeUnknown):
        raise error
    assert outcome.tenure is not None
    return outcome.tenure
