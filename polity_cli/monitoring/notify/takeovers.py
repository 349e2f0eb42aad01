"""Distinguishes failovers from planned moves, using the fixed reason texts in the roles' logs."""

from collections.abc import Iterable, Iterator
from typing import NamedTuple

from polity_cli.core.consensus.endings import Cause
from polity_cli.core.consensus.uses import Kind
from polity_cli.monitoring.status.changes import HolderChange
from polity_cli.monitoring.status.interruptions import interruptions
from polity_cli.monitoring.status.work import RoleFacts, SeatFacts


class Failover(NamedTuple):
    """A failover, at Unix time `at`.

    After an outage in which no other node took over, `holder` equals `previous`.
    """

    role: str
    seat: str
    term: int
    holder: str
    previous: str
    at: int
    reason: str


def take_overs(roles: Iterable[RoleFacts], changes: Iterable[HolderChange]) -> Iterator[Failover]:
    """Yield the failovers of services, and of roles that have a [roles.NAME] table."""
    services = set()
    for facts in roles:
        if facts.use and facts.use.kind is Kind.SERVICE:
            services |= {seat.name for seat in facts.seats}
            for seat in facts.seats:
                if seat.is_held:
                    yield from _failovers_of_seat(facts.role, seat)
    for change in changes:
        if change.role in services or change.holder is None or change.holder == change.previous_holder:
            continue
        if change.cause is Cause.HOLDER_GONE:
            previous = change.previous_holder or "another node"
            yield Failover(
                change.role, change.role, change.term, change.holder, previous, change.at, change.reason
            )


def _failovers_of_seat(role: str, seat: SeatFacts) -> Iterator[Failover]:
    """Yield all failovers in the seat's log, because a role may move twice between two reads.

    A return to the same node counts only after an outage.
    """
    for interruption in interruptions(seat.log):
        if (successor := interruption.successor) is None:
            continue
        holder = str(successor.holder)
        if holder != interruption.node or interruption.ending.may_be_outage:
            previous = interruption.node or "its previous holder"
            yield Failover(
                role, seat.name, successor.term, holder, previous, successor.at, interruption.reason
            )
