"""Finds out whether a quorum of this node's cluster answers right now.

Serf's member list cannot tell. It shows a node with a new address as gone, and a node that has lost its
ledger or joined another cluster as alive.
"""

from collections.abc import Mapping
from contextlib import suppress
from functools import partial

from polity_cli.core.client.affiliations import PROBE_S
from polity_cli.core.client.agent_records import SendToAgents, first_pages, whole_record
from polity_cli.core.client.client import Client
from polity_cli.core.client.queries import is_quorum, listed_voters_in
from polity_cli.core.consensus.messages import Page
from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.core.operations.voter_list import roll_call
from polity_cli.core.transport import questions
from polity_cli.core.transport.sightings import CONTACTS
from polity_cli.errors import SerfError
from polity_cli.serf.member_status import MemberStatus
from polity_cli.system.clock import Deadline


def hears_quorum(client: Client, node: str, voter_list: VoterList) -> bool:
    """Return whether a quorum of `voter_list`, or of a later voter list, answers the local node `node`."""
    send = partial(questions.send, client.dialer.agent(client.settings, node), dict)
    voter_list, pages = _ask_directly(send, voter_list, Deadline(PROBE_S))
    if not is_quorum(voter_list, pages):
        with suppress(SerfError):
            pages |= _ask_through_serf(client, voter_list, pages)
    return is_quorum(voter_list, pages) or _is_quorum_with_greetings(send, node, voter_list, pages)


def _is_quorum_with_greetings(
    send: SendToAgents, node: str, voter_list: VoterList, pages: Mapping[str, Page]
) -> bool:
    """Also count voters that have a new address. They cannot be asked, but may be deciding alone."""
    silent = [entry for entry in voter_list.voters if entry.node not in (node, *pages)]
    request = questions.question(CONTACTS, {"nodes": {entry.node: "" for entry in silent}, "fresh_s": 0.0})
    answer = questions.decode(dict(send([node], request, Deadline(PROBE_S))).get(node)) or {}
    heard = {entry.voter for entry in silent if entry.node in answer.get("heard", ())}
    return voter_list.is_quorum(listed_voters_in(voter_list, pages) | heard)


def _ask_directly(
    send: SendToAgents, voter_list: VoterList, deadline: Deadline
) -> tuple[VoterList, dict[str, Page]]:
    """Return the newest voter list that turns up, and the answers of its voters."""
    pages = {}
    for node, page in first_pages(send, {entry.node for entry in voter_list.voters}, deadline):
        if page.polity == voter_list.polity and page.epoch > voter_list.epoch:
            newer = whole_record(send, node, page, deadline)
            if newer is not None and newer.epoch > voter_list.epoch:
                return _ask_directly(send, newer, deadline)
        pages[node] = page
        if is_quorum(voter_list, pages):
            break
    return voter_list, pages


def _ask_through_serf(client: Client, voter_list: VoterList, pages: Mapping[str, Page]) -> dict[str, Page]:
    """Ask hooks and voters with a closed port, but only if they could complete a quorum."""
    with client.session(limit_s=PROBE_S) as session:
        alive = {node.name for node in session.members() if node.status == MemberStatus.ALIVE}
        silent = [entry for entry in voter_list.voters if entry.node in alive and entry.node not in pages]
        if not voter_list.is_quorum(listed_voters_in(voter_list, pages) | {entry.voter for entry in silent}):
            return {}
        return roll_call(session, Deadline(PROBE_S), listed_voters={entry.node for entry in silent})
