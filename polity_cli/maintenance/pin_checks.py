"""Refuses to move or stop a pinned role. This only explains: the work lock keeps the work in place."""

from collections.abc import Callable, Mapping

from polity_cli.client.session import Session
from polity_cli.consensus.drain_marks import roles_in
from polity_cli.consensus.operation import Outcome
from polity_cli.consensus.tenure import VACANT, Tenure, check_role
from polity_cli.consensus.work_locks import lock_of
from polity_cli.errors import Pinned
from polity_cli.run import pins
from polity_cli.system.clock import Deadline


def unless_pinned(
    session: Session, operation: Callable[..., Outcome], *, to: str | None = None
) -> Callable[..., Outcome]:
    """Wrap a recall or a transfer, so that it raises Pinned. A transfer `to` the pin's node is allowed."""

    def checked(seat: str, *, deadline: Deadline, retry: bool) -> Outcome:
        lock = session.query(lock_of(check_role(seat)), deadline=deadline, retry=retry)
        if lock.tenure is None:
            return lock  # there is no quorum, and nothing was changed
        pin = pins.pin_in(session, seat, lock.tenure, deadline)
        if pin is not None and pin.node != to:
            raise pins.refusal(seat, pin)
        return operation(seat, deadline=deadline, retry=retry)

    return checked


def check_no_pin_on(
    session: Session, node: str, tenures: Mapping[str, Tenure], state: str, deadline: Deadline
) -> None:
    """Raise Pinned if a seat is pinned to `node`. The message begins with the node's `state`."""
    for seat in roles_in(tenures):
        lock = tenures.get(lock_of(seat), VACANT)
        if lock.holder == node and (pin := pins.pin_in(session, seat, lock, deadline)):
            refusal = pins.refusal(seat, pin)
            raise Pinned(f"{node} {state}: {refusal}", hint=refusal.hint)
