"""Reads the standby queues of the roles, for `reader.py` to add to a view."""

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence

from polity_cli.core.client.session import Session
from polity_cli.core.consensus.drain_marks import roles_in
from polity_cli.core.consensus.endings import DRAINED
from polity_cli.core.consensus.lease_list import may_be_truncated
from polity_cli.core.consensus.messages import RunningLease
from polity_cli.core.consensus.places import (
    KEY_LENGTH,
    Place,
    in_serving_order,
    is_place,
    key_of,
    unfit_queue,
)
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.core.operations.merged_queues import merged_notes, merged_places
from polity_cli.core.operations.waiters import (
    has_voting_ledger,
    places_by_role,
    unfit_by_role,
    unfit_nodes,
)
from polity_cli.core.transport.port import ANSWER_S
from polity_cli.core.wire.codec import RESPONSE_BYTES
from polity_cli.core.wire.report import Phase
from polity_cli.errors import NoQuorum
from polity_cli.monitoring.view.view import StandbyNote, View
from polity_cli.roles.run.reasons import STILL_HERE
from polity_cli.serf.member_status import MemberStatus
from polity_cli.system.clock import Deadline

_FEW_ROLES = 10
"""With up to this many held roles, use one query per role, which is fast enough and more widely supported."""
_LIST_TIMEOUT_S = 1.0
"""The time limit for listing all leases. Agents need milliseconds, but a voter may be slow or down."""


def read_queue_view(session: Session, seat: str, deadline: Deadline) -> View:
    """Read a view that has only the queue of a seat. Raises SerfError."""
    view = read_member_view(session)
    return view._replace(queues=read_queues(session, view.names_of(seat), deadline))


def read_member_view(session: Session) -> View:
    """Read a view that has only what Serf shows about the nodes. Raises SerfError."""
    members = session.members()
    alive = [node for node in members if node.status == MemberStatus.ALIVE]
    return View(
        members={node.name: node.status for node in members},
        leaving={node.name: node.leaving_since for node in alive if node.is_leaving},
        retired={node.name for node in members if node.is_retired},
        namespace=session.namespace,
    )


def read_queues(session: Session, roles: Iterable[str], deadline: Deadline) -> dict[str, Sequence[Place]]:
    """Return the queues of those roles for which a voter answers. Raises SerfError."""
    queues: dict[str, Sequence[Place]] = {}
    for role in roles:
        places = merged_places(session, role, deadline)
        if places is not None:
            queues[role] = places
    return queues


def with_queues(session: Session, view: View, seats: Collection[str], deadline: Deadline) -> View:
    """Add the queues and notes of these seats. Raises SerfError."""
    names = sorted({*view.names_of(seat) for seat in seats})
    queues = read_queues(session, names, deadline.within(ANSWER_S * len(names)))
    notes = {name: merged_notes(session, name, deadline.within(ANSWER_S)) for name in queues}
    return view._replace(queues=queues, notes=_parse_notes(notes))


def with_all_queues(session: Session, view: View, deadline: Deadline) -> View:
    """Add the queues and notes of all roles from one voter, which takes few queries. Raises SerfError."""
    tenures = roles_in(view.registers)
    services = {seat for seat in tenures if view.is_service(seat)}
    lease_lists = _list_leases(session, tenures, deadline.within(min(_LIST_TIMEOUT_S, deadline.left_s() / 2)))
    terms = {(lease.role, lease.term) for leases in lease_lists for lease in leases}
    renewed = {seat for seat, tenure in tenures.items() if (seat, tenure.term) in terms}
    if lease_lists and not may_be_truncated(lease_lists[0], RESPONSE_BYTES):
        places = _places_by_key(lease_lists[0])
        queues = {seat: places.get(key_of(seat), ()) for seat in tenures}
        notes = {
            seat: unfit_nodes(places.get(key_of(unfit_queue(seat)), ()), session.last_members)
            for seat in services
        }
    else:
        queues = places_by_role(session, tenures, deadline, also=services)
        roles = sorted({view.role_of(seat) for seat in services if seat in queues})
        notes = unfit_by_role(session, roles, deadline)
    return view._replace(queues=queues, notes=_parse_notes(notes), renewed=renewed)


def with_missed_places(
    session: Session, view: View, seats: Iterable[str], deadline: Deadline, *, is_for_display: bool = False
) -> View:
    """Correct the result of `with_all_queues` where the reports of all nodes do not confirm it.

    A healthy cluster of agents needs no query for this. Raises SerfError.
    """
    unconfirmed = [
        seat for seat in seats if not _reports_confirm_queue(view, seat, is_for_display=is_for_display)
    ]
    names = {name for seat in unconfirmed for name in view.names_of(seat) if name in view.queues}
    queues = dict(view.queues)
    for name in sorted(names):
        queues.update(read_queues(session, [name], deadline.within(ANSWER_S)))
    return view._replace(queues=queues) if names else view


def _reports_confirm_queue(view: View, seat: str, *, is_for_display: bool) -> bool:
    queued = view.places(seat)
    for node, runs in view.work(seat).items():
        is_missing = node not in queued and view.takes_work(node)
        if is_missing and any(work.phase == Phase.STANDBY for work in runs):
            return False
    # Any node that sends no report could be a standby. Monitoring only needs to know that there is one.
    return not view.silent or (is_for_display and bool(queued))


def _list_leases(
    session: Session, tenures: Mapping[str, Tenure], deadline: Deadline
) -> list[tuple[RunningLease, ...]]:
    """Return each voter's list of all leases, or nothing if another way of reading them is as fast.

    This needs `polity agent`, because a response to a Serf query has room for only a few leases.
    """
    is_few = sum(not tenure.is_vacant for tenure in tenures.values()) <= _FEW_ROLES
    if is_few or not session.has_agent or has_voting_ledger(session, deadline):
        return []
    try:
        return session.leases.running(deadline)
    except NoQuorum:
        return []


def _places_by_key(leases: Iterable[RunningLease]) -> dict[str, Sequence[Place]]:
    by_key = defaultdict(list)
    for lease in leases:
        if is_place(lease.role):
            by_key[lease.role[:KEY_LENGTH]].append((lease.role, lease.node, lease.term))
    return {key: in_serving_order(entries) for key, entries in by_key.items()}


def _parse_notes(texts: Mapping[str, Mapping[str, str]]) -> dict[str, dict[str, StandbyNote]]:
    notes = {}
    for role, by_node in texts.items():
        notes[role] = {node: _parse_note(text) for node, text in by_node.items()}
    return notes


def _parse_note(text: str) -> StandbyNote:
    why = text.removeprefix(STILL_HERE)
    return StandbyNote(why, is_stray=text.startswith(STILL_HERE), is_drained=text == DRAINED)
