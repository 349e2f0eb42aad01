"""Implements `polity service unblock`, with which an operator confirms that a blocked service has stopped.

It releases the work lock, and informs the local supervisor if that is the one that is blocked.
"""

from contextlib import suppress
from typing import NamedTuple

from polity_cli.core.client.session import Session
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.core.consensus.work_locks import lock_of
from polity_cli.core.operations import uses
from polity_cli.core.operations.seats import seat_names, split_seat
from polity_cli.errors import BadInput, OutcomeUnknown
from polity_cli.roles.run import disk_pins, work_lock
from polity_cli.services.units.dropins import inspection
from polity_cli.services.units.managed_service import ManagedService, service_of_role
from polity_cli.services.units.setup.supervisor_state import state_of
from polity_cli.system import files, systemd
from polity_cli.system.clock import Deadline
from polity_cli.system.shell import shell_word


class BlockedWork(NamedTuple):
    """A service that may still be running on `node`.

    The evidence is the work `lock`, or a report from the supervisor of the local `service`.
    """

    node: str | None
    lock: Tenure | None
    service: ManagedService | None


def find(session: Session, role: str, deadline: Deadline) -> BlockedWork:
    """Return what blocks a role or a seat. Raises PolityError."""
    lock = work_lock.blocking(session, role, deadline)
    is_elsewhere = lock is not None and lock.holder != session.node
    service = None if is_elsewhere else _blocked_service(split_seat(role)[0])
    if lock is not None:
        return BlockedWork(lock.holder, lock, service)
    return BlockedWork(session.node if service else None, None, service)


def check_other_seats(session: Session, role: str, deadline: Deadline) -> None:
    """Raise BadInput if a seat of the role is blocked, other than the first. Raises PolityError."""
    use = uses.read(session, session.name_of(role, deadline=deadline), deadline)
    for seat in seat_names(session, role, use.seats if use else 1, deadline)[1:]:
        if lock := work_lock.blocking(session, seat, deadline):
            raise BadInput(
                f"nothing was changed: the blocked seat is {seat}, which may still run on {lock.holder}",
                hint=f"run `polity service unblock {shell_word(seat)}`",
            )


def _blocked_service(role: str) -> ManagedService | None:
    """Return the service with this role if its local supervisor cannot stop it. Raises Unfit."""
    service = service_of_role(role) if systemd.is_running() else None
    return service if service and state_of(service).left else None


def _restore_pause(session: Session, role: str, deadline: Deadline) -> None:
    """Pause the role again, so that no node starts with data that a dead node has only partly restored."""
    tenure = session.tenure_of(role, deadline=deadline)
    if tenure.is_paused:
        return
    after = disk_pins.restore_pause(session, role, tenure, deadline).tenure
    if after is None or not after.is_paused:
        raise OutcomeUnknown(
            f"{role} is still blocked, because polity could not confirm that it is paused again",
            hint="run this command again",
        )


def _release_lock(session: Session, role: str, block: BlockedWork, deadline: Deadline) -> bool:
    """Release the work lock, and return whether that succeeded.

    This retries if the lock gets a new term on the same node, for example from a concurrent `unpin`.
    """
    lock = block.lock
    while lock is not None and lock.holder == block.node:
        if disk_pins.suspends_pause(lock):
            _restore_pause(session, role, deadline)
        if work_lock.unblock(session, lock_of(role), lock, deadline):
            return True
        lock = work_lock.blocking(session, role, deadline)
    return False


def lift(session: Session, role: str, block: BlockedWork, deadline: Deadline) -> bool:
    """Release the lock and notify the local supervisor.

    Return whether either was done. Raises PolityError.
    """
    is_done = _release_lock(session, role, block, deadline)
    if block.service is None or block.node != session.node:
        return is_done
    inspection.check_systemd(as_root=not is_done)
    with suppress(OSError):  # the supervisor has just exited
        files.replace(block.service.unblock_file, b"", 0o644)
        return True
    return is_done
