"""Runs the library's elections, and defines the future that all changes of a role return."""

import asyncio
from collections.abc import Generator
from concurrent.futures import Future
from typing import Any, override

from polity_cli.core.client.session import Session
from polity_cli.core.consensus.operation import Outcome
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.core.election.leased_election import LeasedElection
from polity_cli.core.election.request import ElectionRequest
from polity_cli.core.election.steps import run_election
from polity_cli.core.election.take_over import TakeOver
from polity_cli.system.clock import Deadline
from polity_cli.system.log import logger
from polity_cli.system.stop import Stop
from polity_cli.system.threads import await_threads_before_fork


class Election(Future[Tenure]):
    """The future of an election, a recall or a transfer. `result()` returns the tenure that was decided.

    `result()` raises LostElection, RoleUnfilled, GuardFailed or SlotTaken if the voters decided against the
    operation, NoQuorum if the operation was not decided and cannot take effect later, and OutcomeUnknown if
    it may still take effect. Other errors are ElectionAborted, SerfError and Unfit.

    `await election` returns or raises the same. Cancelling the `await` aborts the operation.
    """

    def __init__(self) -> None:
        super().__init__()
        self._abort = Stop()
        self.set_running_or_notify_cancel()

    def __await__(self) -> Generator[Any, None, Tenure]:
        return asyncio.wrap_future(self).__await__()

    @override
    def result(self, timeout: float | None = None) -> Tenure:
        """Wait for up to `timeout` seconds or indefinitely, and return the tenure that was decided."""
        try:
            return super().result(timeout)
        finally:
            if self.done():
                await_threads_before_fork()

    @override
    def cancel(self) -> bool:
        """Abort the operation if it still runs. Returns False, because votes cannot be taken back.

        asyncio calls this when an `await` of the election is cancelled.
        """
        if not self.done():
            self.abort()
        return False

    def abort(self) -> None:
        """Abort the operation. Unless it is decided already, `result()` raises ElectionAborted.

        The error's `may_take_effect` says whether the operation may take effect nevertheless.
        """
        self._abort.set()

    @property
    def aborted(self) -> bool:
        """Whether `abort` was called, even if that was too late."""
        return self._abort.is_set()


def elect_node(
    session: Session, request: ElectionRequest, deadline: Deadline, *, take_over: bool, lease_s: int
) -> Outcome:
    """Run the election of `Polity.run_election`. Raises an error unless this node then holds the role."""
    failover = TakeOver(session) if take_over else None
    if lease_s:
        failover = LeasedElection(session, request.role, lease_s)
    result = run_election(session, request, deadline, failover)
    if failover is not None and failover.warning:
        logger.warning("%s", failover.warning)
    if result.error is not None:
        raise result.error
    return result.outcome
