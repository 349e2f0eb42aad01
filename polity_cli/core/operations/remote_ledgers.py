"""Reads the ledgers of single nodes, without a quorum. Only a rescue may rely on the results.

This uses ordinary protocol messages, which agents of every version answer on a direct connection.
"""

from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from contextlib import suppress
from typing import NamedTuple

from polity_cli.core.client import queries
from polity_cli.core.client.agent_records import first_pages, whole_record
from polity_cli.core.client.session import Session
from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.group_rescue import Survivor
from polity_cli.core.consensus.history import HistoryEntry
from polity_cli.core.consensus.tenure import VOTER_LIST
from polity_cli.core.consensus.voter_list import Enrolled, VoterList
from polity_cli.core.transport.port import ANSWER_S
from polity_cli.core.wire import codec
from polity_cli.core.wire.frames import MAX_BYTES
from polity_cli.core.wire.log_pages import LOG_PAGE, LogPage
from polity_cli.system.clock import Deadline

_ASKS = 3
"""A busy agent drops questions, and must not be mistaken for an older or a dead one."""
_ASK_AGAIN_S = 0.3


class LedgerExtract(NamedTuple):
    """What a rescue takes from one survivor."""

    registers: dict[str, m.Register]
    leases: Collection[m.RunningLease]


def ask_repeatedly[T](
    session: Session, nodes: set[str], ask: Callable[[list[str]], Iterable[tuple[str, T]]]
) -> dict[str, T]:
    """Return the answers to `ask`, which is repeated for the nodes that have not answered."""
    answers: dict[str, T] = {}
    for number in range(_ASKS):
        rest = sorted(nodes - answers.keys())
        if not rest or (number and session.stop.wait(_ASK_AGAIN_S)):
            break
        answers.update(ask(rest))
    return answers


def identify_directly(session: Session, nodes: set[str]) -> dict[str, Survivor]:
    """Return the voter ID and the voter list of each node whose agent answers."""
    send = session.connections.send_to_agents
    pages = ask_repeatedly(session, nodes, lambda rest: first_pages(send, rest, Deadline(ANSWER_S)))
    return _survivors(session, pages)


def identify_through_serf(session: Session, nodes: set[str]) -> dict[str, Survivor]:
    """Like `identify_directly`, for voters that use a hook or have a closed port."""
    tagged = nodes & {member.name for member in session.members() if member.is_live_voter}
    if not tagged:
        return {}
    pages = queries.roll_call(session.voters, deadline=Deadline(ANSWER_S), enough=tagged.issubset)
    return _survivors(session, {node: page for node, page in pages.items() if node in nodes})


def is_rolled_back(session: Session, entry: Enrolled) -> bool:
    """Return whether a reply, now or earlier, has proved that this voter's ledger was rolled back."""
    return session.voters.rollbacks.has(entry.node, entry.voter)


def read_ledger(session: Session, node: str, voter_list: VoterList) -> LedgerExtract | None:
    """Read a node's ledger. Returns None if the node is silent, or no longer uses this voter list."""
    head = session.voters.rng.id(), voter_list.polity, voter_list.epoch
    state = _query(session, node, m.Read(*head, VOTER_LIST))
    if not isinstance(state, m.State):
        return None
    registers = {VOTER_LIST: m.Register(state.promised, confirmed_ballot=state.confirmed_ballot)}
    after = ""
    while True:
        page = _query(session, node, m.ListRegisters(*head, after))
        if not isinstance(page, m.RegisterList):
            return None
        registers.update(page.registers)
        if not page.more or not page.registers:
            break
        after = page.registers[-1][0]
    leases = _query(session, node, m.ListLeases(*head))
    return LedgerExtract(registers, leases.leases) if isinstance(leases, m.LeaseList) else None


def read_logs(
    session: Session, nodes: set[str], cluster_id: bytes, roles: Collection[str], deadline: Deadline
) -> Iterator[tuple[str, Sequence[HistoryEntry]]]:
    """Yield each node's log of each of these roles, as far as the nodes answer before the deadline."""
    unread = sorted(roles)
    after = ""
    while unread and nodes and deadline.left_s():
        after = max(after, unread[0][:-1])  # skips most other roles, of which there may be thousands
        pages = _log_pages(session, nodes, cluster_id, after)
        # Roles beyond the shortest page are requested again.
        after = min((max(page.logs) for page in pages.values() if page.more), default=unread[-1])
        for page in pages.values():
            yield from ((role, page.logs[role]) for role in unread if role <= after and role in page.logs)
        nodes = set(pages)
        unread = [role for role in unread if role > after]


def _log_pages(session: Session, nodes: set[str], cluster_id: bytes, after: str) -> dict[str, LogPage]:
    request = {"polity": cluster_id, "after": after}
    answers = ask_repeatedly(
        session, nodes, lambda rest: session.ask_agents(rest, LOG_PAGE, request, Deadline(ANSWER_S))
    )
    return {node: page for node, body in answers.items() if (page := LogPage.of(body, after))}


def _survivors(session: Session, pages: dict[str, m.Page]) -> dict[str, Survivor]:
    survivors = {}
    for node, page in sorted(pages.items()):
        voter_list = whole_record(session.connections.send_to_agents, node, page, Deadline(ANSWER_S))
        if voter_list is not None or page.polity == m.NO_POLITY:
            survivors[node] = Survivor(page.voter, voter_list)
    return survivors


def _query(session: Session, node: str, query: m.Query) -> m.Reply | None:
    send = session.connections.send_to_agents
    answers = ask_repeatedly(
        session, {node}, lambda rest: send(rest, codec.encode(query), Deadline(ANSWER_S))
    )
    with suppress(codec.Garbled):
        return codec.decode_reply(answers.get(node, b""), MAX_BYTES)
    return None
