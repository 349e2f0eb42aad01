"""Finds out from the run files whether any process on this node holds a role."""

import os
import threading
from contextlib import closing, suppress

from polity_cli.core.config.settings import Settings
from polity_cli.roles.run.run_locks import RunLock, orphans, paths


class RunningWork:
    """Distinguishes running work from the roles that killed processes have left behind. Thread-safe.

    A locked run file is not enough: without a quorum, the agent and new runs keep locking an abandoned file
    in order to release its role. So this class remembers the terms that were once found abandoned.
    """

    def __init__(self, settings: Settings, node: str) -> None:
        self._state_location = settings.state_dir, settings.namespace, node
        self._lock = threading.Lock()
        self._abandoned: set[tuple[str, int]] = set()

    def exists(self) -> bool:
        """Return whether a live process holds a role. Raises OSError."""
        return bool(self.roles())

    def roles(self) -> set[str]:
        """Return the roles that live processes hold. Raises OSError."""
        with self._lock:
            self._abandoned.update((role, term) for role, term, _ in orphans(*self._state_location))
            recorded = self._recorded_terms()
            self._abandoned &= recorded
            return {role for role, _ in recorded - self._abandoned}

    def _recorded_terms(self) -> set[tuple[str, int]]:
        recorded = set()
        for path in paths(*self._state_location):
            with (
                suppress(FileNotFoundError),
                closing(RunLock(path, os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK))) as file,
            ):
                record = file.record()
                if record and record.term and not record.is_idle:  # term 0 is an election in progress
                    recorded.add((record.role, record.term))
        return recorded
