"""Keeps a node from filling a vacancy if it is drained, or if the role's `only_if` command fails.

Only a quorum can rule out a drain. The local ledger misses it if its disk is full or its voter was down, and
other users cannot read that ledger at all. Here it only predicts which reads will be needed.
"""

from collections.abc import Callable
from functools import partial

from polity_cli.client import own_voter
from polity_cli.client.drains import drained, is_drained, seems_drained
from polity_cli.client.seats import split_seat
from polity_cli.client.session import Session
from polity_cli.client.vacancy_probe import VacancyProbe
from polity_cli.config.failover import FailoverPolicy
from polity_cli.consensus.drain_marks import mark_of
from polity_cli.consensus.operation import Outcome, Verdict
from polity_cli.errors import NoQuorum, NotFit, RoleTaken
from polity_cli.hints import WAIT_LONGER
from polity_cli.system.clock import Deadline


class NotEligible(NotFit, RoleTaken):
    """`only_if` has failed. This is a RoleTaken too, by which programs recognise a lost election."""


def elect_if_eligible(
    session: Session,
    role: str,
    elect: Callable[..., Outcome],
    deadline: Deadline,
    *,
    retry: bool,
    quorum_func: Callable[[int], int] | None,
) -> Outcome:
    """Call `elect`, which is `Session.elect` with its arguments. Raises Drained and NotEligible."""
    node = session.node
    session.check_not_leaving(node)
    name = session.name_of(role, deadline=deadline)
    read_mark = partial(session.query, mark_of(node), deadline=deadline, retry=retry, quorum_func=quorum_func)
    pending_check = only_if_of(session, role)

    # A voter can propose without reading the role. The proposal fails if its ledger was wrong.
    if pending_check is None and session.has_local_vacancy(name, deadline):
        mark = read_mark()
        if mark.tenure is None:
            return mark
        if mark.tenure.holder != node:
            return elect()

    # A spare may never hear of a role that has long been held, so an unknown role predicts nothing.
    known = own_voter.latest(session, name)
    expects_vacancy = known.is_vacant and known.term > 0
    while True:
        probe = VacancyProbe(also_reads=mark_of(node) if expects_vacancy else None)
        found = elect(fills_vacancy=False, probe=probe)
        if found.verdict is not Verdict.VACANT:
            break
        mark = probe.extra_answer() or read_mark()
        if mark.tenure is None:
            return mark
        if mark.tenure.holder == node:
            raise drained(node)
        if pending_check is None:
            outcome = elect(probe=probe)
            return outcome._replace(round_trips=found.round_trips + outcome.round_trips)
        run_only_if(session, pending_check, deadline)
        # The command may have taken seconds, so read both again.
        pending_check = None
        expects_vacancy = True

    # The drain is the more useful reason for a loss, but only worth a query if it is likely.
    has_lost = found.verdict in (Verdict.LOST, Verdict.TAKEN)
    if has_lost and seems_drained(session) and is_drained(session, node, deadline, role=role, retry=retry):
        raise drained(node)
    return found


def only_if_of(session: Session, seat: str) -> FailoverPolicy | None:
    """Return the table of this seat, or else of its role, that has an `only_if` command."""
    role, _ = split_seat(seat)
    policies = map(session.failover_of, (seat, role))
    return next((policy for policy in policies if policy and policy.only_if), None)


def run_only_if(session: Session, policy: FailoverPolicy, deadline: Deadline) -> None:
    """Raise NotEligible if the command fails, or NoQuorum if the election is stopped or times out first."""
    from polity_cli.config.only_if import check_eligible  # noqa: PLC0415 - most elections start no process

    if session.voters.backlog is not None:
        session.voters.backlog.leave_gate()  # the command may be slow, or may itself call `polity who`
    limit_s = min(policy.only_if_timeout, deadline.left_s())
    try:
        check_eligible(policy._replace(only_if_timeout=limit_s), session.node, session.stop)
    except NotFit as error:
        if session.stop.is_set() or not deadline.left_s():
            raise NoQuorum(
                f"{session.node} did not request {policy.role}, because only_if had not finished",
                hint=f"{error.hint}, or " + WAIT_LONGER,
            ) from None
        raise NotEligible(str(error), hint=error.hint) from None
