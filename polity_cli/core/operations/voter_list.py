"""Fetches the voter list, and checks which voters are responding.

One version of the list is a *record*. A *roll call* asks every voter which version it uses.
"""

from collections.abc import Callable, Collection, Mapping
from contextlib import suppress

from polity_cli.core.client import queries
from polity_cli.core.client.cluster_choice import choose_cluster, may_be_from_stale_node
from polity_cli.core.client.first_list import awaits_trim
from polity_cli.core.client.large_groups import is_large_group, sample_voter_list, skipped_newcomers
from polity_cli.core.client.session import Session
from polity_cli.core.consensus.messages import AskEnd, Page, RunEnd
from polity_cli.core.consensus.names import known_as
from polity_cli.core.consensus.survey import QUICK_ASKS
from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.core.transport.announcements import epoch_notice
from polity_cli.errors import NoQuorum, SerfError, TwoPolities
from polity_cli.serf.member_status import MemberStatus
from polity_cli.system.clock import Deadline

_RUNNING = MemberStatus.ALIVE, MemberStatus.LEAVING
"""A running node that has missed a `serf force-leave` stays LEAVING, and still votes."""


def roll_call(
    session: Session,
    deadline: Deadline,
    *,
    listed_voters: Collection[str] = (),
    awaited: Collection[str] = (),
) -> dict[str, Page]:
    """Return the nodes that answer as voters, each with the first page of the record that it has entered.

    Waits for the live nodes that have the voter tag or are `listed_voters`, and longer for the `awaited`
    ones.
    """
    alive = {node.name: node.votes for node in session.members() if node.status in _RUNNING}
    expected = {name for name, votes in alive.items() if votes or name in listed_voters}
    if is_large_group(session.last_members) and (voter_list := session.records.current) is not None:
        expected -= skipped_newcomers(session.node, session.last_members, voter_list)
    awaited = alive.keys() & {known_as(node, alive.keys()) for node in awaited}
    non_voters = {
        node: page for node in sorted(awaited - expected) if (page := identify(session, node, deadline))
    }
    return non_voters | queries.roll_call(
        session.voters, deadline=deadline, enough=expected.issubset, awaited=awaited & expected
    )


def answering_voters(
    session: Session, is_enough: Callable[[Collection[str]], bool], deadline: Deadline
) -> set[str]:
    """Return the nodes that answer as voters, as soon as `is_enough` accepts them."""
    return set(queries.roll_call(session.voters, deadline=deadline, enough=is_enough))


def identify(session: Session, node: str, deadline: Deadline) -> Page | None:
    """Identify a non-voter, and return an empty page for it.

    Non-voters ignore roll calls, but reply to a message that is addressed to them.
    """
    session.voters.start()
    query = AskEnd(session.voters.rng.id(), node, session.namespace)
    for sender, reply in session.voters.answers(query, deadline, lambda asks: asks >= QUICK_ASKS):
        if sender == node and isinstance(reply, RunEnd):
            return Page(reply.attempt, reply.voter, reply.polity, reply.epoch, b"", 0, 0, b"", reply.serial)
    return None


def newest_voter_list(
    session: Session, deadline: Deadline, awaited: Collection[str]
) -> tuple[VoterList, dict[str, Page]]:
    """Return the newest record that any answering voter has, and the answers of a `roll_call`.

    Any answer from another cluster comes from a stale node. Raises TwoPolities otherwise.
    """
    voter_list = session.voter_list(deadline=deadline)
    pages = roll_call(session, deadline, listed_voters={e.node for e in voter_list.voters}, awaited=awaited)
    if conflict := cluster_conflict(session, voter_list, pages):
        raise conflict
    session.records.adopt(voter_list)
    newest_page = max(
        (page for page in pages.values() if page.polity == voter_list.polity),
        key=lambda page: page.epoch,
        default=None,
    )
    if newest_page is not None and newest_page.epoch > voter_list.epoch:
        record = queries.learn_record(session.voters, newest_page.digest, deadline=deadline)
        if record is not None and record.epoch > voter_list.epoch and record.polity == voter_list.polity:
            session.records.adopt(record)
            voter_list = record
    return voter_list, pages


def cluster_conflict(
    session: Session, voter_list: VoterList, pages: Mapping[str, Page]
) -> TwoPolities | None:
    """Return the error for answers to a roll call from other clusters, unless those nodes are stale."""
    cluster_ids = {node: page.polity for node, page in pages.items()}
    conflicts = session.voters.conflicts(voter_list.polity, cluster_ids)
    return session.voters.conflict_error(voter_list.polity, cluster_ids | conflicts) if conflicts else None


def fetch_voter_list(session: Session, deadline: Deadline) -> None:
    """Bring the record in this node's ledger up to date. Raises NoQuorum if no other node answers."""
    stored = session.records.stored()
    if stored is None:
        session.records.adopt(session.voter_list(deadline=deadline))
        return
    if awaits_trim(stored, session.connections.settings.reconcile):  # a roll call would go to every node
        sampled = sample_voter_list(session.voters, session.connections.send_to_agents, deadline)
        if isinstance(sampled, VoterList) and sampled.polity == stored.polity:
            session.records.adopt(sampled)
            return
    if not newest_voter_list(session, deadline, ())[1].keys() - {session.node}:
        raise NoQuorum(queries.NOBODY_ANSWERED)


def is_voter(session: Session) -> bool:
    """Return whether this node is on the voter list or has the voter tag, without sending a query."""
    record = session.records.stored()
    if record is not None and any(e.node == session.node for e in record.voters):
        return True
    return any(node.votes for node in session.members() if node.name == session.node)


def gossip_epoch(session: Session, voter_list: VoterList) -> None:
    """Notify non-voters of a new voter list."""
    with suppress(SerfError):  # the next announcement tells them too
        session.voters.network.announce(epoch_notice(voter_list.polity, voter_list.epoch))


def reread_voter_list(session: Session) -> VoterList:
    """Like `Session.voter_list`, but with the changes that this node's voter has seen meanwhile."""
    return session.records.reread(session.voter_list())


def ask_for_voter_list(session: Session, deadline: Deadline) -> VoterList | None:
    """Fetch the voter list from the voters, ignoring the local copy. Raises NoQuorum."""
    record = queries.learn_voter_list(session.voters, deadline=deadline)
    if record is not None and may_be_from_stale_node(session.voters, record):
        with suppress(TwoPolities):  # the caller's roll call shows that too
            record = choose_cluster(session.voters, record)
    if session.records.stored() is None:
        session.records.current = record  # so that the session can tell spares from voters
    return record


def rolled_back_voters(session: Session) -> Mapping[str, bytes]:
    """Like `Session.rolled_back`, with the id of each node's voter."""
    return session.voters.rollbacks.found
