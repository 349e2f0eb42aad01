"""Explains why a command gets no vote from its own node: a handler blocks the hook, or the agent is down."""

import os
from contextlib import suppress

from polity_cli.client.session import Session
from polity_cli.errors import FoundingRefused, NoQuorum, OutcomeUnknown, PolityError, SerfError

_EXPLANATION = (
    "this is running inside a Serf event handler. Serf runs one handler at a time, so this node's hook "
    "cannot vote while Serf waits for that handler. Start `polity agent --vote` on each voter, or detach the "
    "work from the handler: `(polity elect ROLE && COMMAND) </dev/null >>~/polity.log 2>&1 &`"
)


def explain_blocked_hook(session: Session, error: PolityError) -> None:
    """Add the cause and the fix to the hint, if `error` may come from a handler that blocks the hook."""
    if "SERF_EVENT" not in os.environ or not isinstance(error, NoQuorum | OutcomeUnknown | FoundingRefused):
        return
    if not _is_own_voter_silent(session) or _EXPLANATION in error.hint:
        return
    # An unknown outcome keeps its warning, because the hook still votes once the handler has exited.
    error.hint = _EXPLANATION + (". Also, " + error.hint if isinstance(error, OutcomeUnknown) else "")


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
