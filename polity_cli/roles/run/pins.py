"""Reads and changes pins. A pin keeps a managed service on its current node, whatever happens.

A pin is a tenure of the work lock that needs no lease, so no other node can take the lock over. Each of the
following steps is a transfer from the holder to itself, conditional on the term. None of them marks the
previous tenure as released or records that its work has stopped.

1. `pin`, from any node, creates a marked tenure without a lease. When the holder learns that it was chosen,
   it drops its deadline and disarms the watchdog.
2. `unpin`, from any node, creates an unmarked tenure without a lease. The holder then confirms a lease, sets
   a deadline, and arms the watchdog.
3. The holder creates a tenure with a lease, and keeps renewing it. `--fence manual` skips this step.

The lock can therefore expire only while its holder has a deadline. See
`services/units/supervisor/work_lock_manager.py` for the holder's side, and `disk_pins.py` for pinning a
service that is down.
"""

from collections.abc import Collection
from typing import NamedTuple

from polity_cli.core.client.session import Session
from polity_cli.core.consensus.operation import Outcome
from polity_cli.core.consensus.tenure import PINNED, Tenure
from polity_cli.core.consensus.work_locks import lock_of
from polity_cli.core.operations.merged_queues import has_left, merged_places
from polity_cli.core.operations.reports import alive_nodes, read_reports
from polity_cli.core.operations.seats import split_seat
from polity_cli.core.wire.report import NodeReport, Origin
from polity_cli.errors import Pinned
from polity_cli.system.clock import Deadline
from polity_cli.system.shell import shell_word

# These reasons are stored in the log of a work lock, so they must not change.
PIN = "pinned"
"""A colon and the user's reason may follow."""
UNPIN = "unpinned"
LEASED_AGAIN = "the lock needs its lease again"


class Pin(NamedTuple):
    """An active pin.

    `since` is a Unix time. If the voters no longer have the log entry, `since` is 0 and `reason` is empty.
    """

    node: str
    reason: str = ""
    since: int = 0


def pin_of(session: Session, seat: str, deadline: Deadline) -> Pin | None:
    """Return the pin of `seat`, which must use the voters' spelling, or None. Raises PolityError."""
    lock = session.tenure_of(lock_of(seat), deadline=deadline)
    return pin_in(session, seat, lock, deadline)


def pin_in(session: Session, seat: str, lock: Tenure, deadline: Deadline) -> Pin | None:
    """Return the pin in a work lock that the caller has read. This sends a query only if it is pinned."""
    if lock.holder is None or not lock.is_pinned:
        return None
    for entry in session.tenures(lock_of(seat), current=lock, limit=1, deadline=deadline):
        if entry.term == lock.term:
            _, _, reason = entry.reason.partition(": ")  # "pinned: REASON"
            return Pin(lock.holder, reason, entry.at)
    return Pin(lock.holder)


def check_unpinned(session: Session, seat: str, deadline: Deadline) -> None:
    """Raise Pinned if the seat is pinned. Raises PolityError."""
    pin = pin_of(session, seat, deadline)
    if pin is not None:
        raise refusal(seat, pin)


def refusal(seat: str, pin: Pin) -> Pinned:
    """Return the error for anything that would move or stop a pinned seat."""
    reason = f" ({pin.reason})" if pin.reason else ""
    role, _ = split_seat(seat)
    return Pinned(
        f"{seat} is pinned to {pin.node}{reason}, so polity will not move or stop it",
        hint=f"when the maintenance is finished, run `polity unpin {shell_word(role)}`",
    )


def pin(
    session: Session, name: str, lock: Tenure, reason: str, deadline: Deadline, *, mark: bytes = PINNED
) -> Outcome:
    """Propose a pin after this tenure of the lock `name`. Raises PolityError."""
    return _propose_next_term(session, name, lock, logged(reason), deadline, mark=mark)


def logged(reason: str) -> str:
    """Return the text to log for a pin, including the user's reason."""
    return f"{PIN}: {reason}" if reason else PIN


def unpin(session: Session, name: str, lock: Tenure, deadline: Deadline) -> Outcome:
    """Propose removing a pin. The lock still cannot expire afterwards. Raises PolityError."""
    return _propose_next_term(session, name, lock, UNPIN, deadline)


def lease_again(session: Session, name: str, lock: Tenure, deadline: Deadline) -> Outcome:
    """Propose that the lock can expire again.

    Only the holder may call this, after it has set a deadline. Raises PolityError.
    """
    return _propose_next_term(session, name, lock, LEASED_AGAIN, deadline, leased=True)


def _propose_next_term(
    session: Session,
    name: str,
    lock: Tenure,
    reason: str,
    deadline: Deadline,
    *,
    leased: bool = False,
    mark: bytes = b"",
) -> Outcome:
    """Transfer the lock from its holder to that same node, provided that its term is still that of `lock`."""
    assert lock.holder is not None
    with session.changing_work_locks():
        return session.transfer(
            name,
            lock.holder,
            term=lock.term,
            anew=True,
            leased=leased,
            mark=mark,
            reason=reason,
            deadline=deadline,
        )


def contenders(session: Session, seat: str, deadline: Deadline, *, confirm: bool = False) -> set[str]:
    """Return the live nodes that hold a seat or may be standbys for it. Raises PolityError.

    `confirm` leaves out standbys that have just left, at the cost of one query for each standby.
    """
    role, _ = split_seat(seat)
    alive = set(alive_nodes(session))
    places = merged_places(session, role, deadline, is_urgent=True)
    if places is None:  # too few voters have answered
        return alive
    holder = session.tenure_of(seat, deadline=deadline).holder
    if confirm:
        places = [place for place in places if not has_left(session, role, place, deadline)]
    standbys = {place.node for place in places}
    return alive & {holder, *standbys}


def nodes_ignoring_work_lock(
    session: Session, seat: str, nodes: Collection[str], deadline: Deadline
) -> list[str]:
    """Return the `nodes` that might start the service without its work lock. Raises PolityError.

    `polity run` never takes the lock. Every supervisor version that sends reports does take it.
    """
    role, _ = split_seat(seat)
    reports = read_reports(session, nodes, roles=[role, seat], fresh_s=None, deadline=deadline)
    return sorted(node for node in nodes if not _has_only_managed_services(reports.get(node, NodeReport())))


def _has_only_managed_services(report: NodeReport) -> bool:
    return {work.origin for work in report.work} == {Origin.TIE}
