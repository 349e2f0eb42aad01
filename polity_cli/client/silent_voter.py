"""Explains why a command gets too few votes: a handler blocks Serf, or this node's agent is down."""

import os
from contextlib import suppress

from polity_cli.client.session import Session
from polity_cli.errors import FoundingRefused, NoQuorum, OutcomeUnknown, PolityError, SerfError
from polity_cli.transport.endpoint import peers_of

_IN_HANDLER = "this is running inside a Serf event handler"
_EXPLANATION = (
    f"{_IN_HANDLER}. Serf runs one handler at a time, so this node's hook "
    "cannot vote while Serf waits for that handler. Start `polity agent --vote` on each voter, or detach the "
    "work from the handler: `(polity elect ROLE && COMMAND) </dev/null >>~/polity.log 2>&1 &`"
)


def explain_blocked_hook(session: Session, error: PolityError) -> None:
    """Add the cause and the fix to the hint, if `error` may come from a handler that blocks Serf."""
    if "SERF_EVENT" not in os.environ or not isinstance(error, NoQuorum | OutcomeUnknown | FoundingRefused):
        return
    if _IN_HANDLER in error.hint:
        return
    if _is_own_voter_silent(session):
        # An unknown outcome keeps its warning, because the hook still votes once the handler has exited.
        error.hint = _EXPLANATION + (". Also, " + error.hint if isinstance(error, OutcomeUnknown) else "")
    elif ports := _ports_of_silent_agents(session):
        numbers = " and ".join(map(str, sorted(set(ports.values()))))
        error.hint = (
            f"{_IN_HANDLER}, where votes need direct connections, but `polity agent` did not answer on "
            f"{', '.join(sorted(ports))}. Check that it runs there, and open TCP port {numbers} between the "
            f"nodes. Also, {error.hint}"
        )


def _ports_of_silent_agents(session: Session) -> dict[str, int]:
    """Return the published port of each other voter that is alive in Serf, but has not answered."""
    silent = {node.name for node in session.last_members if node.is_live_voter}
    silent -= {session.node, *session.voters.polities}
    if silent and session.has_agent:
        with suppress(SerfError):
            peers = peers_of(session.serf, session.namespace)
            return {node: peer.endpoint.port for node, peer in peers.items() if node in silent}
    return {}


def explain_stopped_agent(session: Session, error: PolityError) -> None:
    """Add to the hint that this node's agent has stopped, if Serf still has its tag. This calls Serf."""
    if not isinstance(error, NoQuorum | OutcomeUnknown) or not _is_own_voter_silent(session):
        return
    with suppress(SerfError):
        if session.node in session.agent_nodes():
            advice = "this node's polity agent is down: start its service, or run `polity agent --vote`"
            error.hint = f"{advice}. Also, {error.hint}"


def _is_own_voter_silent(session: Session) -> bool:
    is_voter = any(node.name == session.node and node.votes for node in session.last_members)
    return is_voter and session.node not in session.voters.polities and not session.has_agent
