"""Keeps a node from filling a vacancy if it is drained, or if the role's `only_if` command fails.

Only a quorum can rule out a drain. The local ledger misses it if its disk is full or its voter was down, and
other users cannot read that ledger at all. Here it only predicts which reads will be needed.
"""

from typing import NamedTuple

from polity_cli.core.client.session import Session
from polity_cli.core.client.vacancy_probe import VacancyProbe
from polity_cli.core.config.failover import FailoverPolicy
from polity_cli.core.consensus.drain_marks import mark_of
from polity_cli.core.consensus.operation import Outcome, Verdict
from polity_cli.core.election.crowd import give_way_if_busy
from polity_cli.core.election.proposals import propose
from polity_cli.core.election.request import ElectionRequest
from polity_cli.core.operations import own_voter
from polity_cli.core.operations.drains import drained, is_drained, seems_drained
from polity_cli.core.operations.gate import leave_gate
from polity_cli.core.operations.seats import split_seat
from polity_cli.errors import Busy, NoQuorum, NotFit, RoleTaken
from polity_cli.hints import WAIT_LONGER
from polity_cli.system.clock import Deadline
lazy from polity_cli.core.config.only_if import CheckFailed, check_eligible
lazy from polity_cli.core.operations import uses


class NotEligible(NotFit, RoleTaken):
    """`only_if` has failed. This is a RoleTaken too, by which programs recognise a lost election."""


class EligibilityResult(NamedTuple):
    """The result of the check. This node may propose itself, unless there is an `outcome`."""

    outcome: Outcome | None = None
    """What has already settled the election: the role is held, its slot is used, or there is no quorum."""
    probe: VacancyProbe | None = None
    """What the check has read about the role. For a vacancy, this saves the proposal a round trip."""


def check_eligibility(session: Session, request: ElectionRequest, deadline: Deadline) -> EligibilityResult:
    """Raise Drained or NotEligible if the role is vacant, but this node may not have it.

    A holder keeps its role in spite of a drain or `only_if`, so neither is checked unless there is a vacancy.
    Only the renewal of a lease depends on `only_if` (`check_may_renew`).
    """
    if not request.checks_eligibility:
        return EligibilityResult()
    node = session.node
    name = session.name_of(request.role, deadline=deadline)
    pending_check = only_if_of(session, request.role)

    # A voter can propose without reading the role. The proposal fails if its ledger was wrong.
    if pending_check is None and session.has_local_vacancy(name, deadline):
        mark = _read_drain_mark(session, request, deadline)
        if mark.tenure is None:
            return EligibilityResult(outcome=mark)
        if mark.tenure.holder != node:
            return EligibilityResult()

    # A spare may never hear of a role that has long been held, so an unknown role predicts nothing.
    known = own_voter.latest(session, name)
    expects_vacancy = known.is_vacant and known.term > 0
    may_give_way = True
    while True:
        probe = VacancyProbe(also_reads=mark_of(node) if expects_vacancy else None)
        found = propose(session, request, deadline, probe, fills_vacancy=False)
        if found.verdict is not Verdict.VACANT:
            _report_drain_of_loser(session, request, found, deadline)
            return EligibilityResult(found, probe)
        if may_give_way and _leave_to_first_turns(session, name, found, deadline):
            may_give_way = expects_vacancy = False
            continue
        mark = probe.extra_answer() or _read_drain_mark(session, request, deadline)
        if mark.tenure is None:
            return EligibilityResult(outcome=mark)
        if mark.tenure.holder == node:
            raise drained(node)
        if pending_check is None:
            return EligibilityResult(probe=probe)
        run_only_if(session, pending_check, deadline)
        # The command may have taken seconds, so read both again.
        pending_check = None
        expects_vacancy = True


def _leave_to_first_turns(session: Session, name: str, vacant: Outcome, deadline: Deadline) -> bool:
    """Wait for another node to fill the vacancy, if the voters are busy. Returns whether it has waited."""
    term = vacant.tenure.term if vacant.tenure else 0
    return give_way_if_busy(session, name, deadline.left_s(), lambda known: known.term > term)


def check_no_own_run(
    session: Session, request: ElectionRequest, outcome: Outcome, deadline: Deadline
) -> None:
    """Raise Busy if this node holds the role only for a lock or a job, which releases it when it ends."""
    held = outcome.tenure
    if not request.checks_eligibility or outcome.verdict is not Verdict.HELD or held is None:
        return
    if not held.kind.needs_process:
        return
    role = session.name_of(split_seat(request.role)[0], deadline=deadline)
    if not uses.is_service(session, role, deadline):
        raise Busy(
            f"{session.node} holds {request.role} for a lock or a job (term {held.term}), which releases it "
            "when it ends, so it was not elected",
            hint="give the election and the lock or job different role names",
        )


def _read_drain_mark(session: Session, request: ElectionRequest, deadline: Deadline) -> Outcome:
    """Read the hidden role that this node holds while it is drained. Without a quorum, there is no tenure."""
    mark = mark_of(session.node)
    return session.query(mark, deadline=deadline, retry=request.retry, quorum_func=request.quorum_func)


def _report_drain_of_loser(
    session: Session, request: ElectionRequest, outcome: Outcome, deadline: Deadline
) -> None:
    """Raise Drained, which is the more useful reason for a loss. It is only worth a query if it is likely."""
    if outcome.verdict not in (Verdict.LOST, Verdict.TAKEN) or not seems_drained(session):
        return
    if is_drained(session, session.node, deadline, role=request.role, retry=request.retry):
        raise drained(session.node)


def only_if_of(session: Session, seat: str) -> FailoverPolicy | None:
    """Return the table of this seat, or else of its role, that has an `only_if` command."""
    role, _ = split_seat(seat)
    policies = map(session.failover_of, (seat, role))
    return next((policy for policy in policies if policy and policy.only_if), None)


def run_only_if(session: Session, policy: FailoverPolicy, deadline: Deadline) -> None:
    """Raise NotEligible if the command fails, or NoQuorum if the election is stopped or times out first."""
    leave_gate(session)  # the command may be slow, or may itself call `polity who`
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


def check_may_renew(session: Session, seat: str, deadline: Deadline) -> str:
    """Raise NotEligible if `only_if` fails on a holder with a lease. Returns a warning if it times out.

    A slow command proves nothing, and a busy machine should not lose its role. Raises NoQuorum if the
    election is stopped.
    """
    policy = only_if_of(session, seat)
    if policy is None:
        return ""
    leave_gate(session)
    limit_s = min(policy.only_if_timeout, deadline.left_s() / 2)  # the renewal needs time too
    try:
        check_eligible(policy._replace(only_if_timeout=limit_s), session.node, session.stop)
    except CheckFailed as error:
        if session.stop.is_set():
            raise NoQuorum(f"{session.node} did not renew its lease, because it was interrupted") from None
        if error.has_timed_out:
            return f"{error.why}, so {session.node} keeps {seat} without that check; {error.hint}"
        hint = f"the lease was not renewed, so the role moves once it expires. To keep it here, {error.hint}"
        raise NotEligible(str(error), hint=hint) from None
    return ""
