"""Refuses to move or stop a pinned role. This only explains: the work lock keeps the work in place."""

from collections.abc import Callable, Mapping
from contextlib import suppress

from polity_cli.client.session import Session
from polity_cli.consensus.drain_marks import roles_in
from polity_cli.consensus.operation import Outcome, Verdict
from polity_cli.consensus.tenure import VACANT, Tenure, check_role
from polity_cli.consensus.work_locks import lock_of
from polity_cli.errors import NoQuorum, OutcomeUnknown
from polity_cli.run import pins
from polity_cli.system.clock import Deadline
from polity_cli.transport.port import GOSSIP_TICK_S


def unless_pinned(
    session: Session, operation: Callable[..., Outcome], *, to: str | None = None
) -> Callable[..., Outcome]:
    """Wrap a change of a role, so that it raises Pinned. A transfer `to` the pin's node is allowed."""

    def checked(seat: str, *, deadline: Deadline, retry: bool) -> Outcome:
        lock = session.query(lock_of(check_role(seat)), deadline=deadline, retry=retry)
        if lock.tenure is None:
            return lock  # there is no quorum, and nothing was changed
        pin = pins.pin_in(session, seat, lock.tenure, deadline)
        if pin is not None and pin.node != to:
            raise pins.refusal(seat, pin)
        outcome = operation(seat, deadline=deadline, retry=retry)
        node = lock.tenure.holder
        if node is not None and node != to and outcome.verdict in (Verdict.RECALLED, Verdict.TRANSFERRED):
            _check_no_late_pin(session, seat, node, deadline)
        return outcome

    return checked


def _check_no_late_pin(session: Session, seat: str, node: str, deadline: Deadline) -> None:
    """Raise Pinned if a pin has overtaken the change that took the seat from `node`.

    Role and lock are two registers, so both changes can be decided. The supervisor obeys the one that it
    learns first: either it stops the work and frees the lock, or it keeps the work and takes the role back.
    A later pin always loses (`units/supervisor/custody.py`).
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
        f"{seat} was pinned at the same moment, and it is not known yet whether {node} keeps it",
        hint="`polity status` shows where it runs",
    )


def check_no_pin_on(session: Session, node: str, tenures: Mapping[str, Tenure], deadline: Deadline) -> None:
    """Raise Pinned if a seat is pinned to `node`."""
    for seat in roles_in(tenures):
        lock = tenures.get(lock_of(seat), VACANT)
        if lock.holder == node and (pin := pins.pin_in(session, seat, lock, deadline)):
            raise pins.refusal(seat, pin)
