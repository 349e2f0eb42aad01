"""Explains why a command that runs inside a Serf event handler gets no vote from its own node."""

import os

from polity_cli.client.session import Session
from polity_cli.errors import FoundingRefused, NoQuorum, OutcomeUnknown, PolityError

_EXPLANATION = (
    "this is running inside a Serf event handler. Serf runs one handler at a time, so this node's hook "
    "cannot vote while Serf waits for that handler. Start `polity agent --vote` on each voter, or detach the "
    "work from the handler: `(polity elect ROLE && COMMAND) </dev/null >/dev/null 2>&1 &`"
)


def explain_blocked_hook(session: Session, error: PolityError) -> None:
    """Add the cause and the fix to the hint, if `error` may come from a handler that blocks the hook."""
    if "SERF_EVENT" not in os.environ or not isinstance(error, NoQuorum | OutcomeUnknown | FoundingRefused):
        return
    is_voter = any(node.name == session.node and node.votes for node in session.last_members)
    has_answered = session.node in session.voters.polities
    if not is_voter or has_answered or session.has_agent or _EXPLANATION in error.hint:
        return
    # An unknown outcome keeps its warning, because the hook still votes once the handler has exited.
    error.hint = _EXPLANATION + (". Also, " + error.hint if isinstance(error, OutcomeUnknown) else "")
