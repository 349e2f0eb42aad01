"""Implements `polity transfer` and `Polity.run_transfer`: check, transfer, and wait for the service.

A *guard* is a condition on the current holder or term.
"""

from functools import partial
from typing import NamedTuple

from polity_cli.core.client.session import Session
from polity_cli.core.consensus.names import known_as
from polity_cli.core.consensus.operation import Outcome, Purpose, Verdict
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.core.operations.drains import check_undrained, check_unreserved
from polity_cli.core.operations.ping import is_unreachable
from polity_cli.core.operations.user_reasons import with_requester
from polity_cli.errors import BadInput, NoQuorum, StillWorking
from polity_cli.hints import WAIT_LONGER, Hint
from polity_cli.monitoring.view.objections import Concern, Objection, objections
from polity_cli.monitoring.view.policy import Operation, ruling
from polity_cli.monitoring.view.reader import read_use_view
from polity_cli.monitoring.view.standbys import Eligibility, standby
from polity_cli.monitoring.view.view import View
from polity_cli.serf.member_status import MemberStatus
from polity_cli.services.maintenance.arrival import TargetStartup, reporting_nodes, wait_until_up
from polity_cli.services.maintenance.move import move_service
from polity_cli.services.maintenance.pin_checks import unless_pinned
from polity_cli.services.maintenance.refusals import enforce
from polity_cli.services.maintenance.retry_loop import (
    Obstacle,
    RetryLoop,
    operation_deadline,
    tenure_or_raise,
)
from polity_cli.services.maintenance.transfer_target import (
    STANDBY_WAIT_S,
    may_be_unqueued_standby,
    read_target,
)
from polity_cli.system.clock import Deadline

_DEFAULT_REASON = "moved on request"


class TransferRequest(NamedTuple):
    """The options of a transfer. `holder` and `term` are guards."""

    to: str
    holder: str | None = None
    term: int | None = None
    reason: str = ""
    force: bool = False
    """Whether to accept a target that is not eligible, and to interrupt `--with` jobs."""
    wait_for_jobs: bool = False
    until_up: bool = False
    refuse_drained: bool = False
    """Whether to refuse a drained target even with `force`, as the library does."""
    standby_wait_s: float = STANDBY_WAIT_S


class Transfer:
    """One transfer of a role. Call `attempt` or `attempt_after_jobs`, and then optionally `await_service`.

    The transfer of a service expires unless the target starts it (`move.py`). That of a role from
    `polity elect` is permanent. After a transfer, `warnings` has the objections that did not prevent it.
    """

    def __init__(self, request: TransferRequest) -> None:
        self.warnings: list[str] = []
        self._request = request
        self._seat = ""
        self._view = View()

    def attempt(self, session: Session, role: str, *, deadline: Deadline, retry: bool = False) -> Outcome:
        """Check the target and transfer the role. The verdicts are those of `Session.transfer`.

        Raises:
            BadInput: The target cannot take over, or `until_up` was requested for a role that is no service.
            Drained: The target is drained.
            Pinned: The service is pinned to another node.
            StillWorking: A `--with` job is running.
        """
        check_unreserved(role)
        self.warnings = []
        to = known_as(self._request.to, [member.name for member in session.members()])
        operation = unless_pinned(session, partial(self._transfer, session, to), to=to)
        outcome = operation(role, deadline=deadline, retry=retry)
        if outcome.verdict not in (Verdict.TRANSFERRED, Verdict.UNKNOWN):
            self.warnings = []
        return outcome

    def attempt_after_jobs(self, retry_loop: RetryLoop, role: str) -> Outcome:
        """Repeat `attempt` until no `--with` job is running. Raises StillWorking if the time runs out."""
        outcomes = []

        def step(session: Session) -> Obstacle | None:
            seat, _ = session.who_is_meant(role, deadline=operation_deadline())
            try:
                outcome = self.attempt(session, seat, deadline=operation_deadline())
            except _JobRunning as running:
                return Obstacle(str(running), running.hint)
            tenure_or_raise(session, Purpose.TRANSFER, seat, outcome)
            outcomes.append(outcome)
            return None

        retry_loop.until(step)
        return outcomes[-1]

    def await_service(self, retry_loop: RetryLoop, outcome: Outcome) -> TargetStartup:
        """Wait until the service is stable on the target of a successful transfer. Raises StillWorking."""
        new_tenure = outcome.tenure
        assert new_tenure is not None
        target = str(new_tenure.holder)
        startup = TargetStartup(
            self._seat, new_tenure.term - 1, [target], reporting_nodes(self._view, self._seat)
        )
        wait_until_up(retry_loop, startup, target, outcome.previous_holder)
        return startup

    def _transfer(self, session: Session, to: str, role: str, *, deadline: Deadline, retry: bool) -> Outcome:
        request = self._request
        seat = self._seat = session.name_of(role, deadline=deadline)
        current = session.query(seat, deadline=deadline, retry=retry)
        if current.tenure is None:
            return current
        if current.tenure.stands_for_pause:  # no objection to the target matters
            return current._replace(verdict=Verdict.GUARD)
        # Half of the time is kept for the transfer itself.
        should_expire = self._check_transfer(
            session, current.tenure, to, deadline.within(deadline.left_s() / 2)
        )
        if should_expire:
            write = partial(move_service, session, reason=request.reason.strip() or _DEFAULT_REASON)
        else:
            reason = with_requester(request.reason, session.node)
            write = partial(session.transfer, keeps_pause=True, reason=reason)
        return write(role, to=to, holder=request.holder, term=request.term, deadline=deadline, retry=retry)

    def _check_transfer(self, session: Session, tenure: Tenure, to: str, deadline: Deadline) -> bool:
        """Raise an error if the transfer must not happen now. Otherwise return whether it should expire."""
        request, seat = self._request, self._seat
        try:
            use_view = read_use_view(session, seat, tenure, deadline.within(deadline.left_s() / 2))
            is_service = use_view.is_service(seat)
        except NoQuorum:  # Slow voters may not list the use records in half of the time.
            if request.until_up:
                raise
            is_service = False
        if request.until_up and not is_service:
            raise BadInput(
                f"{seat} is not a service, so there is no start to wait for; nothing was transferred",
                hint=Hint("leave out --until-up", for_library="leave out until_up")
                + "; `polity status` lists the services",
            )
        statuses = {member.name: member.status for member in session.members()}
        is_alive = statuses.get(to) == MemberStatus.ALIVE
        if (is_alive and not request.force) or (request.refuse_drained and to in statuses):
            check_undrained(session, seat, to, deadline)

        is_same_holder = request.holder is None or known_as(request.holder, statuses) == tenure.holder
        would_move = (
            is_same_holder and request.term in (None, tenure.term) and tenure.holder not in (None, to)
        )
        if not (is_alive and would_move):
            return is_service  # The transfer itself reports why nothing moves.
        if not (is_service or tenure.kind.needs_process):
            return False
        wait_s = 0.0 if request.force else request.standby_wait_s
        view = self._view = read_target(session, seat, to, deadline, wait_s=wait_s)
        self._apply_policy(session, view, to, deadline)
        # A lock that is given to a node without a waiter is reserved for a program that starts there later.
        return is_service or to in view.places(seat) or not view.lock(seat).is_unused

    def _apply_policy(self, session: Session, view: View, to: str, deadline: Deadline) -> None:
        request, seat = self._request, self._seat
        all_objections = objections(view, seat, to)
        if not request.force:
            all_objections = _recheck_target(session, view, seat, to, all_objections, deadline)
        result = ruling(
            Operation.TRANSFER, all_objections, force=request.force, wait_for_jobs=request.wait_for_jobs
        )
        if wait := enforce(session, view, seat, result, self.warnings):
            raise _JobRunning(f"{seat} has not been transferred: {wait.text}", hint=WAIT_LONGER)
        holder = view.tenure(seat).holder
        if request.wait_for_jobs and holder in view.silent:
            raise _JobRunning(
                f"{seat} has not been transferred: {holder} does not report whether a job is running",
                hint=f"start `polity agent` on {holder}, or transfer the role without waiting for jobs",
            )


class _JobRunning(StillWorking):
    """A transfer has to wait for a `--with` job."""


def _recheck_target(
    session: Session, view: View, seat: str, to: str, all_objections: list[Objection], deadline: Deadline
) -> list[Objection]:
    """Return the objections, corrected by further queries where the view leaves the target in doubt."""
    target = standby(view, seat, to)
    others = [
        item for item in all_objections if item.concern not in (Concern.TARGET_UNKNOWN, Concern.TARGET_ABSENT)
    ]
    if to in view.silent and is_unreachable(session, to, deadline):
        return [
            Objection(Concern.TARGET_UNFIT, to, f"{to} does not respond", "it may have just failed"),
            *others,
        ]
    if target.is_waiting:
        return others  # It is normal for a node that votes by a hook to send no report.
    if target.state is Eligibility.NOT_QUEUED and may_be_unqueued_standby(session, view, seat, to, deadline):
        text = f"{to} may not be a standby for {seat}; check with `polity status` that it starts there"
        return [Objection(Concern.TARGET_UNKNOWN, to, text), *others]
    return all_objections
