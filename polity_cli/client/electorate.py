"""Asks who the voters are, and which of them answer."""

from collections.abc import Collection, Mapping

from polity_cli.client import queries
from polity_cli.client.broadcast import two_polities
from polity_cli.client.session import Session
from polity_cli.consensus.electorate import Electorate
from polity_cli.consensus.messages import NO_POLITY, Page
from polity_cli.consensus.names import known_as
from polity_cli.system.clock import Deadline


def roll_call(
    session: Session, deadline: Deadline, *, enrolled: Collection[str] = (), awaited: Collection[str] = ()
) -> dict[str, Page]:
    """Return the nodes that answer as voters, each with the first page of the record that it has entered.

    Waits for the living nodes that have the voters' tag or are `enrolled`, and longer for the `awaited` ones.
    """
    alive = {node.name: node.votes for node in session.members() if node.status == "alive"}
    expected = {name for name, votes in alive.items() if votes or name in enrolled}
    awaited = alive.keys() & {known_as(node, alive.keys()) for node in awaited}
    return queries.roll_call(session.voters, deadline=deadline, enough=expected.issubset, awaited=awaited)


def newest_electorate(
    session: Session, deadline: Deadline, awaited: Collection[str]
) -> tuple[Electorate, dict[str, Page]]:
    """Return the newest record that any answering voter has, and the answers of a `roll_call`."""
    electorate = session.electorate(deadline=deadline)
    pages = roll_call(session, deadline, enrolled={e.node for e in electorate.voters}, awaited=awaited)
    if any(page.polity not in (NO_POLITY, electorate.polity) for page in pages.values()):
        raise two_polities(electorate.polity, {node: page.polity for node, page in pages.items()})
    session.records.adopt(electorate)
    ahead = max(pages.values(), key=lambda page: page.epoch, default=None)
    if ahead is not None and ahead.epoch > electorate.epoch:
        record = queries.learn_record(session.voters, ahead.digest, deadline=deadline)
        if record is not None and record.epoch > electorate.epoch and record.polity == electorate.polity:
            session.records.adopt(record)
            electorate = record
    return electorate, pages


def reread_electorate(session: Session) -> Electorate:
    """Like `Session.electorate`, but with the changes that this node's voter has seen meanwhile."""
    return session.records.reread(session.electorate())


def ask_for_electorate(session: Session, deadline: Deadline) -> Electorate | None:
    """Return the record that the voters have entered, whatever this node knows. Raises NoQuorum."""
    return queries.learn_electorate(session.voters, deadline=deadline)


def rolled_back_voters(session: Session) -> Mapping[str, bytes]:
    """Like `Session.rolled_back`, with the id of each node's voter."""
    return session.voters.rollbacks.found
