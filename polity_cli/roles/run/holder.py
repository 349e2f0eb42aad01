"""Decides when a holder must stop its work. This pure state machine is what prevents split brain.

A *driver* feeds it quorum replies, health check results and the current time, and then does what `step`
returns. The drivers are `holding/runner.py` for a command, `services/units/supervisor/` for a managed
service, and `library/validity.py` for a block of Python code.

- A reply that confirms this tenure extends the *deadline* to `grace_s` after the query was sent.
- The role is lost at the deadline, or immediately if a reply shows another tenure. A loss is final.
- The work must stop when the role is lost, when it is unhealthy, and when it reaches its time limit.
- The work is killed no later than `kill_grace_s` after the deadline. The next holder waits that long
  (`handover.py`).
- The lease is renewed only before the deadline. A hung driver does not extend the deadline, so its lease
  expires.
- While the work is *pinned*, no other node can start it (`pins.py`), so the deadline does not apply.
"""

from enum import Enum
from logging import INFO, WARNING
from math import inf
from typing import NamedTuple

from polity_cli.core.consensus.endings import UNCONFIRMED
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.errors import PolityError
from polity_cli.roles.run.spec import MAX_CLOCK_RATE_RATIO, RunSpec, ServiceSpec

TOO_OLD = "its last confirmation is too old"
"""The reason that is recorded if the role is lost before the work has started."""


class HolderOrder(Enum):
    GO_ON = "go on"
    STOP = "stop"
    KILL = "kill"


class Notice(NamedTuple):
    """A log message. `occurrence` is the number of such messages so far."""

    level: int
    text: str
    occurrence: int


class Holder:
    """Tracks the work of one tenure, which a quorum confirmed at `confirmed_s`.

    All times must come from the same clock. Stopping may take `stop_s` (by default the kill grace period),
    but never longer than the lease allows.
    """

    def __init__(
        self, spec: RunSpec, node: str, term: int, confirmed_s: float, stop_s: float | None = None
    ) -> None:
        self.deadline_s = confirmed_s + spec.bounds.grace_s
        self.lost = ""
        """Why the role was lost."""
        self.unhealthy = ""
        """The failure for which the work must stop."""
        self.is_pinned = False
        self._spec = spec
        self._node = node
        self._term = term
        self._stop_s = spec.bounds.kill_grace_s if stop_s is None else stop_s
        self._started_s = inf
        self._stopped_s = inf
        self._resumed_s = -inf
        self._notices: list[Notice] = []
        self._is_unconfirmed = False
        self._has_passed_check = False
        self._contact_losses = 0
        self._failed_checks = 0
        """How many health checks in a row have failed."""
        self._failure_streaks = 0

    def step(self, now_s: float) -> HolderOrder:
        """Return what the driver must do now. Call this after each event, and at `wake_s`."""
        self._expire(now_s)
        if now_s >= self._started_s + self._spec.max_runtime_s:
            self.stop(now_s)
        if now_s >= self.kill_at_s:
            return HolderOrder.KILL
        return HolderOrder.STOP if self.is_stopping else HolderOrder.GO_ON

    def renews(self, now_s: float) -> bool:
        """Return whether to renew the lease. This has no side effects, so any thread may call it."""
        return not self.lost and now_s < self.expires_s

    def is_fresh(self, now_s: float) -> bool:
        """Return whether the deadline leaves ample time for the next confirmation."""
        return self.deadline_s - now_s >= self._spec.bounds.grace_s / 2

    @property
    def expires_s(self) -> float:
        """The effective deadline, which is infinite while the work is pinned."""
        return inf if self.is_pinned else self.deadline_s

    @property
    def lease_ends_s(self) -> float:
        """When the confirmed lease expires on a voter whose clock runs as fast as Linux allows."""
        bounds = self._spec.bounds
        return self.deadline_s - bounds.grace_s + bounds.lease_s / MAX_CLOCK_RATE_RATIO

    @property
    def is_stopping(self) -> bool:
        return self._stopped_s < inf

    @property
    def has_come_up(self) -> bool:
        """Whether the work has started, and its health check has passed once."""
        return self._started_s < inf and (self._spec.health is None or self._has_passed_check)

    @property
    def covered_until_s(self) -> float:
        """The time until which the next holder is guaranteed to wait."""
        return self.expires_s + self._spec.bounds.kill_grace_s

    @property
    def kill_at_s(self) -> float:
        """When the work must be killed, unless a confirmation comes first."""
        return min(self.covered_until_s, self._stopped_s + self._stop_s)

    @property
    def wake_s(self) -> float:
        """The time at which the result of `step` changes if no event occurs."""
        if self.is_stopping:
            return self.kill_at_s
        return min(self.expires_s, self._started_s + self._spec.max_runtime_s)

    def take_notices(self) -> list[Notice]:
        notices = self._notices
        self._notices = []
        return notices

    def on_start(self, now_s: float) -> None:
        """Record that the work has started. This starts its time limit and health check start period."""
        self._started_s = now_s

    def on_resume(self, now_s: float) -> None:
        """Record that the driver was suspended until now. This changes only the messages."""
        self._resumed_s = now_s

    def restart_checks(self, now_s: float, *, is_up: bool) -> None:
        """Forget the failed health checks. Unless the work `is_up`, it gets its start period again."""
        self._started_s = now_s
        self._failed_checks = 0
        self._has_passed_check = is_up

    def on_new_term(self, term: int, now_s: float) -> None:
        """Continue in a later tenure of this node. Its first lease ends any longer lease of the old term."""
        self._term = term
        self.deadline_s = min(self.deadline_s, now_s + self._spec.bounds.grace_s)

    def on_answer(self, asked_s: float, answer: Tenure | PolityError, now_s: float) -> None:
        """Process the result of a confirmation sent at `asked_s`. Results may arrive out of order."""
        self._expire(now_s)
        if self.lost:
            return
        if isinstance(answer, PolityError):
            if asked_s >= self._resumed_s:  # otherwise the voters may well have replied in time
                self._warn_unconfirmed(answer, self.deadline_s - now_s)
        elif (answer.holder, answer.term) == (self._node, self._term):
            self.deadline_s = max(self.deadline_s, asked_s + self._spec.bounds.grace_s)
            if self._is_unconfirmed:
                text = f"contact with the voters is restored: {self._node} still holds {self._spec.role}"
                self._notices.append(Notice(INFO, text, self._contact_losses))
            self._is_unconfirmed = False
        elif self._spec.is_job:
            recalled = "it was recalled, for example by a forced drain or pause"
            self.lose(recalled if answer.is_vacant else f"{answer.holder} has taken it over", now_s)
        else:
            holder = f"{answer.holder} holds it" if answer.holder else "it is vacant"
            self.lose(f"{holder} (term {answer.term})", now_s)

    def on_checks(self, failures: list[str] | None, now_s: float) -> None:
        """Process health check results: an error text each, or "" for a pass.

        None means that the checker process has died.
        """
        if failures is None:
            self.fail("the process that runs the checks was killed", now_s)
        for failure in failures or ():
            if not self.is_stopping:
                self._count_check(failure, now_s)

    def stop(self, now_s: float) -> None:
        """Request a stop. The lease is still renewed until the work has stopped."""
        self._stopped_s = min(self._stopped_s, now_s)

    def fail(self, why: str, now_s: float) -> None:
        """Stop the work as unhealthy. Failures are ignored if it is already stopping."""
        if not self.is_stopping:
            self.unhealthy = why
        self.stop(now_s)

    def lose(self, why: str, now_s: float) -> None:
        self.lost = self.lost or why
        self.is_pinned = False
        self.stop(now_s)

    def on_deadline(self, now_s: float) -> None:
        """Mark the role as lost. The watchdog may enforce a deadline before it receives an extension."""
        reason = f"{UNCONFIRMED}{self._spec.bounds.grace_s:g} s"
        if self._resumed_s >= self.deadline_s:
            reason += ", because polity was suspended"
        self.lose(reason if self._started_s < inf else TOO_OLD, now_s)

    def _expire(self, now_s: float) -> None:
        if now_s >= self.expires_s:
            self.on_deadline(now_s)

    def _warn_unconfirmed(self, error: PolityError, left_s: float) -> None:
        if not self._is_unconfirmed:
            self._contact_losses += 1
            work = self._spec.work.resources if isinstance(self._spec.work, ServiceSpec) else "the work"
            shown_s = round(left_s, 1 if left_s < 2 else 0)
            consequence = f"Unless a quorum of voters responds, {work} will be stopped in {shown_s:g} s"
            if self.is_pinned:
                consequence = f"It is pinned, so {work} keeps running"
            text = f"cannot confirm that {self._node} still holds {self._spec.role}: {error}. {consequence}"
            self._notices.append(Notice(WARNING, text, self._contact_losses))
        self._is_unconfirmed = True

    def _count_check(self, failure: str, now_s: float) -> None:
        """Count the result of one health check, by Docker's rules."""
        role = self._spec.role
        check = self._spec.health
        assert check is not None
        if not failure:
            if self._failed_checks:
                self._notices.append(
                    Notice(INFO, f"{role} passes its health check again", self._failure_streaks)
                )
            self._failed_checks = 0
            self._has_passed_check = True
        elif self._has_passed_check or now_s >= min(now_s, self._started_s) + check.start_period_s:
            self._failed_checks += 1
            if self._failed_checks >= check.retries:
                self.fail(failure, now_s)
            elif self._failed_checks == 1:
                self._failure_streaks += 1
                text = (
                    f"{role} failed a health check, and will be stopped after {check.retries} failures "
                    "in a row"
                )
                self._notices.append(Notice(WARNING, f"{text}: {failure}", self._failure_streaks))
