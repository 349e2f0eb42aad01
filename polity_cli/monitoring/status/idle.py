"""Finds idle roles, which have a holder but no `polity run` process running on it.

A role from `polity elect` or `--keep` needs no process, so it counts as idle only if it is a service. A role
is not idle while its new holder is waiting for the previous holder's command to stop.
"""

from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from enum import StrEnum
from typing import NamedTuple

from polity_cli.core.client.session import TENURES, Session
from polity_cli.core.consensus.history import HistoryEntry, entry_of, merged
from polity_cli.core.consensus.tenure import HolderKind, Tenure
from polity_cli.core.operations import own_voter
from polity_cli.core.operations.holder_kinds import may_be_held_by_run, was_transferred_from_run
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


class _TenureOrigin(NamedTuple):
    """The Unix time at which a tenure started, and whether a run is expected on its holder.

    `is_from_run` is true for a service, and for a role that was transferred from a run.
    """

    at: int
    is_from_run: bool


class _RoleTenure(NamedTuple):
    role: str
    tenure: Tenure


class IdleRoles:
    """Keeps track of the idle roles. No query is needed if the local ledger shows an unexpired lease."""

    def __init__(self, now: Callable[[], float]) -> None:
        self._now = now
        self._idle: dict[_RoleTenure, IdleCause] = {}
        self._services: Collection[str] = ()
        self._running: Collection[str] = ()
        self._origins: dict[_RoleTenure, _TenureOrigin] = {}
        self._to_check: dict[_RoleTenure, None] = {}
        """The tenures to check, the one that has waited longest first."""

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
        if any(
            _may_be_starting(role_tenure, cause, unattended) for role_tenure, cause in possibly_idle.items()
        ):
            sleep(_SETTLE_S)
        self._confirm_idle(session, possibly_idle, Deadline(timeout_s))
        return {role_tenure.role: cause for role_tenure, cause in self._idle.items()}

    def _track_tenures(self, tenures: Mapping[str, Tenure]) -> None:
        """Forget the tenures that are over, and put the new ones at the end of the queue."""
        role_tenures = (_RoleTenure(role, tenure) for role, tenure in tenures.items())
        current = dict.fromkeys(role_tenure for role_tenure in role_tenures if self._may_be_idle(role_tenure))
        self._to_check = {
            role_tenure: None for role_tenure in self._to_check if role_tenure in current
        } | current
        self._origins = {
            role_tenure: origin for role_tenure, origin in self._origins.items() if role_tenure in current
        }
        self._idle = {
            role_tenure: cause for role_tenure, cause in self._idle.items() if role_tenure in current
        }

    def _may_be_idle(self, role_tenure: _RoleTenure) -> bool:
        role, tenure = role_tenure
        if tenure.kind is HolderKind.NONE:
            return False
        return role in self._services or may_be_held_by_run(tenure) or _as_log_entry(tenure).is_transfer

    def _find_possibly_idle(self, session: Session, deadline: Deadline) -> dict[_RoleTenure, IdleCause]:
        """Forget the roles that are no longer idle, and return those that seem newly idle."""
        possibly_idle = {}
        with suppress(NoQuorum):
            for role_tenure in list(self._to_check):
                if not deadline.left_s():
                    break
                self._to_check[role_tenure] = self._to_check.pop(role_tenure)  # moves it to the end
                cause = self._why_idle(session, role_tenure, deadline)
                if cause is None:
                    self._idle.pop(role_tenure, None)
                elif role_tenure not in self._idle:
                    possibly_idle[role_tenure] = cause
        return possibly_idle

    def _confirm_idle(
        self, session: Session, possibly_idle: Collection[_RoleTenure], deadline: Deadline
    ) -> None:
        """Record the tenures that are still idle, and still in the same term."""
        with suppress(NoQuorum):
            for role_tenure in possibly_idle:
                cause = self._why_idle(session, role_tenure, deadline)
                if (
                    cause
                    and session.tenure_of(role_tenure.role, deadline=deadline).term == role_tenure.tenure.term
                ):
                    self._idle[role_tenure] = cause

    def _why_idle(self, session: Session, role_tenure: _RoleTenure, deadline: Deadline) -> IdleCause | None:
        role, tenure = role_tenure
        if role in self._running:
            return None
        own_lease = own_voter.running_lease(session, role)
        if own_lease and own_lease.term == tenure.term:
            return None
        if not may_be_held_by_run(tenure) and not self._origin(session, role_tenure, deadline).is_from_run:
            return None
        leases = session.leases.latest(role, deadline=deadline)
        may_run = any(lease.left_s or lease.older_s for lease in leases)
        has_had_a_lease = any(lease.term >= tenure.term for lease in leases)
        if has_had_a_lease:
            # Runs with --keep do not mark their tenure as leased. A service
            # always needs a run, so it is idle once its lease has expired.
            needs_lease = role in self._services or tenure.kind.forbids_take_over
            is_over = lease_is_over(tenure, leases) or (needs_lease and not may_run)
            return IdleCause.LEASE_OVER if is_over else None
        if self._is_run_overdue(session, role_tenure, deadline, may_run=may_run):
            return IdleCause.NO_RUN
        return None

    def _is_run_overdue(
        self, session: Session, role_tenure: _RoleTenure, deadline: Deadline, *, may_run: bool
    ) -> bool:
        """Return whether a run should have acquired a lease by now.

        `may_run` means that an earlier lease has not expired yet.
        """
        origin = self._origin(session, role_tenure, deadline)
        if abs(self._now() - origin.at) < _START_S:
            return False
        if role_tenure.tenure.kind.needs_process:
            return not may_run
        if not origin.is_from_run:  # the library's `elect(slot=)` takes no lease
            return False
        earlier_runs = wait_for_runs(
            session, role_tenure.role, role_tenure.tenure, ended_up_to=0, deadline=deadline
        )
        return not earlier_runs.left_s

    def _origin(self, session: Session, role_tenure: _RoleTenure, deadline: Deadline) -> _TenureOrigin:
        if role_tenure not in self._origins:
            log = _read_log(session, role_tenure, deadline)
            is_from_run = role_tenure.role in self._services or bool(was_transferred_from_run(log))
            self._origins[role_tenure] = _TenureOrigin(log[0].at, is_from_run)
        return self._origins[role_tenure]


def _may_be_starting(role_tenure: _RoleTenure, cause: IdleCause, unattended: Collection[str]) -> bool:
    """Return whether a run may be in the process of acquiring a role that seems idle."""
    if role_tenure.role not in unattended:
        return True
    # A run that has marked its tenure as leased is no longer in the queue, even if it has no lease yet.
    return role_tenure.tenure.kind.expires and cause is IdleCause.NO_RUN


def _read_log(session: Session, role_tenure: _RoleTenure, deadline: Deadline) -> list[HistoryEntry]:
    """Return the log up to this tenure, newest first.

    It comes from the local ledger, or from a quorum if that ledger has a gap.
    """
    role, tenure = role_tenure
    log = merged([own_voter.history(session, role, TENURES)], tenure)
    if not log or log[0].term != tenure.term or was_transferred_from_run(log) is None:
        log = session.tenures(role, current=tenure, deadline=deadline)
    # New voters have no log of the tenures that were decided before they were added.
    return [entry for entry in log if entry.term <= tenure.term] or [_as_log_entry(tenure)]


def _as_log_entry(tenure: Tenure) -> HistoryEntry:
    return entry_of(tenure, 0, is_chosen=True)
