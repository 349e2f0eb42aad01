"""Lets only one `polity run` of a role wait on this node for a cron slot: the run for the latest slot.

Otherwise runs would pile up while one command takes longer than the time between two slots. Each waiting run
locks one byte of a common file: the byte's position is the time of its slot, in minutes. A run finds the
runs for the same or a later slot by testing for locks from its own position on. The kernel releases a lock
when its process ends.
"""

import os
from contextlib import suppress

from polity_cli.core.config.settings import Settings
from polity_cli.core.consensus.names import composed
from polity_cli.roles.run.run_locks import file_of_role
from polity_cli.roles.run.slots.cron import slot_at, time_of
from polity_cli.system.byte_locks import lock_byte, locked_byte
from polity_cli.system.files import make_private_folder


class SlotLock:
    """The lock of one run that is waiting for `slot`. All local runs of a role use the same `path`."""

    def __init__(self, path: str, slot: str) -> None:
        self._minute = int(time_of(slot).timestamp()) // 60
        make_private_folder(os.path.dirname(path))
        self._path = path
        self._fd = self._open()

    def other(self) -> str:
        """Return the slot of another run that is waiting for the same or a later time.

        If there is none, take the lock and return an empty string. Raises OSError.
        """
        if not os.fstat(self._fd).st_nlink:
            removed = self._fd  # The last waiting run has removed the file.
            self._fd = self._open()
            os.close(removed)
        if (minute := locked_byte(self._fd, self._minute)) is not None:
            return slot_at(60 * max(minute, self._minute))
        lock_byte(self._fd, self._minute)  # if another run was faster, the next call finds that run
        return ""

    def close(self) -> None:
        """End the wait, so that another run may wait. The last run removes the file."""
        with suppress(OSError):
            if os.fstat(self._fd).st_nlink and locked_byte(self._fd, 0) is None:
                os.unlink(self._path)
        os.close(self._fd)

    def _open(self) -> int:
        return os.open(self._path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)


def slot_lock_of(settings: Settings, role: str, slot: str) -> SlotLock:
    """Open the lock of a run on this node. Raises OSError.

    The file is named after the Serf agent's address, because the node's name is unknown while Serf is down.
    """
    location = settings.state_dir, settings.namespace, settings.rpc_addr
    return SlotLock(file_of_role(*location, composed(role), "turn"), slot)
