"""Tells take-overs from planned moves, by the reasons in the logs of the roles, whose texts never change."""

from collections.abc import Iterable, Iterator
from typing import NamedTuple

from polity_cli.consensus.history import HOLDER_GONE
from polity_cli.consensus.tenure import PAUSED
from polity_cli.consensus.uses import Kind
from polity_cli.run.reasons import DRAINED, Cause, ending_of
from polity_cli.run.slots.retries import LOSSES
from polity_cli.status.changes import HolderChange
from polity_cli.status.work import RoleFacts, SeatFacts

_FAILURES = Cause.LEASE_OVER, Cause.KILLED, Cause.UNHEALTHY, Cause.DETACHED, Cause.TIMED_OUT


class TakeOver(NamedTuple):
    """`at` is a Unix time."""

    role: str
    seat: str
    term: int
    holder: str
    previous: str
    at: int
    reason: str


def take_overs(roles: Iterable[RoleFacts], changes: Iterable[HolderChange]) -> Iterator[TakeOver]:
    """Yield the take-overs by which services, and roles with a table [roles.NAME], got their holders."""
    services = set()
    for facts in roles:
        if facts.use and facts.use.kind is Kind.SERVICE:
            services |= {seat.name for seat in facts.seats}
            yield from filter(None, (_of_seat(facts.role, seat) for seat in facts.seats if seat.is_held))
    for role, term, holder, previous, at, reason, *_ in changes:
        if role not in services and holder and holder != previous and reason.startswith(HOLDER_GONE):
            yield TakeOver(role, role, term, holder, previous or "another node", at, reason)


def _of_seat(role: str, seat: SeatFacts) -> TakeOver | None:
    """The cause is in the holder's first tenure, or in the vacancy before that."""
    holder, log = str(seat.tenure.holder), seat.log
    before = next((index for index, it in enumerate(log) if it.holder not in (None, holder)), 0)
    if not before or log[before].holder == PAUSED:
        return None
    first = next(it for it in reversed(log[:before]) if it.holder)
    if reason := next(filter(_is_failure, (log[before - 1].reason, first.reason)), None):
        return TakeOver(role, seat.name, first.term, holder, str(log[before].holder), first.at, reason)
    return None


def _is_failure(reason: str) -> bool:
    cause, code = ending_of(reason)
    is_loss = reason.startswith(LOSSES) and not reason.startswith(DRAINED)
    return is_loss or cause in _FAILURES or (cause is Cause.ENDED and code != 0)
