"""Supports optional reads, which are cheap over direct connections but not worth a Serf query."""

from collections.abc import Iterator
from contextlib import contextmanager

from polity_cli.core.client.session import Session
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.system.clock import Deadline


def is_patient(session: Session) -> bool:
    """Return whether the session waits for a slow agent to keep load off Serf."""
    return session.voters.is_patient


@contextmanager
def not_waiting_for_agent(session: Session) -> Iterator[None]:
    """Suspend `SessionOptions.waits_for_agent` within this context."""
    before = session.voters.waits_for_agent
    session.voters.waits_for_agent = False
    try:
        yield
    finally:
        session.voters.waits_for_agent = before


def is_agent_hung(session: Session) -> bool:
    """Return whether the local agent stays silent for AGENT_HUNG_S, which this may take."""
    return session.connections.network.is_agent_hung(session.node, session.stop)


def read_directly(session: Session, name: str, deadline: Deadline) -> Tenure | None:
    """Return a role's tenure, or None if no quorum answers in time over direct connections."""
    if not session.is_direct:
        return None
    with avoiding_serf(session):
        return session.query(name, deadline=deadline).tenure


@contextmanager
def avoiding_serf(session: Session) -> Iterator[None]:
    """Within this context, send no Serf query while the agent is available, because each loads every node."""
    network = session.connections.network
    before = network.avoids_serf
    network.avoids_serf = True
    try:
        yield
    finally:
        network.avoids_serf = before
