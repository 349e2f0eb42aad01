"""Gives other users' processes access to the agent's state directory (see `core/transport/lending.py`)."""

import os
from contextlib import suppress
from io import FileIO

from polity_cli.core.consensus.tenure import MAX_TERM, check_role
from polity_cli.core.voter.ledger import Ledger, ledger_path
from polity_cli.errors import PolityError
from polity_cli.roles.run.run_locks import file_of_role
from polity_cli.system.log import logger, occurrence


class RunFileService:
    """Opens run files and records exits on behalf of other processes.

    Each method must always be called from the same thread, and logs its errors.
    """

    def __init__(self, state_dir: str, namespace: str, node: str) -> None:
        self._state_location = state_dir, namespace, node
        self._node = node
        self._ledger: Ledger | None = None
        self._failures = 0

    def open_run_file(self, role: str) -> FileIO | None:
        flags = os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW | os.O_NONBLOCK
        try:
            file = FileIO(os.open(file_of_role(*self._state_location, role, "run"), flags, 0o600), "r+")
            with suppress(OSError):
                if not os.fstat(file.fileno()).st_size:
                    # Touch the file, or it might be removed as unused before the client locks it.
                    os.utime(file.fileno())
            return file
        except OSError as error:
            self._log_failure("cannot open a run file for another user", error)
            return None

    def save_end(self, role: str, term: int, cluster_id: bytes) -> None:
        """Record in the ledger that the command of `term` has exited. `cluster_id` is the cluster ID."""
        if not 0 < term <= MAX_TERM:
            return
        try:
            self._ledger = self._ledger or Ledger.open(ledger_path(*self._state_location), self._node)
            self._ledger.save_end(check_role(role), term, cluster_id)
        except PolityError as error:
            self._log_failure("cannot record that another user's command has exited", error)

    def _log_failure(self, message: str, error: Exception) -> None:
        self._failures += 1
        logger.warning("%s: %s", message, error, extra=occurrence(self._failures))
