"""Finds idle roles, which have a holder but no `polity run` process running on it.

A role from `polity elect` or `--keep` needs no process, so it counts as idle only if it is a service. A role
is not idle while its new holder is waiting for the previous holder's command to stop.
"""

from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import suppress
from enum import StrEnum

from polity_cli.core.client.session import TENURES, Session
from polity_cli.core.consensus.history import HistoryEntry, entry_of, merged
from polity_cli.core.consensus.tenure import HolderKind, Tenure
from polity_cli.core.operations import own_voter
from polity_cli.core.operations.holder_kinds import may_end_with_process, was_transferred_from_run
from polity_cli.errors import NoQuorum
from polity_cli.roles.run.handover import wait_for_runs
from polity_cli.roles.run.takeover import lease_is_over
from polity_cli.system.clock import Deadline, sleep

_START_S = 10.0
"""How long a new holder's run may take to record a lease."""
_SETTLE_S = 2.0
"""How long a role must stay idle, so that a failover or switchover in progress is not reported."""


class IdleCause(StrEnum):
    LEASE_OVER = "lease_over"
    """The holder's run has stopped renewing its lease."""
    NO_RUN = "no_run"
    """No run has taken a lease since the node got the role."""


class _IdleCandidate:
    """One tenure that may be idle. `cause` is why it is, once two checks have agreed."""

    def __init__(self, role: str, tenure: Tenure) -> None:
        self.role = role
        self.tenure = tenure
        self.cause: IdleCause | None = None
        self._log: list[HistoryEntry] = []

    def log(self, session: Session, deadline: Deadline) -> list[HistoryEntry]:
        """Return the log up to this tenure, newest first. A quorum is asked if the local ledger has a gap."""
        role, tenure = self.role, self.tenure
        if not self._log:
            log = merged([own_voter.history(session, role, TENURES)], tenure)
            if not log or log[0].term != tenure.term or was_transferred_from_run(log) is None:
                log = session.tenures(role, current=tenure, deadline=deadline)
            # New voters have no log of the tenures that were decided before they were added.
            self._log = [it for it in log if it.term <= tenure.term] or [entry_of(tenure, 0, is_chosen=True)]
        return self._log


class IdleRoles:
    """Keeps track of the idle roles. No query is needed if the local ledger shows an unexpired lease."""

    def __init__(self, now: Callable[[], float]) -> None:
        self._now = now
        self._services: Collection[str] = ()
        self._running: Collection[str] = ()
        self._held: dict[str, _IdleCandidate] = {}
        """The roles to check, the one that has waited longest first."""

    def find(
        self,
        session: Session,
        tenures: Mapping[str, Tenure],
        timeout_s: float,
        *,
        services: Collection[str] = (),
        running: Collection[str] = (),
        unattended: Collection[str] = (),
    ) -> dict[str, IdleCause]:
        """Return the idle roles, and why each is idle.

        The `running` roles are known to have an unexpired lease, and the `unattended` roles have no standby.

        A role that seems newly idle is checked twice, with a pause if a run may be acquiring it. Each pass
        may take `timeout_s`. The roles that a pass does not reach keep their state, and come first next time.
        """
        self._services = services
        self._running = running
        self._track_tenures(tenures)
        possibly_idle = self._find_possibly_idle(session, Deadline(timeout_s))
        if any(_may_be_starting(held, cause, unattended) for held, cause in possibly_idle.items()):
            sleep(_SETTLE_S)
        self._confirm_idle(session, possibly_idle, Deadline(timeout_s))
        return {role: held.cause for role, held in self._held.items() if held.cause}

    def _track_tenures(self, tenures: Mapping[str, Tenure]) -> None:
        """Forget the tenures that are over, and put the new ones at the end of the queue."""
        current = {role: tenure for role, tenure in tenures.items() if self._may_be_idle(role, tenure)}
        self._held = {role: held for role, held in self._held.items() if held.tenure == current.get(role)}
        for role, tenure in current.items():
            self._held.setdefault(role, _IdleCandidate(role, tenure))

    def _may_be_idle(self, role: str, tenure: Tenure) -> bool:
        if tenure.kind is HolderKind.NONE:
            return False
        return role in self._services or may_end_with_process(tenure) or tenure.is_transferred

    def _find_possibly_idle(self, session: Session, deadline: Deadline) -> dict[_IdleCandidate, IdleCause]:
        """Forget the roles that are no longer idle, and return those that seem newly idle."""
        possibly_idle = {}
        with suppress(NoQuorum):
            for role, held in list(self._held.items()):
                if not deadline.left_s():
                    break
                self._held[role] = self._held.pop(role)  # moves it to the end
                cause = self._why_idle(session, held, deadline)
                if cause is None:
                    held.cause = None
                elif held.cause is None:
                    possibly_idle[held] = cause
        return possibly_idle

    def _confirm_idle(
        self, session: Session, possibly_idle: Iterable[_IdleCandidate], deadline: Deadline
    ) -> None:
        """Record the tenures that are still idle, and still in the same term."""
        with suppress(NoQuorum):
            for held in possibly_idle:
                cause = self._why_idle(session, held, deadline)
                if cause and session.tenure_of(held.role, deadline=deadline).term == held.tenure.term:
                    held.cause = cause

    def _why_idle(self, session: Session, held: _IdleCandidate, deadline: Deadline) -> IdleCause | None:
        role, tenure = held.role, held.tenure
        if role in self._running:
            return None
        own_lease = own_voter.running_lease(session, role)
        if own_lease and own_lease.term == tenure.term:
            return None
        if not (may_end_with_process(tenure) or self._expects_run(session, held, deadline)):
            return None
        leases = session.leases.latest(role, deadline=deadline)
        may_run = any(lease.left_s or lease.older_s for lease in leases)
        if any(lease.term >= tenure.term for lease in leases):
            # A service always needs a run, even one with --keep, whose tenure does not expire.
            needs_lease = role in self._services or tenure.kind.forbids_take_over
            is_over = lease_is_over(tenure, leases) or (needs_lease and not may_run)
            return IdleCause.LEASE_OVER if is_over else None
        return IdleCause.NO_RUN if self._is_run_overdue(session, held, deadline, may_run=may_run) else None

    def _is_run_overdue(
        self, session: Session, held: _IdleCandidate, deadline: Deadline, *, may_run: bool
    ) -> bool:
        """Return whether a run should have a lease by now. With `may_run`, an earlier one has not expired."""
        began_at = held.log(session, deadline)[0].at
        if abs(self._now() - began_at) < _START_S:
            return False
        if held.tenure.kind.needs_process:
            return not may_run
        if not self._expects_run(session, held, deadline):  # the library's `elect(slot=)` takes no lease
            return False
        return not wait_for_runs(session, held.role, held.tenure, ended_up_to=0, deadline=deadline).left_s

    def _expects_run(self, session: Session, held: _IdleCandidate, deadline: Deadline) -> bool:
        return held.role in self._services or bool(was_transferred_from_run(held.log(session, deadline)))


def _may_be_starting(held: _IdleCandidate, cause: IdleCause, unattended: Collection[str]) -> bool:
    """Return whether a run may be in the process of acquiring a role that seems idle."""
    # A run that has marked its tenure as leased is no longer in the queue, even if it has no lease yet.
    return held.role not in unattended or (held.tenure.kind.expires and cause is IdleCause.NO_RUN)
