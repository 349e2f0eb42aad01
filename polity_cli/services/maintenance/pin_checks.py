"""Refuses attempts to move or stop a pinned role.

These checks exist to give the user a clear error. It is the work lock that keeps the service in place.
"""

from collections.abc import Callable
from contextlib import suppress

from polity_cli.core.client.session import Session
from polity_cli.core.consensus.operation import Outcome, Verdict
from polity_cli.core.consensus.tenure import HolderKind, Tenure, check_role
from polity_cli.core.consensus.work_locks import lock_of
from polity_cli.core.operations import own_voter
from polity_cli.core.transport.port import GOSSIP_TICK_S
from polity_cli.errors import NoQuorum, OutcomeUnknown
from polity_cli.roles.run import pins
from polity_cli.system.clock import Deadline
from polity_cli.system.waits import waiting_for

_CHANGE_VERDICTS = (Verdict.RECALLED, Verdict.TRANSFERRED)


def unless_pinned(
    session: Session, operation: Callable[..., Outcome], *, to: str | None = None
) -> Callable[..., Outcome]:
    """Wrap a role operation so that it raises Pinned if the role is pinned.

    A transfer is allowed if `to` is the pinned node.
    """

    def checked(seat: str, *, deadline: Deadline, retry: bool) -> Outcome:
        if elected := _elected_tenure(session, check_role(seat)):
            outcome = operation(seat, deadline=deadline, retry=retry)
            was_ledger_behind = outcome.tenure is not None and elected.claim not in outcome.tenure.after
            if outcome.verdict in _CHANGE_VERDICTS and was_ledger_behind and outcome.previous_holder:
                _check_no_late_pin(session, seat, outcome.previous_holder, deadline)
            return outcome
        lock = session.query(lock_of(seat), deadline=deadline, retry=retry)
        if lock.tenure is None:
            return lock  # there is no quorum, and nothing was changed
        pin = pins.pin_in(session, seat, lock.tenure, deadline)
        if pin is not None and pin.node != to:
            raise pins.refusal(seat, pin)
        outcome = operation(seat, deadline=deadline, retry=retry)
        node = lock.tenure.holder
        if node is not None and node != to and outcome.verdict in _CHANGE_VERDICTS:
            _check_no_late_pin(session, seat, node, deadline)
        return outcome

    return checked


def _elected_tenure(session: Session, seat: str) -> Tenure | None:
    """Return the seat's tenure if this node's ledger shows a role of `polity elect`, which cannot be pinned.

    That saves the quorum read of a work lock that does not exist.
    """
    tenure = own_voter.latest(session, seat)
    match tenure.kind:
        case HolderKind.NONE | HolderKind.LEASED | HolderKind.PINNED:
            return None
        case HolderKind.UNMARKED | HolderKind.GRANTED | HolderKind.NO_TAKE_OVER:
            lock = own_voter.latest(session, lock_of(seat))
            return tenure if lock.is_unused and not own_voter.is_unreadable(session) else None


@waiting_for("the supervisor on the previous holder")
def _check_no_late_pin(session: Session, seat: str, node: str, deadline: Deadline) -> None:
    """Raise Pinned if a concurrent pin overrode the change that took the seat from `node`.

    The role and its work lock are separate registers, so both changes can be committed. The supervisor obeys
    the one that it sees first: it either stops the service and releases the lock, or keeps the service and
    reacquires the role. A later pin always loses (`units/supervisor/work_lock_manager.py`).

    Raises OutcomeUnknown if the supervisor does neither in time.
    """
    lock = session.query(lock_of(seat), deadline=deadline).tenure
    if lock is None or not lock.is_pinned or lock.holder != node:
        return
    with suppress(NoQuorum):
        while deadline.left_s() and not session.stop.wait(GOSSIP_TICK_S):
            is_back = session.tenure_of(seat, deadline=deadline).holder == node
            if session.tenure_of(lock_of(seat), deadline=deadline).holder != node:
                return
            if is_back:
                raise pins.refusal(seat, pins.pin_in(session, seat, lock, deadline) or pins.Pin(node))
    raise OutcomeUnknown(
        f"{seat} was pinned at the same moment, so it may or may not stay on {node}",
        hint="`polity status` shows where it runs",
    )
