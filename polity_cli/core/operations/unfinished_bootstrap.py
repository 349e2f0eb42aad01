"""Finds out whether an interrupted bootstrap can still finish, for `polity doctor` and `polity dissolve`.

It only reads, because a roll call would interrupt a bootstrap that is in progress.
"""

from collections.abc import Collection

from polity_cli.core.client.queries import learn_record
from polity_cli.core.client.session import Session
from polity_cli.core.consensus import bootstrap
from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.ballot import ZERO
from polity_cli.core.consensus.bootstrap import BootstrapOutcome, BootstrapVerdict
from polity_cli.core.consensus.tenure import VOTER_LIST
from polity_cli.core.transport.port import ANSWER_S
from polity_cli.system.clock import Deadline

_READ_S = 2 * ANSWER_S
"""The timeout of each step. It is fixed, because a shorter one would take a slow voter for a lost one."""


def predict_failure(session: Session, nodes: tuple[str, ...]) -> BootstrapOutcome | None:
    """Return how a bootstrap of `nodes` would fail. Returns None if none has begun, or that is unknown."""
    replies = _read_registers(session, nodes)
    if all(reply.promised == ZERO for reply in replies.values()):
        return None
    records = {}
    for digest in set(bootstrap.accepted_digests(replies).values()):
        record = learn_record(session.voters, digest, deadline=Deadline(_READ_S))
        if record is None:
            return None
        records[digest] = record
    if clash := bootstrap.clash(nodes, bootstrap.possibly_chosen(replies, records)):
        return clash
    silent = tuple(node for node in nodes if node not in replies)
    return BootstrapOutcome(BootstrapVerdict.MISSING, nodes, missing=silent) if silent else None


def _read_registers(session: Session, nodes: Collection[str]) -> dict[str, m.State]:
    """Return the membership register of each node that answers, or nothing if one knows a cluster."""
    voters = session.voters
    voters.start()
    voters.recipients.update(nodes)
    replies: dict[str, m.State] = {}
    read = m.Read(voters.rng.id(), m.NO_POLITY, 0, VOTER_LIST)
    for node, reply in voters.answers(read, Deadline(_READ_S), lambda _: not nodes):
        if reply.polity != m.NO_POLITY:
            return {}
        if node in nodes and isinstance(reply, m.State):
            replies[node] = reply
        if len(replies) == len(nodes):
            break
    return {} if session.stop.is_set() else replies
