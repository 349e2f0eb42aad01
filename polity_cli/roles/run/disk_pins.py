"""Implements *disk pins*, which mount a failed or paused service's disks on one node without starting it.

1. Any node can make a *request*, by giving the role to the chosen node in a tenure that is marked as a pin.
   That tenure needs no lease and does not permit the service to run.
2. The supervisor on that node acquires the work lock as usual, but in a pinned tenure. If the request has
   been withdrawn by then, it releases the lock again. An unpin withdraws the request first, so either the
   unpin sees the pin or the supervisor sees the unpin.
3. Only then does the supervisor start its own term of the role. It continues as for an ordinary pin
   (`pins.py`) after a reboot: it waits for all previous holders, and confirms the lock.

All other pins are transfers, so a disk pin is recognised by the fact that it fills a vacancy. The marker in
the request and the pin records whether the role was paused. If so, the pause is restored before the pin is
removed.

The marker also records whether the pin blocks all starts (`polity pin --no-start`). An existing pin gets that
block through a transfer with such a marker, and is a disk pin from then on. No other kind of pin directly
follows a pin, so the random claim of an ordinary pin is never mistaken for that marker.
"""

from polity_cli.core.client.session import Session
from polity_cli.core.consensus.ballot import ID_BYTES
from polity_cli.core.consensus.operation import Outcome
from polity_cli.core.consensus.tenure import PAUSED, PINNED, PINNED_IN_PAUSE, Tenure
from polity_cli.system.clock import Deadline

# The voters store these claim prefixes, so they must not change.
_AFTER_FAILURE_MARK = PINNED + b"f"
_NO_START_MARK = PINNED + b"F"
_DURING_PAUSE_MARK, _NO_START_DURING_PAUSE_MARK = PINNED_IN_PAUSE


def is_disk_pin(lock: Tenure) -> bool:
    is_transfer = lock.claim_before == lock.claim
    follows_pin = lock.after[ID_BYTES:].startswith(PINNED)
    return lock.is_pinned and (follows_pin or not is_transfer)


def blocks_starts(lock: Tenure) -> bool:
    """Return whether this tenure of a work lock is a pin under which no service may start."""
    return is_disk_pin(lock) and _has_no_start_mark(lock)


def _has_no_start_mark(tenure: Tenure) -> bool:
    return tenure.is_pinned and tenure.claim.startswith((_NO_START_MARK, _NO_START_DURING_PAUSE_MARK))


def no_start_mark(lock: Tenure) -> bytes:
    """Return the mark that makes this existing pin block all starts."""
    return _NO_START_DURING_PAUSE_MARK if suspends_pause(lock) else _NO_START_MARK


def suspends_pause(lock: Tenure) -> bool:
    """Return whether this is a disk pin whose removal must restore a pause."""
    return is_disk_pin(lock) and lock.claim.startswith(PINNED_IN_PAUSE)


def mark_after(role: Tenure, *, no_start: bool = False) -> bytes:
    """Return the mark of a request or a pin that follows this tenure of the role."""
    if no_start or _has_no_start_mark(role):
        return _NO_START_DURING_PAUSE_MARK if role.stands_for_pause else _NO_START_MARK
    return _DURING_PAUSE_MARK if role.stands_for_pause else _AFTER_FAILURE_MARK


def request(
    session: Session,
    seat: str,
    role: Tenure,
    node: str,
    reason: str,
    deadline: Deadline,
    *,
    no_start: bool = False,
) -> Outcome:
    """Propose a disk pin request as the tenure that follows `role`. Raises PolityError."""
    mark = mark_after(role, no_start=no_start)
    if role.is_vacant:
        return session.elect(seat, as_node=node, mark=mark, reason=reason, deadline=deadline)
    return session.transfer(
        seat, node, term=role.term, anew=True, mark=mark, reason=reason, deadline=deadline
    )


def withdraw(session: Session, seat: str, role: Tenure, deadline: Deadline) -> Outcome:
    """Propose to put the role back as it was before this request. Raises PolityError."""
    if role.stands_for_pause:
        return restore_pause(session, seat, role, deadline)
    return session.recall(seat, term=role.term, reason="the pin was called off", deadline=deadline)


def restore_pause(session: Session, seat: str, role: Tenure, deadline: Deadline) -> Outcome:
    """Propose a pause after this tenure, with the reason of the latest pause. Raises PolityError."""
    log = session.tenures(seat, current=role, deadline=deadline)
    reason = next((entry.reason for entry in log if entry.holder == PAUSED), "")
    if role.is_vacant:
        return session.elect(seat, as_node=PAUSED, reason=reason, deadline=deadline)
    return session.transfer(seat, PAUSED, term=role.term, anew=True, reason=reason, deadline=deadline)
