"""Runs the failover manager: continuously in `polity agent`, and elsewhere until nothing is left to do.

A lock file in the state directory ensures that only one process per node manages failover at a time.
"""

from contextlib import closing, suppress
from io import FileIO

from polity_cli.core.client.client import Client
from polity_cli.core.client.connect import Dialer, connect_to_serf
from polity_cli.core.client.local import node_name
from polity_cli.core.config.paths import file_of, unwritable
from polity_cli.core.config.settings import Settings
from polity_cli.core.transport.endpoint import events_tag, tag_name
from polity_cli.errors import NotFounded, PolityError, SerfAuthError, SerfError, SerfTimeout, SerfUnreachable
from polity_cli.roles.failover.manager import FailoverManager
from polity_cli.roles.failover.schedule import RETRY_S
from polity_cli.serf.join_window import wait_for_join_window
from polity_cli.serf.tags import change_tags, excess_bytes, tags_of
from polity_cli.system import locks
from polity_cli.system.files import make_private_folder
from polity_cli.system.log import logger, occurrence
from polity_cli.system.stop import Stop

_LOCK_TIMEOUT_S = 0.3
"""Other processes take the lock for an instant, to see whether it is free."""


def lock_failover(state_dir: str, namespace: str, node: str) -> FileIO | None:
    """Return the locked file for managing failover on this node, or None if another process has it.

    Raises BadConfiguration.
    """
    path = file_of(state_dir, namespace, node, "succession")
    try:
        make_private_folder(state_dir)
        fd = locks.acquire(path, _LOCK_TIMEOUT_S)
    except OSError as error:
        raise unwritable(path, error) from error
    return None if fd is None else FileIO(fd)


def request_events(settings: Settings) -> None:
    """Tag a node that has a hook but does not vote, so that agents announce vacancies through Serf."""
    namespace = settings.namespace
    request = {events_tag(namespace): "hook"}
    with suppress(SerfError), connect_to_serf(settings) as serf:  # the next member event tries again
        node = node_name(serf)
        tags = tags_of(serf, node)
        if tags.keys().isdisjoint((namespace, tag_name(namespace), *request)):
            wait_for_join_window(serf, node, is_urgent=False)
            if not excess_bytes({**tags_of(serf, node), **request}):
                change_tags(serf, request)


class FailoverService:
    """Runs the failover manager until `stop` is set, and retries after errors.

    Set `is_settled` if the Serf agent has just reported a lost node. That agent has been in the cluster for a
    while, so its member list can be trusted at once.
    """

    def __init__(
        self, settings: Settings, stop: Stop, *, is_settled: bool = False, dialer: Dialer | None = None
    ) -> None:
        self._client = Client(settings, is_service=True, dialer=dialer)
        self._stop = stop
        self._manager = FailoverManager(self._client, stop, is_settled)
        self._lock: FileIO | None = None
        self._failures = 0

    def run(self) -> None:
        """Manage the roles until the stop is set."""
        with closing(self):
            while self._should_run():
                try:
                    self._manage()
                except (PolityError, OSError) as error:
                    self._log_failure(error)
                self._stop.wait(RETRY_S)

    def run_once(self) -> bool:
        """Manage the roles until they are settled. Returns False if another process manages them.

        Raises PolityError.
        """
        self._manager.schedule.is_once = True
        with closing(self):
            return not self._should_run() or self._manage()

    def run_after_event(self) -> None:
        """Manage the roles after a Serf event until they are settled; log errors and retry.

        Returns early if the Serf agent is down, because its first event after a restart starts a new process.
        """
        self._manager.schedule.is_once = True
        was_locked = False
        with closing(self):
            while self._should_run():
                try:
                    # The process that has the lock may be about to exit, without having seen this event.
                    if self._manage() or was_locked:
                        return
                    was_locked = True
                except NotFounded:
                    return
                except (PolityError, OSError) as error:
                    self._log_failure(error)
                    if isinstance(error, SerfUnreachable | SerfAuthError):
                        return
                    if self._lock is None and not isinstance(error, SerfTimeout):
                        return  # without the lock, each event would add another process that retries
                self._stop.wait(RETRY_S)

    def close(self) -> None:
        """Release the lock, so that another process can manage the roles."""
        self._manager.close()
        if self._lock is not None:
            self._lock.close()
        self._client.close()

    def _should_run(self) -> bool:
        return self._manager.has_roles and not self._stop.is_set()

    def _manage(self) -> bool:
        """Take the lock if necessary, and run the manager. Returns False if another process has the lock."""
        settings = self._client.settings
        with self._client.session(self._stop) as session:
            node = session.node
        self._lock = self._lock or lock_failover(settings.state_dir, settings.namespace, node)
        if self._lock is None:
            return False
        for _ in self._manager.run(node):
            self._failures = 0
        return True

    def _log_failure(self, error: PolityError | OSError) -> None:
        self._manager.serf_failed()
        self._failures += 1
        logger.warning(
            "cannot manage failover (%d failures in a row): %s",
            self._failures,
            error,
            extra=occurrence(self._failures),
        )
