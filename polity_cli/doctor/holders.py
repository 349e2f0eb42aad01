"""Reports the problems that `polity status` finds as warnings in `polity doctor`."""

from collections.abc import Iterator
from contextlib import suppress

from polity_cli.core.client.session import Session
from polity_cli.core.operations import own_voter
from polity_cli.core.operations.active_roles import read_active
from polity_cli.doctor.finding import OK, WARN, Finding
from polity_cli.errors import NoQuorum, Unfit
from polity_cli.monitoring.status.kinds import ProblemKind
from polity_cli.monitoring.status.survey import StatusSurvey
from polity_cli.system.clock import Deadline

_TIMEOUT_S = 10.0
"""The timeout for listing the roles. Slow hooks need 6 s to list a hundred roles."""


def check_holders(session: Session, *, has_quorum: bool) -> Iterator[Finding]:
    """Yield the problems of the roles.

    They are only warnings here, because they do not mean that this node is broken.

    Without a quorum, only holders that are gone are reported, based on the local ledger. With one,
    another cluster hides the roles unless the session `keeps_to_own_cluster`.
    """
    survey, facts = StatusSurvey(is_once=True), None
    with suppress(NoQuorum, Unfit):  # other checks report these errors
        if has_quorum:
            listed = read_active(session, Deadline(_TIMEOUT_S))
            survey.ask_nodes(session)
            facts = survey.update(session, listed, may_ask=True)
    is_confirmed = facts is not None
    if facts is None:
        tenures = {role: own_voter.confirmed(session, role) for role in own_voter.current_tenures(session)}
        facts = survey.update(session, tenures, may_ask=False)
    work = survey.evaluate(facts)
    for state, entries in (("drained", work.drained), ("paused", work.paused)):
        for name, reason, _ in entries if is_confirmed else ():
            yield Finding("roles", OK, f"{name} is {state}{reason and f': {reason}'}")
    for problem in work.problems:
        is_shown = is_confirmed or problem.kind == ProblemKind.HOLDER_GONE
        has_own_check = problem.kind == ProblemKind.CANNOT_WRITE or (
            problem.kind == ProblemKind.NO_TOKEN and problem.node == session.node
        )
        if is_shown and not has_own_check:
            yield Finding(
                "roles" if problem.role or not problem.node else "nodes", WARN, problem.text, problem.hint
            )
