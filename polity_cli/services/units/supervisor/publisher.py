"""Publishes a supervisor's state to systemd, local commands, the node's status report and the voters.

A *note* is the reason why this node is not eligible to take over, as stored by the voters.
"""

from contextlib import suppress
from functools import partial
from logging import DEBUG

from polity_cli.core.wire.managed_services import Findings
from polity_cli.core.wire.report import Phase
from polity_cli.errors import PolityError
from polity_cli.roles.run import pins
from polity_cli.roles.run.frontend import Frontend
from polity_cli.roles.run.held_role import HeldRole
from polity_cli.roles.run.reporter import Reporter
from polity_cli.roles.run.spec import QUERY_TIMEOUT_S
from polity_cli.roles.run.waiting.unfit import UnfitStandby
from polity_cli.services.units.resources.starters import direct_starters
from polity_cli.services.units.resources.starts import Stage, is_stopped_for_job
from polity_cli.services.units.storage.interface import Condition
from polity_cli.services.units.supervisor.background_tasks import Task
from polity_cli.services.units.supervisor.node import NodeParts
from polity_cli.services.units.supervisor.record import Mode, Record
from polity_cli.services.units.supervisor.rules.decision import RETRY_S, Decision, SupervisorStatus
from polity_cli.services.units.supervisor.rules.facts import Facts
from polity_cli.system.clock import Deadline
from polity_cli.system.log import logger
from polity_cli.system.stop import Stop
from polity_cli.version import __version__

_RUNNING_MODES = (Mode.RUNNING, Mode.PINNED)


class StatusPublisher:
    def __init__(self, node: NodeParts) -> None:
        definition = node.definition
        self.reporter = Reporter(node.client, node.spec, definition.resources, definition.fence_kind)
        self.reporter.describe(version=__version__, options=node.options)
        self._node = node
        self._unfit = UnfitStandby(Frontend())
        self._has_withdrawn = False
        self._status = SupervisorStatus("")
        self._record: Record | None = None
        self._fields: dict[str, object] = {}
        self._inspected = Findings()
        self._findings = Findings()

    def on_findings(self, findings: Findings) -> None:
        """Take the result of an inspection. Any thread may call this."""
        self._inspected = findings
        self._node.waker.wake()

    def publish_findings(self, storage: Condition) -> None:
        """Send what the inspection and the checks of the storage have found, if that has changed."""
        inspected = self._inspected
        storage_problems = [problem for problem in storage.problems if problem not in inspected.problems]
        findings = inspected._replace(problems=(*inspected.problems, *storage_problems))
        if findings != self._findings:
            self._findings = findings
            self.reporter.on_findings(findings)
        if storage.fields:
            self.reporter.describe(**storage.fields)

    def publish(self, decision: Decision, facts: Facts) -> None:
        """Send what has changed. Never waits."""
        self._report_phase(decision, facts)
        self._report_end(decision, facts)
        fields = _fields_of(decision, facts)
        if fields != self._fields:
            self._fields = fields
            self.reporter.describe(**fields)
        record = _record_of(decision, facts, self._record)
        if record != self._record:
            self._record = record
            self._node.control.publish(record)
        self.show(decision.status)

    def show(self, status: SupervisorStatus) -> None:
        """Set the line of `systemctl status`, and log it if it is new."""
        is_new = status.text != self._status.text
        if is_new or (status.level > DEBUG and status.level != self._status.level):
            logger.log(status.level, "%s", status.text)
        if is_new:
            with suppress(OSError):
                self._node.notify(f"STATUS={' '.join(status.text.split())}")
        self._status = status

    def _report_phase(self, decision: Decision, facts: Facts) -> None:
        status = decision.status
        is_running = decision.state.mode in _RUNNING_MODES
        if is_running and self._record is not None and self._record.mode not in _RUNNING_MODES:
            role, _ = facts.leases
            self.reporter.report_phase(Phase.STARTING, term=role.tenure.term)  # time the start from here
        elif is_running and status.phase is Phase.STARTING and self._ends_maintenance(decision):
            role, _ = facts.leases
            self.reporter.report_phase(Phase.STARTING, term=role.tenure.term)
        if self._status.phase is Phase.UP and status.phase is Phase.STARTING:
            logger.info("%s is no longer up: %s", facts.spec.role, status.why)
        if status.phase is not None:
            self.reporter.report_phase(status.phase, "" if is_running else status.why)

    def _ends_maintenance(self, decision: Decision) -> bool:
        """Return whether a pin or a deliberate stop ends now. That time does not count as a slow start."""
        last = self._record
        if last is None:
            return False
        ends_pin = last.mode is Mode.PINNED and decision.state.mode is Mode.RUNNING
        return ends_pin or (last.is_down and not decision.status.is_down)

    def _report_end(self, decision: Decision, facts: Facts) -> None:
        stopping = decision.state.stopping
        if facts.role.lease is None:
            return
        if stopping.ended.unhealthy:
            self.reporter.override_start_result(is_excused=stopping.is_excused)
        if stopping.ended.has_lost_quorum:  # report it now: releasing is slow without a quorum
            self.reporter.on_lost_quorum(facts.role.lease.tenure.term)

    def on_reload_error(self, why: str) -> None:
        logger.error("the supervisor could not be reloaded, and keeps running unchanged: %s", why)
        self.reporter.describe(reload_error=why)

    # These need the agent or the voters, and may take long.

    def connect(self, role: str, *, has_replaced: bool) -> None:
        """Connect to `polity agent` when no `Run` will do so, and acknowledge a completed reload."""
        is_connected = self._try_to_connect(role)
        if has_replaced:
            self._node.control.announce()
        while not is_connected and not self._node.ending.wait(RETRY_S):
            is_connected = self._try_to_connect(role)

    def _try_to_connect(self, role: str) -> bool:
        with suppress(PolityError), self._node.client.session(limit_s=QUERY_TIMEOUT_S) as session:
            self.reporter.connect(session, role)
            return True
        return False

    def reading_pin(self, seat: str, lock: HeldRole) -> Task:
        return Task(partial(self._report_pin_reason, seat, lock))

    def _report_pin_reason(self, seat: str, lock: HeldRole, stop: Stop) -> None:
        """Keep the pin's reason in the report, where `polity status` finds it without a quorum."""
        with suppress(PolityError), lock.session(QUERY_TIMEOUT_S, stop) as session:
            if pin := pins.pin_in(session, seat, lock.tenure, Deadline(QUERY_TIMEOUT_S)):
                self.reporter.describe(pin_reason=pin.reason)
        stop.wait()
        self.reporter.describe(pin_reason="")

    def withdraw_earlier_note(self) -> None:
        """Withdraw a note that an earlier supervisor may have left, unless this one has done so."""
        node = self._node
        if self._has_withdrawn:
            return
        self._has_withdrawn = True
        with suppress(PolityError), node.client.session(node.ending, QUERY_TIMEOUT_S) as session:
            self._unfit.withdraw_earlier(session, node.spec.role)

    def keep_unfit_note_current(self, stop: Stop) -> None:
        """Keep the voters informed of why this node is not a standby, and release seats transferred to it.

        The note is needed on nodes that vote through a hook, because they send no status report.
        """
        noted = ""
        while not stop.is_set():
            note = self._status.note
            self._notify_voters(note, is_new=note != noted)
            noted = note
            stop.wait(RETRY_S)
        if self._unfit.is_noted:
            self._notify_voters("", is_new=True)

    def _notify_voters(self, note: str, *, is_new: bool) -> None:
        with suppress(PolityError), self._node.client.session(limit_s=QUERY_TIMEOUT_S) as session:
            self.reporter.connect(session, self._node.spec.role)
            if is_new:
                self._unfit.withdraw(session)
            if note:
                self._unfit.on_unfit(session, self._node.spec, note)


def _fields_of(decision: Decision, facts: Facts) -> dict[str, object]:
    """Return the fields of the report. `polity pin` and `polity unpin` wait for `lock_term`."""
    is_running = decision.state.mode in _RUNNING_MODES
    is_pinned = decision.state.mode is Mode.PINNED
    snapshot = facts.resources.snapshot
    jobs = snapshot.jobs if is_running and snapshot else {}
    fields: dict[str, object] = {
        "is_unit_stopping": "stop" in jobs.values(),
        "has_stopped": _has_stopped(decision.state.mode, facts),
        "needs_quorum": _needs_quorum(decision.state.mode, facts),
        "is_pinned": not decision.timers.has_deadline,
        "lock_term": decision.state.lock_term if is_running else 0,
        "restarts": sum(facts.resources.restarts.values()) if is_running else 0,
        "without_mount": decision.status.without_mount,
        "missing_layer": decision.status.missing_layer,
        "running_service": snapshot.running_service if is_pinned and snapshot else "",
        "lacks_address": is_pinned and not facts.resources.are_addresses_set,
        "is_down": decision.status.is_down,
        "blocks_starts": is_pinned and decision.state.blocks_starts,
        "started_by": (),
        "left_stopped": (),
        "is_provisional": facts.change is not None and facts.change.is_adoption,
    }
    if (
        decision.state.mode is Mode.RUNNING
        and snapshot
        and is_stopped_for_job(decision.state.progress, snapshot)
    ):
        fields["left_stopped"] = tuple(decision.state.progress.with_stage(Stage.DEFERRED))
    if is_pinned and snapshot and not decision.state.blocks_starts:
        fields["started_by"] = direct_starters(facts.definition, snapshot.states)
    if facts.role.lease is not None:
        fields["term"] = facts.role.lease.tenure.term
    return fields


def _has_stopped(mode: Mode, facts: Facts) -> bool:
    """Return whether all that remains of a term is to tell the voters."""
    return mode is Mode.RELEASING and not (facts.stray or facts.lock.is_kept_for_pin)


def _needs_quorum(mode: Mode, facts: Facts) -> bool:
    """Return whether a voter that shuts down should wait. A standby counts: it may be about to start."""
    if mode is Mode.BLOCKED:
        return not facts.resources.stop.is_stuck
    return mode not in (Mode.UNFIT, Mode.STOPPED, Mode.PINNED, Mode.ADOPTING, Mode.LET_GO, Mode.ENDED)


def _record_of(decision: Decision, facts: Facts, last: Record | None) -> Record:
    mode = decision.state.mode
    seat = facts.role.lease.seat if facts.role.lease else 1
    status = decision.status
    last = last or Record(mode)
    change_failure = decision.rolls_back or (facts.change.failure if facts.change else "")
    record = Record(
        mode,
        status.text,
        seat,
        facts.role.is_waiting,
        failure=last.failure,
        failed_s=last.failed_s,
        awaits_retry=facts.role.awaits_retry,
        has_pending_change=facts.change is not None,
        is_rolling_back=bool(change_failure),
        change_failure=change_failure,
    )
    if mode in _RUNNING_MODES:
        return record._replace(
            phase=status.phase or Phase.STARTING,
            why_not_up=status.why,
            up_since_s=decision.state.readiness.up_since_s if status.phase is Phase.UP else 0.0,
            is_down=status.is_down,
        )
    if last.mode in _RUNNING_MODES and (failure := decision.state.stopping.ended.unhealthy):
        record = record._replace(failure=failure, failed_s=facts.resources.now_s)
    if mode is Mode.BLOCKED:
        return record._replace(left=facts.resources.stop.left, is_unchecked=facts.resources.stop.is_unchecked)
    return record
