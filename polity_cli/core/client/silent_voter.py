"""Explains a lack of votes: the voters are gone, a handler blocks Serf, or this node's agent is at fault."""

import os
from contextlib import suppress

from polity_cli.core.client.former_ledgers import renamed_host_error
from polity_cli.core.client.lost_majority import lost_majority_advice
from polity_cli.core.client.session import Session
from polity_cli.core.transport.direct import AGENT_WAIT_LIMIT_S
from polity_cli.core.transport.endpoint import peers_of
from polity_cli.errors import FoundingRefused, NoQuorum, NotFounded, OutcomeUnknown, PolityError, SerfError
from polity_cli.system.clock import Deadline
lazy from polity_cli.core.transport.agent_lock import why_not_serving
lazy from polity_cli.core.wire.report import REPORT

_PROBE_S = 1.0
"""The timeout for reaching the other agents.

It is enough for a direct connection. It is short, because the command has usually timed out already.
"""
_IN_HANDLER = "this is running inside a Serf event handler"
_NEEDS_DIRECT = f"{_IN_HANDLER}, where votes need direct connections, but"
_BLOCKED_HOOK = (
    f"{_IN_HANDLER}. Serf runs one handler at a time, so this node's hook "
    "cannot vote while Serf waits for that handler. Start `polity agent --vote` on each voter, or detach the "
    "work from the handler: `(polity elect ROLE && COMMAND) </dev/null >>~/polity.log 2>&1 &`"
)


def explain_missing_votes(session: Session, error: PolityError) -> None:
    """Add the cause and the fix to the hint, unless another session has. This can take over a second."""
    if isinstance(error, NotFounded) and not error.is_explained and (refusal := renamed_host_error(session)):
        _add_cause(error, f"polity is {refusal}; " + refusal.hint, keeps_hint=False)
    if error.is_explained or not isinstance(error, NoQuorum | OutcomeUnknown | FoundingRefused):
        return
    # An unknown outcome keeps its warning, because the operation can take effect once the votes arrive.
    may_take_effect = isinstance(error, OutcomeUnknown)
    if not isinstance(error, FoundingRefused) and (cause := lost_majority_advice(session)):
        _add_cause(error, cause, keeps_hint=may_take_effect)
    if cause := slow_agent_cause(session):
        _add_cause(error, cause, keeps_hint=True)
    if "SERF_EVENT" in os.environ and not session.stop.is_set():
        with suppress(SerfError):
            if cause := _local_cause(session):
                _add_cause(error, cause, keeps_hint=may_take_effect)
            elif cause := _remote_cause(session):
                _add_cause(error, cause, keeps_hint=True)


def slow_agent_cause(session: Session) -> str | None:
    """Return a hint about the local agent if it has used up much of the session's time. Thread-safe."""
    delay_s = session.connections.network.agent_delay_s
    if delay_s <= AGENT_WAIT_LIMIT_S:
        return None
    return (
        f"`polity agent` on {session.node} is slow or hung, and did not respond for {delay_s:.0f} s in "
        "total; run `polity doctor` on that node"
    )


def _add_cause(error: PolityError, cause: str, *, keeps_hint: bool) -> None:
    error.hint = f"{cause}. Also, " + error.hint if keeps_hint else cause
    error.is_explained = True


def _local_cause(session: Session) -> str | None:
    """Explain why this node's messages travel through Serf, if that is the problem."""
    if not session.has_agent and (why := why_not_serving(session.serf, session.namespace, session.node)):
        return f"{_NEEDS_DIRECT} {why}: {why.hint}"
    return _BLOCKED_HOOK if _is_own_voter_silent(session) else None


def _remote_cause(session: Session) -> str | None:
    """Name the voters that cannot be reached directly.

    The votes do not show that, because some may have come through Serf before the other handlers started.
    """
    peers = peers_of(session.serf, session.namespace)
    voters = {node.name for node in session.last_members if node.is_live_voter} - {session.node}
    listening = voters & peers.keys()
    answers = dict(session.ask_agents(listening, REPORT, {"roles": []}, Deadline(_PROBE_S)))
    if silent := sorted(listening - answers.keys()):
        ports = " and ".join(sorted({str(peers[node].endpoint.port) for node in silent}))
        return (
            f"{_NEEDS_DIRECT} `polity agent` did not answer on {', '.join(silent)}. Check that it runs "
            f"there, and open TCP port {ports} between the nodes"
        )
    if closed := sorted(voters - listening):
        return (
            f"{_NEEDS_DIRECT} they are not available on {', '.join(closed)}. They require `polity agent` and "
            "`openssl`; run `polity doctor` there"
        )
    return None


def explain_stopped_agent(session: Session, error: PolityError) -> None:
    """Add to the hint that this node's agent has stopped, if Serf still has its tag. This calls Serf."""
    if not isinstance(error, NoQuorum | OutcomeUnknown) or not _is_own_voter_silent(session):
        return
    with suppress(SerfError):
        if session.node in session.agent_nodes():
            advice = (
                "this node's polity agent is down: start its service, or run "
                "`polity agent --install` as its usual user"
            )
            _add_cause(error, advice, keeps_hint=True)


def _is_own_voter_silent(session: Session) -> bool:
    is_voter = any(node.name == session.node and node.votes for node in session.last_members)
    return is_voter and session.node not in session.voters.cluster_id_by_node and not session.has_agent
