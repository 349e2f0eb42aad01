"""Chooses the seat that a run requests now, if its node is eligible and it is the run's turn."""

from contextlib import suppress
from functools import partial

from polity_cli.core.client.client import Client
from polity_cli.core.client.session import Session
from polity_cli.core.config.duration import DEFAULT_TIMEOUT_S
from polity_cli.core.config.only_if import CheckFailed
from polity_cli.core.config.settings import Settings
from polity_cli.core.consensus import endings
from polity_cli.core.operations.gate import Caller
from polity_cli.core.operations.seats import seat_name
from polity_cli.core.transport.port import ANSWER_S
from polity_cli.core.wire.report import Phase
from polity_cli.errors import NoQuorum, NotFit, NotFounded, PolityError, SlotTaken
from polity_cli.roles.run.frontend import Frontend
from polity_cli.roles.run.reporter import Reporter
from polity_cli.roles.run.slots.catch_up import CatchUpCheck
from polity_cli.roles.run.slots.runs import is_too_old, refusal, too_old
from polity_cli.roles.run.spec import RunSpec
from polity_cli.roles.run.stages import ChosenSeat, RunProgress
from polity_cli.roles.run.waiting.eligibility import EligibilityChecks
from polity_cli.roles.run.waiting.head_start import HeadStart
from polity_cli.roles.run.waiting.spread import priority_of
from polity_cli.roles.run.waiting.unfit import UnfitStandby
from polity_cli.roles.run.waiting.waiter import Waiter
from polity_cli.system.clock import Deadline


class SeatChooser:
    """Combines the queue (`waiter.py`) with the checks of the node, and reports the state of a standby."""

    def __init__(
        self,
        spec: RunSpec,
        frontend: Frontend,
        reporter: Reporter,
        waiter: Waiter,
        checks: EligibilityChecks,
        catch_up: CatchUpCheck,
        head_start: HeadStart,
    ) -> None:
        self._spec = spec
        self._stop = frontend.stop
        self._reporter = reporter
        self._waiter = waiter
        self._checks = checks
        self._catch_up = catch_up
        self._head_start = head_start
        self._unfit_standby = UnfitStandby(frontend)

    def choose(self, session: Session, settings: Settings, progress: RunProgress) -> ChosenSeat | None:
        """Return the seat to request now, or None if the run has to wait. Raises PolityError."""
        progress.seat = progress.role
        if not self._waiter.is_following:
            progress.role = progress.seat = stored_spelling(session, progress.role)
        seat = self._due_seat(session, settings, self._spec._replace(role=progress.role, seat=1))
        if not seat:
            return None
        progress.seat = seat_name(progress.role, seat)
        progress.seat = stored_spelling(session, progress.seat)
        if seat == 1 and progress.seat != progress.role:
            progress.role = progress.seat
            self._waiter.leave_queue(session)  # the queue belongs to the other spelling
        return ChosenSeat(self._spec._replace(role=progress.seat, seat=seat))

    def withdraw(self, client: Client) -> None:
        """Tell the voters that this run has stopped waiting: remove its queue entry or `unfit` note."""
        self._waiter.give_up()
        if self._unfit_standby.is_noted:
            with suppress(PolityError), client.session(limit_s=ANSWER_S) as session:
                self._unfit_standby.withdraw(session)

    def _due_seat(self, session: Session, settings: Settings, spec: RunSpec) -> int:
        """Return the number of the seat to request now, or 0."""
        self._reporter.connect(session, spec.role)
        self._catch_up.before_waiting(session, spec.role)
        if spec.slot and is_too_old(spec.slot):
            raise self._slot_error(session, spec) or too_old(spec.role, spec.slot)
        policy = settings.failover_of(spec.role)
        configured = policy.priority if policy else 0
        priority = priority_of(session.node, configured, spec.prefer, is_unfit=self._reporter.is_unfit)
        self._head_start.give(session, spec, priority)
        if self._head_start.goes_last:
            priority = priority_of(session.node, configured, spec.prefer, is_unfit=True)
        check_node = partial(self._checks.while_waiting, session, spec, policy)
        try:
            seat = self._waiter.choose_seat(session, spec, priority, check_node)
            if seat:
                self._checks.before_request(session, spec)
        except NotFit as error:
            self._leave_as_unfit(session, spec, error)
            # An ineligible run holds no election, so it would never find out that its slot has been used.
            if spec.is_job and spec.wait and (used := self._slot_error(session, spec)):
                raise used from None
            raise
        self._reporter.report_phase(Phase.STANDBY)
        self._unfit_standby.withdraw(session)
        return seat

    def _leave_as_unfit(self, session: Session, spec: RunSpec, error: NotFit) -> None:
        """Leave the queue, and tell the agent and the voters why."""
        if isinstance(error, CheckFailed):
            why = error.why
            self._reporter.report_phase(Phase.UNFIT, why)
        else:
            why = endings.DRAINED
            self._reporter.report_phase(Phase.STANDBY)
        self._waiter.leave_queue(session)
        if not self._stop.is_set():
            self._unfit_standby.on_unfit(session, spec, why)

    def _slot_error(self, session: Session, spec: RunSpec) -> SlotTaken | None:
        """Return the error for a slot that a quorum knows to be used or paused."""
        with suppress(NoQuorum, NotFounded), self._waiter.limit.admitted(session, Caller.OTHER):
            return refusal(session, spec)
        return None


def stored_spelling(session: Session, role: str, holder: str | None = None) -> str:
    """Return the Unicode form in which the voters have stored the name of a role."""
    return session.name_of(role, holder=holder, deadline=Deadline(DEFAULT_TIMEOUT_S))
