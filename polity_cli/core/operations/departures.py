"""Asks the voters whether a node that Serf has forgotten left on purpose (see `voter/departures.py`).

A node counts as left if a quorum saw it leave and not come back. Any two quorums share a voter, so if any
quorum has seen the node return, no quorum reports that it has left.
"""

from polity_cli.core.client.session import Session
from polity_cli.core.transport.departures import DEPARTURES, payloads
from polity_cli.core.transport.port import ANSWER_S
from polity_cli.core.transport.serf_queries import RELAY_FACTOR, node_filter
from polity_cli.core.voter.departures import NO, YES, query_name
from polity_cli.serf.member_status import MemberStatus
from polity_cli.serf.types import Response
from polity_cli.system.clock import Deadline

_TIMEOUTS_S = (1.0, 10.0)
"""Two attempts, because Serf does not resend a lost query. The second is long enough for busy hooks."""


def has_left(session: Session, name: str) -> bool:
    """Return whether a quorum saw the node `name` leave, and not come back. Raises PolityError."""
    voter_list = session.voter_list()
    alive = {node.name for node in session.members() if node.status == MemberStatus.ALIVE}
    query = query_name(session.namespace)
    payload = name.encode(errors="surrogateescape")
    voters = alive.intersection(entry.node for entry in voter_list.voters)
    answers = payloads(session.ask_agents(voters, DEPARTURES, {"payload": payload}, Deadline(ANSWER_S)))

    def is_quorum(*, if_silent: bytes) -> bool:
        agree = {node for node in alive if answers.get(node, if_silent) == YES}
        return voter_list.has_quorum_on(agree)

    if is_quorum(if_silent=NO):
        return True
    for timeout_s in _TIMEOUTS_S:
        if not is_quorum(if_silent=YES):
            break
        silent = node_filter(voters - answers.keys(), len(payload))
        with session.serf.query(
            query, payload, filter_nodes=silent, relay_factor=RELAY_FACTOR, timeout_s=timeout_s
        ) as records:
            for record in records:
                if isinstance(record, Response):
                    answers[record.node] = record.payload
                if is_quorum(if_silent=NO):
                    return True
                if not is_quorum(if_silent=YES):
                    return False
    return False
