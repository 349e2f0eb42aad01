"""Runs the failover manager: continuously in an agent, in other processes until the roles are settled.

A lock file in the state directory ensures that only one process of a node manages the roles at a time.
"""

from collections.abc import Callable
from contextlib import closing
from enum import Enum

from polity_cli.client.connect import connect_to_serf
from polity_cli.client.local import node_name
from polity_cli.config.settings import Settings
from polity_cli.errors import NotFounded, PolityError, SerfAuthError, SerfTimeout, SerfUnreachable
from polity_cli.failover.manager import FailoverManager
from polity_cli.system.log import logger, occurrence
from polity_cli.voter.run_locks import RunLock, lock_failover

_RETRY_S = 2.0
"""The pause after an error, or when another process has the lock."""


class Result(Enum):
    ACTIVE = "a role may still need action"
    SETTLED = "no role needs action"
    LOCKED = "another process on this node manages the roles"


class FailoverService:
    """Connects the failover manager to the Serf agent, and retries.

    `wait(seconds)` sleeps, and returns True to stop the service. Set `is_settled` if the Serf agent has just
    reported a lost node. That agent has been in the cluster for a while, so its member list can be trusted at
    once.
    """

    def __init__(
        self,
        settings: Settings,
        *,
        wait: Callable[[float], bool],
        is_settled: bool = False,
    ) -> None:
        self._settings = settings
        self._wait = wait
        self._manager = FailoverManager(settings, wait, is_settled)
        self._lock: RunLock | None = None
        self._failures = 0

    def run(self) -> None:
        """Manage the roles until `wait` returns True."""
        with closing(self):
            while self._should_run():
                try:
                    while self._run_session() is not Result.LOCKED and self._should_run():
                        pass
                except (PolityError, OSError) as error:
                    self._log_failure(error)
                self._wait(_RETRY_S)

    def run_once(self) -> bool:
        """Manage the roles until they are settled; False if another process manages them.

        Raises PolityError.
        """
        self._manager.schedule.is_once = True
        with closing(self):
            while self._should_run():
                result = self._run_session()
                if result is not Result.ACTIVE:
                    return result is Result.SETTLED
        return True

    def run_after_event(self) -> None:
        """Manage the roles after a Serf event until they are settled; log errors and retry.

        Returns early if the Serf agent is down, because its first event after a restart starts a new process.
        """
        self._manager.schedule.is_once = True
        was_locked = False
        with closing(self):
            while self._should_run():
                try:
                    result = self._run_session()
                    # The process that has the lock may be about to exit, without having seen this event.
                    if result is Result.SETTLED or (result is Result.LOCKED and was_locked):
                        return
                    was_locked = result is Result.LOCKED
                    if not was_locked:
                        continue
                except NotFounded:
                    return
                except (PolityError, OSError) as error:
                    self._log_failure(error)
                    if isinstance(error, SerfUnreachable | SerfAuthError):
                        return
                    if self._lock is None and not isinstance(error, SerfTimeout):
                        return  # without the lock, each event would add another process that retries
                self._wait(_RETRY_S)

    def close(self) -> None:
        """Release the lock, so that another process can manage the roles."""
        self._manager.close()
        if self._lock is not None:
            self._lock.close()

    def _should_run(self) -> bool:
        return self._manager.has_roles and not self._wait(0.0)

    def _run_session(self) -> Result:
        """Take the lock if necessary, and manage the roles for some seconds. Raises PolityError."""
        settings = self._settings
        with connect_to_serf(settings) as serf:
            if self._lock is None:
                self._lock = lock_failover(settings.state_dir, settings.namespace, node_name(serf))
                if self._lock is None:
                    return Result.LOCKED
            is_settled = self._manager.run_session(serf)
        self._failures = 0
        return Result.SETTLED if is_settled else Result.ACTIVE

    def _log_failure(self, error: PolityError | OSError) -> None:
        self._manager.serf_failed()
        self._failures += 1
        logger.warning(
            "cannot manage the roles (%d failures in a row): %s",
            self._failures,
            error,
            extra=occurrence(self._failures),
        )
