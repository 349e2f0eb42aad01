"""Asks the voters' agents what they know about nodes that Serf shows as gone (`transport/sightings.py`).

Hooks and unreachable nodes do not answer, so the lack of an answer is no evidence either way.
"""

from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress

from polity_cli.core.client.session import Session
from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.core.transport.port import ANSWER_S
from polity_cli.core.transport.questions import Body
from polity_cli.core.transport.sightings import CONTACTS, LAST_WIN
from polity_cli.errors import SerfError
from polity_cli.serf.member_status import MemberStatus
from polity_cli.system.clock import Deadline

STILL_HEARD = (
    "polity still hears from a quorum of the voters. After a node has changed its address, Serf needs about "
    "a minute to accept that, so try again then. If the problem persists, run `polity doctor` on each voter"
)
_GREETINGS_S = 0.1
"""The pause between two requests, in which the agents greet the nodes that they have not heard from."""
_HEARING_S = 0.5
"""How long an error may be delayed to check its advice. The command has usually timed out already."""


def has_won_within(session: Session, node: str, seconds: float, deadline: Deadline) -> bool:
    """Return whether a voter knows of a recent win of `node`, and has not seen that node go since."""
    voter_list = session.voter_list(deadline=deadline)
    answered = set()
    asked = _live_voters(session, voter_list) - {node}
    for voter, answer in session.ask_agents(asked, LAST_WIN, {"node": node}, deadline.within(ANSWER_S)):
        if isinstance(age_s := answer.get("age_s"), float) and age_s <= seconds:
            return True
        answered.add(voter)
        if voter_list.has_quorum_on(answered):  # it overlaps the quorum that the winner could reach
            break
    return False


def unreachable_voters(session: Session, voters: Collection[str]) -> dict[str, list[str]]:
    """Return those of these voters that cannot reach some of the others, each with the others' names.

    This has a time limit of its own, because a check that the caller's deadline cuts short finds nothing.
    """
    unreachable: dict[str, list[str]] = {}
    asked = set(voters)
    for voter, answer in _poll_contacts(session, asked, voters, Deadline(ANSWER_S)):
        unreachable[voter] = _nodes_in(answer.get("unreachable"), voters)
        if not unreachable[voter]:
            del unreachable[voter]
            asked.discard(voter)
    return unreachable


def heard_by_voters(session: Session, voter_list: VoterList, nodes: Collection[str]) -> frozenset[str]:
    """Return those of these voters that the agent of another voter can reach right now."""
    asked = _live_voters(session, voter_list).difference(nodes, [session.node])
    answers = _poll_contacts(session, asked, nodes, Deadline(ANSWER_S))
    return frozenset(node for _, answer in answers for node in _nodes_in(answer.get("heard"), nodes))


def is_quorum_heard(session: Session, voter_list: VoterList, answers: Mapping[str, bytes]) -> bool:
    """Return whether a quorum is alive, counting the voters that only the agents hear from.

    `answers` has the voter ID of each node that has answered this session. Such a node does not count if it
    has lost its ledger.
    """
    silent = {entry.node for entry in voter_list.voters} - answers.keys() - set(session.rolled_back)
    alive = {entry.node for entry in voter_list.voters if answers.get(entry.node) == entry.voter}
    asked = _live_voters(session, voter_list) | {session.node}
    with suppress(SerfError):
        for _, answer in _poll_contacts(session, asked, silent, Deadline(_HEARING_S)):
            alive.update(_nodes_in(answer.get("heard"), silent))
            if voter_list.has_quorum_on(alive):
                break
    return voter_list.has_quorum_on(alive)


def _poll_contacts(
    session: Session, asked: set[str], about: Collection[str], deadline: Deadline
) -> Iterator[tuple[str, Body]]:
    """Yield answers until the deadline, or until `asked` is empty. Silent agents are removed from it."""
    addresses = {node.name: node.address for node in session.last_members}
    nodes = {node: addresses.get(node, "") for node in about}
    total_s = deadline.left_s()
    while asked and nodes and deadline.left_s():
        body = {"nodes": nodes, "fresh_s": float(total_s - deadline.left_s())}
        answers = dict(session.ask_agents(set(asked), CONTACTS, body, deadline.within(total_s / 2)))
        asked.intersection_update(answers)
        yield from answers.items()
        if asked and session.stop.wait(min(_GREETINGS_S, deadline.left_s())):
            return


def _nodes_in(value: object, expected: Collection[str]) -> list[str]:
    return [node for node in sorted(expected) if isinstance(value, list) and node in value]


def _live_voters(session: Session, voter_list: VoterList) -> set[str]:
    alive = {node.name for node in session.last_members if node.status == MemberStatus.ALIVE}
    return alive.intersection(entry.node for entry in voter_list.voters)
