"""Reads a role's queue from several voters, for commands that act on it.

One voter's queue can be wrong for a minute or more: it lacks the places that were renewed while it was away
or before it rebooted, and keeps those that were given up in the meantime.
"""

from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from functools import partial

from polity_cli.core.client.session import Session
from polity_cli.core.consensus.places import NEAREST, Place, UnfitNote, unfit_queue
from polity_cli.core.operations.waiters import has_local_queues, places_by_voter, queue_of, unfit_nodes
from polity_cli.core.transport.port import ANSWER_S
from polity_cli.errors import NoQuorum
from polity_cli.system.clock import Deadline


def merged_places(
    session: Session, role: str, deadline: Deadline, *, is_urgent: bool = False
) -> list[Place] | None:
    """Return the places that any voter knows, in serving order, or None if no voter answers.

    Unless a quorum agrees on a queue that is not empty, this waits briefly for all live voters, because
    several may have rebooted in turn. With `is_urgent`, any quorum is enough. Raises SerfError, LedgerError.
    """
    lists = _read_lists(session, role, deadline, is_quorum_enough=is_urgent)
    return (
        _merge(lists, partial(has_left, session, role, deadline=deadline.within(ANSWER_S))) if lists else None
    )


def merged_notes(session: Session, role: str, deadline: Deadline) -> dict[str, str]:
    """Return why each ineligible standby has left the queue, according to a quorum. Raises SerfError."""
    name = unfit_queue(role)

    def is_withdrawn(place: Place) -> bool:
        return has_left(
            session, name, place._replace(node=UnfitNote.of(place).node), deadline.within(ANSWER_S)
        )

    lists = _read_lists(session, name, deadline, is_quorum_enough=True)
    return unfit_nodes(_merge(lists, is_withdrawn), session.last_members)


def has_left(session: Session, role: str, place: Place, deadline: Deadline) -> bool:
    """Ask a quorum whether a waiter has given up this place. Raises NoQuorum, SerfError."""
    leases = session.leases.latest_of_place(role, place, deadline=deadline)
    return max(lease.term for lease in leases) == place.ticket + 1


def _read_lists(
    session: Session, role: str, deadline: Deadline, *, is_quorum_enough: bool
) -> list[Sequence[Place]]:
    """Return one list of places for each voter that answers."""
    voter_list = session.voter_list(deadline=deadline)
    # Only the local list is complete if the queue is too long for a reply.
    local = queue_of(session, role, deadline=deadline) if has_local_queues(session, deadline) else None
    by_voter: dict[bytes, Sequence[Place]] = {}
    for voter, places in places_by_voter(session, role, deadline.within(ANSWER_S) if local else deadline):
        by_voter[voter] = places
        is_agreed = bool(places) and all(other == places for other in by_voter.values())
        if (is_agreed or is_quorum_enough) and voter_list.is_quorum(set(by_voter)):
            break
    return [local.places, *by_voter.values()] if local else list(by_voter.values())


def _merge(lists: Sequence[Sequence[Place]], is_gone: Callable[[Place], bool]) -> list[Place]:
    """Combine the lists. `is_gone` costs a query, so it checks only disputed places near the front."""
    merged = _newest(place for places in lists for place in places)
    with suppress(NoQuorum):
        for place in merged[:NEAREST]:
            if not all(place in places for places in lists) and is_gone(place):
                merged.remove(place)
    return merged


def _newest(places: Iterable[Place]) -> list[Place]:
    """Return each waiter's latest place, in serving order. A waiter that steps back gets a higher ticket."""
    by_waiter = {}
    for place in sorted(places, key=lambda place: place.ticket):
        by_waiter[place.node, place.priority, place.number] = place
    return sorted(by_waiter.values(), key=lambda place: place.rank)
