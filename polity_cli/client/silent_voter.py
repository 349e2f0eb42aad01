"""Explains why a command gets too few votes: a handler blocks Serf, or this node's agent is down."""

import os
from contextlib import suppress

from polity_cli.client.session import Session
from polity_cli.errors import FoundingRefused, NoQuorum, OutcomeUnknown, PolityError, SerfError
from polity_cli.system.clock import Deadline
from polity_cli.transport.endpoint import peers_of

_PROBE_S = 1.0
"""The timeout for reaching the other agents.

It is enough for a direct connection. It is short, because the command has usually timed out already.
"""
_EXPLANATION = (
    "this is running inside a Serf event handler. Serf runs one handler at a time, so this node's hook "
    "cannot vote while Serf waits for that handler. Start `polity agent --vote` on each voter, or detach the "
    "work from the handler: `(polity elect ROLE && COMMAND) </dev/null >>~/polity.log 2>&1 &`"
)


def explain_blocked_hook(session: Session, error: PolityError) -> None:
    """Add the cause and the fix to the hint, if `error` may come from a handler that blocks the hook."""
    if not _lacks_votes_in_handler(error):
        return
    if not _is_own_voter_silent(session) or _EXPLANATION in error.hint:
        return
    # An unknown outcome keeps its warning, because the hook still votes once the handler has exited.
    error.hint = _EXPLANATION + (". Also, " + error.hint if isinstance(error, OutcomeUnknown) else "")


def explain_blocked_port(session: Session, error: PolityError) -> None:
    """In a handler, add to the hint which voters cannot be reached directly. This can take a second.

    The votes do not show that, because some may have come through Serf before the other handlers started.
    """
    if not _lacks_votes_in_handler(error) or _is_own_voter_silent(session) or "TCP port" in error.hint:
        return
    from polity_cli.wire.report import REPORT  # noqa: PLC0415 - would slow down every election

    with suppress(SerfError):
        peers = peers_of(session.serf, session.namespace)
        voters = {node.name for node in session.last_members if node.is_live_voter and node.name in peers}
        voters.discard(session.node)
        answers = dict(session.ask_agents(voters, REPORT, {"roles": []}, Deadline(_PROBE_S)))
        if silent := sorted(voters - answers.keys()):
            ports = " and ".join(sorted({str(peers[node].endpoint.port) for node in silent}))
            error.hint = (
                "this is running inside a Serf event handler, where votes need direct connections, but "
                f"`polity agent` did not answer on {', '.join(silent)}. Check that it runs there, and open "
                f"TCP port {ports} between the nodes. Also, {error.hint}"
            )


def explain_stopped_agent(session: Session, error: PolityError) -> None:
    """Add to the hint that this node's agent has stopped, if Serf still has its tag. This calls Serf."""
    if not isinstance(error, NoQuorum | OutcomeUnknown) or not _is_own_voter_silent(session):
        return
    with suppress(SerfError):
        if session.node in session.agent_nodes():
            advice = "this node's polity agent is down: start its service, or run `polity agent --vote`"
            error.hint = f"{advice}. Also, {error.hint}"


def _lacks_votes_in_handler(error: PolityError) -> bool:
    return "SERF_EVENT" in os.environ and isinstance(error, NoQuorum | OutcomeUnknown | FoundingRefused)


def _is_own_voter_silent(session: Session) -> bool:
    is_voter = any(node.name == session.node and node.votes for node in session.last_members)
    return is_voter and session.node not in session.voters.cluster_id_by_node and not session.has_agent
