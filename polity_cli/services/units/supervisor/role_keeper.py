"""Acquires, renews and releases the role of a managed service."""

from collections.abc import Callable
from contextlib import ExitStack, suppress
from functools import partial
from math import inf

from polity_cli.core.consensus.operation import Verdict
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.errors import PolityError
from polity_cli.roles.run import disk_pins
from polity_cli.roles.run.held_role import HeldRole
from polity_cli.roles.run.holding.renewals import Renewals, log_notices
from polity_cli.roles.run.run_locks import showing_command
from polity_cli.roles.run.spec import QUERY_TIMEOUT_S
from polity_cli.roles.run.stages import Confirmed
from polity_cli.roles.run.waiting.relapse import RetryDelayed
from polity_cli.roles.run.work import Ended
from polity_cli.services.units.supervisor.background_tasks import Task
from polity_cli.services.units.supervisor.leases import lease_of
from polity_cli.services.units.supervisor.node import NodeParts
from polity_cli.services.units.supervisor.rules.decision import RETRY_S
from polity_cli.services.units.supervisor.rules.facts import OwnRoleFacts
from polity_cli.services.units.supervisor.stop_limit import StopLimit
from polity_cli.services.units.supervisor.supervisor_run import ServiceRun
from polity_cli.system.clock import Deadline
from polity_cli.system.log import logger
from polity_cli.system.stop import Stop

_REACQUIRE_REASON = "its work is pinned here"


class RoleKeeper:
    """Manages the role. Methods that return a `Task` prepare a background task without running it."""

    def __init__(self, node: NodeParts, new_run: Callable[[], ServiceRun]) -> None:
        self.renewals: Renewals | None = None
        self.work_term = 0
        """The term that the units got as POLITY_TERM. While pinned, the role may advance to later terms."""
        self._node = node
        self._new_run = new_run
        self._run: ServiceRun | None = None
        self._stop_limit: StopLimit | None = None
        self._is_dropped = False
        self._active_marker: ExitStack | None = None

    @property
    def held(self) -> HeldRole:
        assert self.renewals is not None
        return self.renewals.held

    @property
    def environment(self) -> dict[str, str]:
        """The environment variables for the units and their health checks."""
        if self.renewals is None:
            return {}
        return {
            "POLITY_ROLE": self.held.spec.role,
            "POLITY_NODE": self.held.node,
            "POLITY_TERM": str(self.work_term),
            "POLITY_SEAT": str(self.held.spec.seat),
        }

    def facts(self) -> OwnRoleFacts:
        """Process the latest renewals, and return the state of the role."""
        run = self._run
        if run is None:
            return OwnRoleFacts()
        if self.renewals is None:
            why = run.steps.why_waiting
            return OwnRoleFacts(
                news=run.news,
                is_waiting=bool(run.news and why),
                awaits_retry=isinstance(why, RetryDelayed),
                has_won=run.steps.held is not None,
            )
        self.renewals.step()
        log_notices(self.renewals.holder)
        return OwnRoleFacts(
            lease=lease_of(self.renewals),
            has_won=True,
            unhealthy=self.renewals.holder.unhealthy,
            stop_covered_s=self._stop_limit.covered_s if self._stop_limit else 0.0,
            is_dropped=self._is_dropped,
        )

    def inherit(self, held: Confirmed, work_term: int, *, is_pinned: bool) -> None:
        """Continue with the role of the program that this one has replaced."""
        self._run = self._new_run()
        self._run.steps.inherit(held)
        self._start_renewing(held, held.due_now(), is_pinned=is_pinned)
        self.work_term = work_term or held.tenure.term

    def mark_role_active(self) -> None:
        """Mark the role as active until `close`, so that a lock or job started by a unit can detect it."""
        if self._active_marker is None:
            self._active_marker = ExitStack()
            self._active_marker.enter_context(showing_command(self.held.lock.name, self.work_term))

    def close(self, _: object = None) -> None:
        """Forget the run, and unlock the role on this node."""
        if self._active_marker is not None:
            self._active_marker.close()
        if self._run is not None:
            self._run.steps.close()
        self._active_marker = None
        self._run = None
        self.renewals = None
        self._stop_limit = None
        self._is_dropped = False

    # Acquiring the role

    def acquiring(self) -> Task:
        self._run = self._new_run()
        return Task(self._run.acquire, self._on_acquire_done)

    def _on_acquire_done(self, held: Confirmed | None) -> None:
        if held is None:
            self.close()
        else:
            self._start_renewing(held, held, is_pinned=False)
            self.work_term = held.tenure.term

    def _start_renewing(self, held: Confirmed, due: HeldRole, *, is_pinned: bool) -> None:
        holder = held.new_holder(inf)
        holder.is_pinned = is_pinned
        self.renewals = Renewals(due, holder, self._node.waker.wake, self._tolerates)
        self.renewals.confirmer.start()

    def _tolerates(self, tenure: Tenure) -> bool:
        return self.renewals is not None and self.renewals.holder.is_pinned

    def regaining(self) -> Task:
        """Reacquire the role of a pinned service, which `polity run` can take when its lease expires."""
        assert self.renewals is not None
        assert self.renewals.other_tenure is not None
        return Task(partial(_reacquire, self.held, self.renewals.other_tenure), self._on_reacquired)

    def _on_reacquired(self, tenure: Tenure | None) -> None:
        if tenure is not None and self.renewals is not None:
            logger.info(
                "%s reacquired %s, because the service is pinned to it", tenure.holder, self.held.spec.role
            )
            self.renewals = self.renewals.continued_in(tenure)

    # Releasing the role

    def extending_stop(self) -> Task:
        self._stop_limit = self._stop_limit or StopLimit(self.held)
        return Task(self._stop_limit.keep_extending)

    def dropping(self, ended: Ended, *, to_pause: bool = False) -> Task:
        held = self._stop_renewing()

        def drop(stop: Stop) -> None:
            if to_pause:
                _restore_pause(held)
            try:
                held.release(released=False, reason=self._with_cause(ended).reason)
                self._is_dropped = True
            except PolityError:
                stop.wait(RETRY_S)

        logger.debug("%s: releasing the role early, because the stop is blocked", held.spec.role)
        return Task(drop)

    def releasing(self, ended: Ended, *, to_pause: bool = False) -> Task:
        assert self._run is not None
        steps = self._run.steps
        held = self._stop_renewing()

        def release(_: Stop) -> None:
            if to_pause:
                _restore_pause(held)
            steps.release(held, self._with_cause(ended))

        return Task(release, self.close)

    def _stop_renewing(self) -> HeldRole:
        assert self.renewals is not None
        self.renewals.confirmer.stop()
        return self.renewals.held

    def _with_cause(self, ended: Ended) -> Ended:
        """Add who requested the stop, if anyone did. This may query systemd, so it can be slow."""
        if ended.stopped_by and not ended.stop_cause:
            return ended._replace(stop_cause=self._node.control.stop_cause())
        return ended


def _restore_pause(held: HeldRole) -> None:
    """Pause the role if this node still has it, so that no standby starts a service that was paused."""
    with suppress(PolityError), held.session(QUERY_TIMEOUT_S, Stop()) as session:
        disk_pins.restore_pause(session, held.spec.role, held.tenure, Deadline(QUERY_TIMEOUT_S))


def _reacquire(held: HeldRole, other: Tenure, stop: Stop) -> Tenure | None:
    """Try to reacquire the role, and return the new tenure. On failure, wait briefly and return None."""
    role = held.spec.role
    logger.debug(
        "%s: requesting the role, because term %d moved it away from the pinned service", role, other.term
    )
    deadline = Deadline(QUERY_TIMEOUT_S)
    with suppress(PolityError), held.session(QUERY_TIMEOUT_S, stop) as session:
        if other.is_vacant:
            outcome = session.elect(role, leased=True, reason=_REACQUIRE_REASON, deadline=deadline)
        else:
            outcome = session.transfer(
                role,
                held.node,
                term=other.term,
                anew=True,
                leased=True,
                reason=_REACQUIRE_REASON,
                deadline=deadline,
            )
        if outcome.verdict in (Verdict.WON, Verdict.TRANSFERRED):
            return outcome.tenure
    stop.wait(RETRY_S)
    return None
