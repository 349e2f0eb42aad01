"""Provides the operations on a held role: confirm it, record that its command has exited, and release it."""

from collections.abc import Callable
from contextlib import AbstractContextManager, suppress
from typing import NamedTuple

from polity_cli.core.client.client import Client
from polity_cli.core.client.connections import HolderTerms
from polity_cli.core.client.explain import error_of
from polity_cli.core.client.session import Session
from polity_cli.core.consensus.operation import Outcome, Purpose, RetryTiming, Verdict
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.core.operations.gate import Caller, admitted
from polity_cli.core.wire.report import Phase
from polity_cli.errors import BadConfiguration, NoQuorum, OutcomeUnknown
from polity_cli.hints import Hint
from polity_cli.roles.run.holder import Holder
from polity_cli.roles.run.run_locks import RunLock
from polity_cli.roles.run.spec import QUERY_TIMEOUT_S, RunSpec, slot_name
from polity_cli.system.clock import Deadline, boottime_s
from polity_cli.system.stop import Stop


class HeldRole(NamedTuple):
    """A role that a run has acquired, together with the tenure in which it is held."""

    spec: RunSpec
    client: Client
    node: str
    tenure: Tenure
    voter_list: VoterList
    """The voter list under which the tenure was decided."""
    lock: RunLock
    confirmed_s: float = 0.0
    """When a quorum last confirmed the tenure, by `boottime_s`. 0 until the command may start."""
    on_phase: Callable[[Phase], object] = lambda phase: None
    on_stuck: Callable[[], object] = lambda: None
    """Reports that a job's run goes on, because one of its processes cannot be killed."""
    """A non-blocking callback for when the work is starting, up or stopping."""

    def session(self, limit_s: float, stop: Stop) -> AbstractContextManager[Session]:
        """Borrow a session with short timeouts.

        They keep a hung Serf agent or a lost message from using up the grace period.
        """
        grace_s = self.spec.bounds.grace_s
        pace = RetryTiming(ask_again_s=min(RetryTiming().ask_again_s, grace_s / 5))
        holding = HolderTerms(
            self.node, self.voter_list, serf_limit_s=min(limit_s, grace_s / 4), role=self.spec.role, pace=pace
        )
        return self.client.session(stop, limit_s, holding=holding)

    def admitted(self, session: Session, limit_s: float, wait_s: float) -> AbstractContextManager[None]:
        """Queue behind the other holders on this node, for at most `wait_s`."""
        caller = Caller.HOLDER if self.spec.bounds.slack_s else Caller.BYPASS
        return admitted(session, caller, limit_s, wait_s=wait_s, expects_backlog=True)

    def confirm(self, session: Session, deadline: Deadline) -> Tenure:
        """Renew the lease of the command, and then ask a quorum who holds the role.

        The order matters: only a query that is sent after the renewal lets the command continue
        (`handover.py`). Raises NoQuorum.
        """
        self._renew(session, deadline)
        outcome = session.who(self.spec.role, deadline=deadline)
        if outcome.tenure is None:
            raise NoQuorum(_no_answer_text(outcome))
        return outcome.tenure

    def use_slot(self, session: Session, deadline: Deadline) -> Tenure:
        """Confirm the role as `confirm` does and, if it is still held, mark the run's slot as used.

        Raises PolityError. The slot may or may not have been marked in that case, and the command must not
        start.
        """
        self._renew(session, deadline)
        slot = slot_name(self.spec.slot)
        outcome = session.use_slot(self.spec.role, self.tenure, slot, deadline=deadline)
        if outcome.verdict in (Verdict.USED, Verdict.GUARD) and outcome.tenure is not None:
            return outcome.tenure
        why = _no_answer_text(outcome)
        if outcome.verdict is Verdict.NO_QUORUM:
            raise NoQuorum(why)
        raise OutcomeUnknown(
            f"nothing was started for {self.spec.role}: {why}",
            hint=Hint(
                f"the slot {slot} may have been recorded as used; run the same command again, "
                "which starts the job only if the slot is still free",
                for_library=f"the slot {slot} may have been recorded as used; call hold() again, "
                "which succeeds only if the slot is still free",
            ),
        )

    def due_now(self) -> HeldRole:
        """Return a copy that is due for confirmation now.

        Its `confirmed_s` is artificial, so a `Holder` must never derive a deadline from it.
        """
        return self._replace(confirmed_s=boottime_s() - self.spec.bounds.check_s)

    def new_holder(self, stop_s: float | None = None) -> Holder:
        return Holder(self.spec, self.node, self.tenure.term, self.confirmed_s, stop_s)

    def is_held_in(self, tenure: Tenure) -> bool:
        """Return whether this run still holds the role, given that `tenure` is the current tenure."""
        return (tenure.holder, tenure.term) == (self.node, self.tenure.term)

    def note_end(self) -> None:
        """Record with this node's voter that the command of this tenure has ended, or will never start.

        Other nodes ask this voter before they start their command. Without the record they wait for the
        lease.
        """
        self.client.note_end(self.node, self.spec.role, self.tenure.term, self.voter_list.polity)

    def note_survivors(self) -> None:
        """Record that processes of the command may still be running.

        This removes the term from the run file, so that a later run on this node does not conclude that the
        command has exited.
        """
        with suppress(BadConfiguration):  # the file then still has the term
            self.lock.forget_term(self.spec.role)

    def release(
        self,
        *,
        released: bool,
        reason: str,
        leaves_slot_free: bool = False,
        exit_code: int | None = None,
        stop: Stop | None = None,
    ) -> bool:
        """Release the role. Return False if this node no longer held it in this term.

        `released` records that the command has exited, as `note_end` does. `leaves_slot_free` records that no
        command has started or will start in this term, so the slot stays free. Raises PolityError if the role
        could not be released. The role then stays in the run file, and this node's voter retries.
        """
        role = self.spec.role
        timeout_s = self.spec.timeout_s
        with self.session(min(timeout_s, QUERY_TIMEOUT_S), stop or Stop()) as session:
            try:
                # Limit the wait. If the lease expired meanwhile, a failover would log the command as
                # interrupted.
                with self.admitted(session, timeout_s, self.spec.bounds.slack_s / 2):
                    outcome = session.recall(
                        role,
                        holder=self.node,
                        term=self.tenure.term,
                        deadline=Deadline(timeout_s),
                        released=released,
                        leaves_slot_free=leaves_slot_free,
                        exit_code=exit_code,
                        reason=reason,
                    )
            finally:  # This comes last, so that the next holder does not wait for the disk write.
                if released:
                    session.leases.note_end(role, self.tenure.term, self.voter_list.polity)
            check_released(session, role, outcome)
        with suppress(BadConfiguration):  # the agent will find nothing to release, and clear the file
            self.lock.clear()
        return outcome.verdict is Verdict.RECALLED

    def _renew(self, session: Session, deadline: Deadline) -> None:
        session.leases.renew(self.spec.role, self.tenure.term, self.spec.bounds.lease_s, deadline=deadline)


def _no_answer_text(outcome: Outcome) -> str:
    voters = ", ".join(outcome.silent) or "a quorum"
    return f"no answer from {voters}"


def check_released(session: Session, role: str, outcome: Outcome) -> None:
    """Raise the error that explains the outcome of a recall, if the node may still hold the role."""
    if outcome.verdict not in (Verdict.RECALLED, Verdict.VACANT, Verdict.GUARD):
        error = error_of((Purpose.RECALL, role), outcome, session.voter_list())
        assert error is not None
        raise error
