"""Waits for the result of `polity service add`, once the supervisor has the new definition.

This asks the local supervisor and not the cluster, because a node without `polity agent` sends no report.
"""

from enum import StrEnum
from typing import NamedTuple

from polity_cli.core.wire.report import STEADY_S
from polity_cli.errors import Unfit
from polity_cli.monitoring.view.progress import ProgressState
from polity_cli.roles.run.reasons import cannot_run
from polity_cli.services.units import pending_change
from polity_cli.services.units.definition import Definition
from polity_cli.services.units.dropins import layout
from polity_cli.services.units.managed_service import ManagedService
from polity_cli.services.units.pending_change import PendingChange
from polity_cli.services.units.setup import reloading
from polity_cli.services.units.setup.supervisor_state import SupervisorState, look_at
from polity_cli.services.units.supervisor.record import Mode
from polity_cli.system.clock import Deadline, monotonic
from polity_cli.system.shell import shell_line, shell_word
from polity_cli.system.stop import Stop
from polity_cli.system.waits import waiting_for

_POLL_S = 0.2
"""How often to read the supervisor's state. Each poll starts a `systemctl` process."""


class AddOutcome(StrEnum):
    RUNNING = "running"
    STANDING_BY = "standing_by"
    WAITING = "waiting"


class AddResult(NamedTuple):
    outcome: AddOutcome
    text: str


class AdoptionFailed(Unfit):
    """The supervisor is waiting for this command to undo an adoption. The message is the failure."""


class OutcomeWatcher:
    """Follows a service on this node. Create it before the change, because earlier failures do not count."""

    def __init__(
        self, service: ManagedService, definition: Definition, node: str, timeout_s: float, stop: Stop
    ) -> None:
        self._service = service
        self._definition = definition
        self._role = definition.role
        self._node = node
        self._timeout_s = timeout_s
        self._stop = stop
        self._began_s = monotonic()
        units = " ".join(f"-u {shell_line([unit])}" for unit in (service.supervisor, *definition.units))
        self._journal = f"`journalctl {units}`"

    @waiting_for("the service to be up and stable, or for this node to stand by")
    def wait(self, change: PendingChange | None = None) -> AddResult:
        """Wait until the service is stable, this node is a standby, or the timeout is over.

        A service that has come up by then is still watched until it is stable, and a rollback of `change`
        until it is done. Raises Unfit if the service has failed, or cannot start without an operator.
        That error is AdoptionFailed if it is up to the caller to undo `change`.
        """
        start_deadline = Deadline(self._timeout_s)
        stable_deadline = Deadline(self._timeout_s + STEADY_S)
        rollback_deadline = Deadline(self._timeout_s + reloading.LIMIT_S)
        while True:
            supervisor = look_at(self._service)
            # Check this second, so that a restored service is never mistaken for the changed one.
            if change is not None:
                self._check_not_rolled_back(change)
            deadline = start_deadline
            if supervisor is not None and supervisor.record.is_rolling_back:
                if change is not None and change.adopted:
                    hint = f"fix the cause, and run this command again on {self._node}. See {self._journal}"
                    raise AdoptionFailed(supervisor.record.change_failure, hint=hint)
                deadline = rollback_deadline
            elif supervisor is not None:
                if result := self._final_result(supervisor):
                    return result
                if supervisor.progress().is_up:
                    deadline = stable_deadline
            if not deadline.left_s() or self._stop.wait(_POLL_S):
                return self._result_at_timeout(supervisor, change)

    def _final_result(self, supervisor: SupervisorState) -> AddResult | None:
        record = supervisor.record
        if record.has_pending_change:
            return None
        self._check_can_start(supervisor)
        if supervisor.progress().state is ProgressState.STABLE:
            text = f"{self._node} holds {self._role}, and runs {self._definition.text}"
            return AddResult(AddOutcome.RUNNING, text)
        if record.mode is Mode.STANDING_BY and record.is_waiting and not record.awaits_retry:
            return AddResult(AddOutcome.STANDING_BY, f"{self._node} is {record.text}")
        return None

    def _check_can_start(self, supervisor: SupervisorState) -> None:
        """Raise Unfit if waiting longer would not help."""
        record = supervisor.record
        node = self._node
        if not supervisor.is_active:
            raise self._error(f"its supervisor does not start on {node}", f"see {self._journal}")
        if record.failed_s > self._began_s:
            hint = f"polity keeps trying. For the cause, see {self._journal}"
            raise self._error(f"the service does not start on {node}: {record.failure}", hint)
        if cannot_run(record.why_not_up):
            hint = "correct --health-cmd and run this command again, or polity will stop the service"
            raise self._error(f"its health check cannot be run: {record.why_not_up}", hint)
        if record.mode is Mode.STOPPED:
            restart = shell_line(["systemctl", "restart", self._service.supervisor])
            hint = f"to make {node} a standby again, run `{restart}`"
            raise self._error(f"the service was stopped by hand on {node}", hint)
        if record.mode is Mode.PINNED and record.is_down:
            hint = f"when the maintenance is over, run `polity unpin {shell_word(self._role)}`"
            raise self._error(f"{record.why_not_up}, and polity will not start it while it is pinned", hint)
        if record.mode is Mode.UNFIT:
            raise self._error(
                f"{node} {record.text}", "the node becomes a standby as soon as you fix the cause"
            )
        if record.left and not record.is_unchecked:  # a first check may only be slow
            raise self._error(f"the service is blocked on {node}: {record.left}", f"see {self._journal}")

    def _result_at_timeout(
        self, supervisor: SupervisorState | None, change: PendingChange | None
    ) -> AddResult:
        if supervisor is None:
            text = f"{self._role} is still starting on {self._node}"
            return AddResult(AddOutcome.WAITING, f"{text}. {self._journal} shows the progress")
        record = supervisor.record
        if record.is_rolling_back:
            raise self._error("the change failed, and its rollback has not finished", f"see {self._journal}")
        if record.awaits_retry:
            hint = f"polity tries again within a minute. See `polity log {shell_word(self._role)}`"
            raise self._error("the service is down, because its last starts failed", hint)
        if not supervisor.holds:
            text = f"{self._role} is not running on {self._node} yet: {record.text}"
        else:
            text = f"{self._role} is still starting on {self._node}"
            if record.why_not_up:
                text += f": {record.why_not_up}"
        if change is not None and change.adopted:
            text += f". It stays managed: if it fails to start, polity also stops {', '.join(change.adopted)}"
        elif record.has_pending_change:
            text += ". If it fails to start, polity rolls this change back"
        return AddResult(AddOutcome.WAITING, f"{text}. {self._journal} shows the progress")

    def _check_not_rolled_back(self, change: PendingChange) -> None:
        """If a rollback has begun, wait for it and raise Unfit with its result."""
        stored = pending_change.read(self._service)
        if not (stored and stored.failure) and self._service.command() == change.command:
            return
        with layout.changing(reloading.LIMIT_S):  # the rollback holds this lock until it is done
            stored = pending_change.read(self._service)
            if stored is None or not stored.failure:
                text = f"the definition of {self._role} was saved, but has been changed again meanwhile"
                raise Unfit(text, hint="see `polity service list`")
            pending_change.delete(self._service)
        if stored.rollback_error:
            raise self._error(
                f"the change failed: {stored.failure}. It could not be rolled back: {stored.rollback_error}",
                "run `polity service add --replace` with a definition that works",
            )
        raise Unfit(
            f"the change to {self._role} was rolled back: {stored.failure}. {self._state_after_rollback()}",
            hint=f"fix the cause, and run this command again. See {self._journal}",
        )

    @waiting_for("the service to start with its previous definition")
    def _state_after_rollback(self) -> str:
        """Wait for the restored service, and return a sentence about it."""
        deadline = Deadline(self._timeout_s)
        while True:
            supervisor = look_at(self._service)
            if supervisor is not None and supervisor.progress().is_up:
                return f"{self._role} is up on {self._node} with its previous definition"
            if supervisor is not None and supervisor.record.is_waiting and not supervisor.record.awaits_retry:
                return f"{self._node} is now {supervisor.record.text}"
            if not deadline.left_s() or self._stop.wait(_POLL_S):
                return f"{self._role} has its previous definition, but is not up on {self._node} yet"

    def _error(self, problem: str, hint: str) -> Unfit:
        return Unfit(f"the definition of {self._role} was saved, but {problem}", hint=hint)
