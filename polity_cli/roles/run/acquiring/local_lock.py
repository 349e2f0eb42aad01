"""Acquires the node-local lock on a role, so that a node runs only one command for the role at a time.

This is step 1 of `run/lifecycle.py`. `run/run_locks.py` implements the lock file itself.
"""

from functools import partial

from polity_cli.core.client.session import Session
from polity_cli.core.config.settings import Settings
from polity_cli.errors import PolityError
from polity_cli.hints import ANOTHER_RUN
from polity_cli.roles.run.conflicts import already_running_error
from polity_cli.roles.run.frontend import Frontend, not_started
from polity_cli.roles.run.handover import is_lease_expired_or_replaced
from polity_cli.roles.run.run_locks import RunLock, has_runner, lock_run, term_of_block
from polity_cli.roles.run.slots.runs import slot_not_run_error
from polity_cli.roles.run.spec import QUERY_TIMEOUT_S, RunSpec
from polity_cli.roles.run.stages import ChosenSeat, Locked
from polity_cli.roles.run.waiting.queue import own_address
from polity_cli.roles.run.waiting.wait_limit import WaitLimit
from polity_cli.system.clock import Deadline
from polity_cli.system.forks import no_fork

_POLL_S = 0.02
"""The polling interval for the lock. Unlocking sends no notification, and usually happens quickly."""


class LocalLock:
    """Acquires the lock for each attempt of one run. `current` is the lock, once it has been acquired."""

    def __init__(self, frontend: Frontend, limit: WaitLimit) -> None:
        self.current: RunLock | None = None
        self._frontend = frontend
        self._limit = limit

    def acquire(self, session: Session, seat: ChosenSeat, settings: Settings) -> Locked:
        """Lock the role on this node. Raises Busy if another run has the lock."""
        spec = seat.spec
        role = spec.role
        address = own_address(session)
        has_other_run = partial(has_runner, settings.namespace, session.node, role, agent=address)
        # The agent also holds the lock, for at most this long, while it releases a killed run's role.
        deadline = Deadline(QUERY_TIMEOUT_S)
        passes_frozen = self._is_locked_by_frozen_block(session, spec, settings)
        if self._limit.is_out_of_time and not passes_frozen and not spec.is_job and has_other_run():
            raise already_running_error(session, role)
        while (lock := self._try_lock(session, spec, settings, address, passes_frozen=passes_frozen)) is None:
            if self._frontend.stop.is_set():
                raise not_started()
            # The other run may be another job that is about to use this job's slot, which must be reported.
            may_wait = spec.is_job and not self._limit.is_out_of_time
            if not deadline.left_s() or (not may_wait and has_other_run()):
                raise self._lock_busy_error(session, spec)
            self._frontend.show_progress(ANOTHER_RUN + f" of {role} on {session.node}")
            self._frontend.stop.wait(_POLL_S)
        lock.is_plain_lock = spec.is_plain_lock
        return Locked(spec, lock)

    def release(self) -> None:
        """Let other runs on this node have the lock until the next attempt."""
        self.close()
        self.current = None

    def close(self) -> None:
        if self.current is not None:
            with no_fork():
                self.current.close()

    def _try_lock(
        self, session: Session, spec: RunSpec, settings: Settings, address: str, *, passes_frozen: bool
    ) -> RunLock | None:
        with no_fork():  # a child must find the lock in `self.current`, to close its copy
            self.current = lock_run(
                settings.state_dir,
                settings.namespace,
                session.node,
                spec.role,
                agent=address,
                is_block=spec.is_block,
                agent_files=session.agent_files(),
                passes_frozen=passes_frozen,
            )
        return self.current

    def _is_locked_by_frozen_block(self, session: Session, spec: RunSpec, settings: Settings) -> bool:
        """Return whether the local lock belongs to a block whose lease has expired."""
        if not (spec.is_block and spec.takes_over):
            return False
        term = term_of_block(
            settings.state_dir,
            settings.namespace,
            session.node,
            spec.role,
            agent=own_address(session),
            agent_files=session.agent_files(),
        )
        deadline = Deadline(self._limit.limited(QUERY_TIMEOUT_S))
        return term > 0 and is_lease_expired_or_replaced(session, spec.role, term, deadline)

    def _lock_busy_error(self, session: Session, spec: RunSpec) -> PolityError:
        """Return the error for a lock that is in use. For a job, it describes the state of the slot."""
        return slot_not_run_error(session, spec) or already_running_error(session, spec.role)
