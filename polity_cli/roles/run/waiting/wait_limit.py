"""Applies the time limit of a wait, such as `--wait-for`, to the operations of a run."""

from contextlib import AbstractContextManager
from math import inf

from polity_cli.core.client.session import Session
from polity_cli.core.operations.gate import Caller, admitted
from polity_cli.roles.run.frontend import Frontend
from polity_cli.roles.run.spec import RunSpec
from polity_cli.system.clock import monotonic

_LAST_TRY_S = 3.0
"""The minimum time for a final operation after the wait has timed out. It is enough even with hooks."""


class WaitLimit:
    """The time until which a run waits for its role. `deadline_s` is by `monotonic`, and may be infinite."""

    def __init__(self, spec: RunSpec, frontend: Frontend) -> None:
        self.deadline_s = monotonic() + spec.wait_for_s
        self._spec = spec
        self._frontend = frontend

    @property
    def has_time(self) -> bool:
        """Whether the run's time limit for waiting has not been reached yet."""
        return monotonic() < self.deadline_s

    @property
    def is_out_of_time(self) -> bool:
        """Whether a block's wait has timed out. A command that has won always waits for its predecessor."""
        return self._spec.is_block and not (self._spec.wait and self.has_time)

    def limited(self, timeout_s: float) -> float:
        """Return `timeout_s`, shortened so that it expires soon after the run's time limit for waiting."""
        return min(timeout_s, max(self.deadline_s - monotonic(), _LAST_TRY_S))

    def admitted(self, session: Session, caller: Caller) -> AbstractContextManager[None]:
        """Queue at the local gate (`core/operations/gate.py`) until admitted, or until the wait times out."""
        if session.has_agent and self._spec.wait:
            caller = Caller.BYPASS  # a failover must not wait
        return admitted(
            session,
            caller,
            self.limited(self._spec.timeout_s),
            wait_s=self.deadline_s - monotonic(),
            # The first job that cron starts cannot see the others yet.
            expects_backlog=self._spec.is_job,
            is_fixed=self.deadline_s < inf,
            on_wait=self._frontend.show_progress,
        )

    def expire(self) -> None:
        """End the wait now, so that the run does not try again."""
        self.deadline_s = monotonic()
