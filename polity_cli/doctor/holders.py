"""Checks of the roles' holders: nodes that are gone, and nodes where no run works."""

from collections.abc import Iterator, Mapping
from contextlib import suppress

from polity_cli.client import own_voter
from polity_cli.client.explain import gone_word, recall_words
from polity_cli.client.session import Session
from polity_cli.consensus.tenure import Tenure
from polity_cli.doctor.finding import WARN, Finding
from polity_cli.errors import NoQuorum, Unfit
from polity_cli.status.idle import LEASE_OVER, IdleRoles
from polity_cli.system.clock import Deadline

_TIMEOUT_S = 10.0
"""Slow hooks need 6 s to list a hundred roles."""


def check_holders(session: Session, *, has_quorum: bool) -> Iterator[Finding]:
    """Warn of roles whose work is not being done. Without a quorum, only this node's ledger is read."""
    tenures: Mapping[str, Tenure] = {}
    idle: Mapping[str, str] = {}
    with suppress(NoQuorum, Unfit):  # other checks report these errors
        tenures = {role: own_voter.confirmed(session, role) for role in own_voter.tenures(session)}
        if has_quorum:
            session.keep_to_own_polity()
            if not tenures:
                tenures = session.holders(deadline=Deadline(_TIMEOUT_S))
            idle = IdleRoles().find(session, tenures, _TIMEOUT_S)
    members = session.members()
    for role, tenure in tenures.items():
        gone = gone_word(tenure, members)
        holds = f"{tenure.holder} holds {role} (term {tenure.term}){gone}"
        if role in idle:
            why = "the lease of its run is over" if idle[role] == LEASE_OVER else "no run has started there"
            start = "" if gone else f"start `polity run` on {tenure.holder}, or "
            advice = f"{start}let another node have the role: `{recall_words(role, tenure)}`"
            yield Finding("roles", WARN, f"{holds}, but no command runs: {why}", advice)
        elif gone:
            advice = f"if it is gone for good, `{recall_words(role, tenure)}` makes the role vacant"
            yield Finding("roles", WARN, holds, advice)
