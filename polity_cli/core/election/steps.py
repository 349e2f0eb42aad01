"""Runs an election from beginning to end. `run_election` lists the steps, in the order in which they happen.

No step can give a term two winners: that depends only on the voters' rules in `consensus/`. The steps decide
whether this node asks at all, and explain the answer.
"""

from polity_cli.core.client.explain import error_of
from polity_cli.core.client.session import Session
from polity_cli.core.consensus.operation import Outcome, Purpose, Verdict
from polity_cli.core.election.crowd import store_missed_news
from polity_cli.core.election.eligibility import check_eligibility, check_no_own_run
from polity_cli.core.election.proposals import propose
from polity_cli.core.election.request import ElectionRequest, ElectionResult
from polity_cli.core.operations.drains import check_unreserved
from polity_cli.core.operations.group_start import (
    check_time_for_bootstrap,
    wait_for_group_start,
    waiting_limit,
)
from polity_cli.core.operations.holder_notes import add_holder_note
from polity_cli.errors import LostElection, NotFounded
from polity_cli.system.clock import Deadline
lazy from polity_cli.core.election.take_over import TakeOver
lazy from polity_cli.core.membership.auto_bootstrap import bootstrap_or_join


def run_election(
    session: Session, request: ElectionRequest, deadline: Deadline, take_over: TakeOver | None = None
) -> ElectionResult:
    """Try to make this node the holder of a role. With `take_over`, also replace its holder if need be.

    Raises Drained, NotEligible and Busy if this node may not have the role, FoundingRefused if a cluster
    cannot be bootstrapped, RoleTaken if it has won but an earlier holder's lease still runs, and the errors
    of any operation of a session. After a bootstrap, `session.bootstrapped` is set.
    """
    check_unreserved(request.role)

    # 1. In a large group that is just starting, let the agents bootstrap the cluster.
    starting_group = _StartingGroup(session, deadline)
    starting_group.wait()

    # 2. If there is still no cluster, bootstrap one.
    _bootstrap_if_necessary(session, request, starting_group, deadline)

    # 3. Find out whether the role is vacant, and if so, whether this node may have it. In a large cluster,
    # most nodes first let a few others replace a holder that seems to be gone.
    is_replaced = take_over is not None and take_over.await_late_turn(request, deadline)
    eligibility = check_eligibility(session, request, deadline)
    if take_over is not None and take_over.past_turns and eligibility.probe is not None:
        store_missed_news(session, session.name_of(request.role, deadline=deadline), eligibility.probe)

    # 4. Ask the voters to accept this node. Of several candidates, at most one gets a quorum.
    outcome = eligibility.outcome or propose(session, request, deadline, eligibility.probe)
    check_no_own_run(session, request, outcome, deadline)

    if take_over is not None:
        # 5. If the role was lost to a node that is gone or has stopped asking, take it over. If that term has
        # ended meanwhile, a plain election finds the new holder, or fills the vacancy.
        replaced = outcome if is_replaced else take_over.replace(request, outcome, deadline)
        outcome = replaced or run_election(session, request._replace(notes_holder=False), deadline).outcome

        # 6. After a win, respect the previous holder's lease, and renew this node's.
        is_win = outcome.verdict in (Verdict.WON, Verdict.HELD)
        if is_win and not take_over.confirm(request, outcome, deadline):
            return run_election(session, request, deadline, take_over)

    # 7. Turn anything but success into an error with a hint.
    return _explain(session, request, outcome)


class _StartingGroup:
    """Waits for the agents of a large new group. All waits of one election share one time limit."""

    def __init__(self, session: Session, deadline: Deadline) -> None:
        self._session = session
        self._deadline = deadline
        self._limit = waiting_limit(deadline)
        self._has_waited = False

    def wait(self) -> None:
        """Wait until the agents have chosen the voters. In any other cluster, return at once."""
        self._has_waited = wait_for_group_start(self._session, self._limit, self._deadline)

    def give_way(self) -> None:
        """Wait again, now that more tags have arrived. Raises FoundingRefused if little time is left."""
        if wait_for_group_start(self._session, self._limit, self._deadline) or self._has_waited:
            check_time_for_bootstrap(self._session, self._deadline)


def _bootstrap_if_necessary(
    session: Session, request: ElectionRequest, starting_group: _StartingGroup, deadline: Deadline
) -> None:
    """Make sure that the session has a voter list."""
    # A node that is leaving, or an invalid name, is refused before anything is bootstrapped.
    if request.checks_eligibility:
        session.check_not_leaving(session.node)
    session.name_of(request.role, deadline=deadline)
    try:
        session.voter_list(deadline=deadline)
        return
    except NotFounded:
        pass  # outside the handler, so that an error of the bootstrap is not chained to this one
    bootstrap_or_join(session, deadline=deadline, give_way=starting_group.give_way)


def _explain(session: Session, request: ElectionRequest, outcome: Outcome) -> ElectionResult:
    error = error_of(
        (Purpose.ELECT, request.role),
        outcome,
        session.voter_list(),
        session.last_members,
        suggests_take_over=request.suggests_take_over,
    )
    if request.notes_holder and isinstance(error, LostElection):
        add_holder_note(error, session, request.role, outcome.tenure)
    return ElectionResult(outcome, error)
