"""Reads the queue of standbys for a role from one voter. To act on it, use `merged_queues.py`."""

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from functools import partial

from polity_cli.core.client.session import Session
from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.active_roles import ListKind
from polity_cli.core.consensus.places import Place, RoleQueue, UnfitNote, key_of, unfit_queue
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.core.operations.direct_reads import is_patient
from polity_cli.core.transport.port import Node
from polity_cli.core.voter import active_names
from polity_cli.core.voter.ledger import Ledger
from polity_cli.serf.member_status import MemberStatus
from polity_cli.system.clock import Deadline


def queue_of(session: Session, role: str, *, deadline: Deadline) -> RoleQueue | None:
    """Return the queue of a role, by the name that the voters know.

    If this node's ledger cannot tell, its voter is asked, or else all voters. Returns None if none of them
    answers. Raises SerfError, LedgerError.
    """
    if queue := _read_as_voter(session, lambda ledger: ledger.queue(role), deadline):
        return queue
    voter_list = session.voter_list(deadline=deadline)
    asks_own_voter = session.has_own_voter(deadline)
    sends = 2 if asks_own_voter else 1  # the second one goes to all voters
    _start_read(session, voter_list, deadline, asks_own_voter=asks_own_voter)
    query = m.AskQueue(session.voters.rng.id(), voter_list.polity, role)
    for node, reply in session.voters.answers(query, deadline, partial(_should_give_up, session, sends)):
        if isinstance(reply, m.Queue) and voter_list.node_of(reply.voter) == node:
            return reply.queue
    return None


def excerpt_of(
    session: Session, role: str, place: Place, *, deadline: Deadline
) -> tuple[RoleQueue, int] | None:
    """Ask all voters for `RoleQueue.excerpt`. Returns None if none of them answers. Raises SerfError."""
    voter_list = session.voter_list(deadline=deadline)
    _start_read(session, voter_list, deadline)
    query = m.AskExcerpt(session.voters.rng.id(), voter_list.polity, role, place)
    for node, reply in session.voters.answers(query, deadline, partial(_should_give_up, session, 1)):
        if isinstance(reply, m.Excerpt) and voter_list.node_of(reply.voter) == node:
            return reply.queue, reply.skipped
    return None


def places_by_voter(
    session: Session, role: str, deadline: Deadline
) -> Iterator[tuple[bytes, tuple[Place, ...]]]:
    """Ask all voters for the queue of a role, and yield each voter with its places. Raises SerfError."""
    voter_list = session.voter_list(deadline=deadline)
    _start_read(session, voter_list, deadline)
    silent = set(session.voters.alive(voter_list.voters))
    query = m.AskQueue(session.voters.rng.id(), voter_list.polity, role)
    for node, reply in session.voters.answers(query, deadline, partial(_should_give_up, session, 1)):
        if isinstance(reply, m.Queue) and voter_list.node_of(reply.voter) == node:
            yield reply.voter, reply.queue.places
            silent.discard(reply.voter)
            if not silent:
                return


def _start(
    session: Session, voter_list: VoterList, deadline: Deadline, *, asks_own_voter: bool = False
) -> None:
    """Start an operation on a queue. With `asks_own_voter`, its first query goes only to this node's voter.

    A process whose ledger does not show the queues polls them, so it is spared the list of Serf's members.
    """
    is_polling = asks_own_voter or not has_voting_ledger(session, deadline)
    session.voters.start()
    network = session.connections.network
    if asks_own_voter:
        network.own_voter = session.node
    if is_polling:
        network.listed_voters = {voter.node for voter in voter_list.voters}


def _start_read(
    session: Session, voter_list: VoterList, deadline: Deadline, *, asks_own_voter: bool = False
) -> None:
    """Start an operation that waits for slow voters, and so may also wait for a slow agent."""
    _start(session, voter_list, deadline, asks_own_voter=asks_own_voter)
    if is_patient(session):
        session.voters.allow_slow_agent(deadline)


def _should_give_up(session: Session, max_sends: int, sends: int) -> bool:
    """Return whether to stop waiting for replies.

    Slow voters are worth waiting for, because a standby that does not know the queue causes more load.
    """
    return sends >= max_sends and not session.connections.network.expects_answers


def is_queued(session: Session, role: str, node: str, deadline: Deadline) -> bool | None:
    """Return whether any voter lists `node` in the role's queue.

    Returns None in place of False unless a quorum and that node's voter answer.
    """
    voter_list = session.voter_list(deadline=deadline)
    own = next((entry.voter for entry in voter_list.voters if entry.node == node), None)
    if own is None:
        return None
    _start(session, voter_list, deadline)
    query = m.AskQueue(session.voters.rng.id(), voter_list.polity, role)
    answered = set()
    for sender, reply in session.voters.answers(query, deadline, lambda asks: asks >= 1):
        if isinstance(reply, m.Queue) and voter_list.node_of(reply.voter) == sender:
            if any(place.node == node for place in reply.queue.places):
                return True
            answered.add(reply.voter)
            if own in answered and voter_list.is_quorum(answered):
                return False
    return None


def places_by_role(
    session: Session, tenures: Mapping[str, Tenure], deadline: Deadline, *, also: Collection[str] = ()
) -> dict[str, Sequence[Place]]:
    """Return the places in each role's queue. A role is left out if its queue is unknown.

    Without a ledger each role costs a query, so the voters are asked only about the roles that `polity run`
    holds, and about those in `also`.
    """
    stored = _read_as_voter(session, lambda ledger: ledger.waiters(), deadline)
    if stored is not None:
        return {role: stored.get(key_of(role), ()) for role in tenures}
    places: dict[str, Sequence[Place]] = {}
    for role, tenure in tenures.items():
        if not (tenure.kind.needs_process or role in also):
            continue
        queue = queue_of(session, role, deadline=deadline)
        if queue is None:
            break
        places[role] = queue.places
    return places


def unfit_by_role(session: Session, roles: Collection[str], deadline: Deadline) -> dict[str, dict[str, str]]:
    """Return for each role why `only_if` fails on its standbys. Without a ledger, each role costs a query."""
    stored = _read_as_voter(session, lambda ledger: ledger.waiters(), deadline) if roles else None
    unfit = {}
    for role in roles:
        if stored is not None:
            places = stored.get(key_of(unfit_queue(role)), ())
        elif queue := queue_of(session, unfit_queue(role), deadline=deadline):
            places = queue.places
        else:
            break
        unfit[role] = unfit_nodes(places, session.last_members)
    return unfit


def unfit_nodes(places: Iterable[Place], members: Collection[Node]) -> dict[str, str]:
    """Return why each live node in these places of an `unfit_queue` is not eligible."""
    notes = sorted(UnfitNote.of(place) for place in places)
    if not notes:
        return {}
    alive = {node.name for node in members if node.status == MemberStatus.ALIVE}
    return {note.node: note.why for note in notes if note.node in alive}


def tenures_in_ledger(session: Session, deadline: Deadline) -> dict[str, Tenure] | None:
    """Return the newest tenure, decided or only proposed, of each register that `read_active` would list.

    Returns None unless `has_voting_ledger` is true.
    """
    registers = _read_as_voter(
        session,
        lambda ledger: ledger.registers_of(active_names.all_of(ledger, ListKind.WITH_LEASED)),
        deadline,
    )
    if registers is None:
        return None
    return {
        name: register.confirmed if register.confirmed_ballot > register.accepted else register.tenure
        for name, register in registers.items()
    }


def has_local_queues(session: Session, deadline: Deadline) -> bool:
    """Return whether `queue_of` needs no other node."""
    return has_voting_ledger(session, deadline) or session.has_own_voter(deadline)


def has_heartbeats_here(session: Session, role: str, deadline: Deadline) -> bool:
    """Return whether the local agent receives the role's heartbeats, and so will announce its expiry."""
    return bool(_read_as_voter(session, lambda ledger: ledger.has_heartbeats(role), deadline))


def has_voting_ledger(session: Session, deadline: Deadline) -> bool:
    """Return whether this user can read the local ledger, and its voter receives messages about roles."""
    me = session.ledger_reader.read(lambda ledger: ledger.me(), None)
    return me is not None and session.voter_list(deadline=deadline).node_of(me.voter) == session.node


def _read_as_voter[T](session: Session, read: Callable[[Ledger], T], deadline: Deadline) -> T | None:
    """Return `read(ledger)`, or None unless the ledger is readable and belongs to a listed voter."""
    return session.ledger_reader.read(read, None) if has_voting_ledger(session, deadline) else None
