"""Finds idle roles: a node holds the role of `polity run`, but no run works there.

A role that `polity elect` or `--keep` has filled needs no run, so it is idle only if it is a service. Nor is
a role idle whose new holder still waits for the earlier command.
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from itertools import zip_longest
from time import sleep
from typing import NamedTuple

from polity_cli.client import own_voter
from polity_cli.client.session import TENURES, Session
from polity_cli.consensus.ballot import ID_BYTES
from polity_cli.consensus.history import HistoryEntry, entry_of, merged
from polity_cli.consensus.tenure import LEASED, Tenure
from polity_cli.errors import NoQuorum
from polity_cli.run.handover import wait_for_runs
from polity_cli.run.takeover import lease_is_over
from polity_cli.system.clock import Deadline

LEASE_OVER = "lease_over"
"""The holder's run has stopped renewing its lease."""
NO_RUN = "no_run"
"""No run has taken a lease since the node got the role."""

_START_S = 10.0
"""How long a new holder's run may take to record a lease. Earlier versions ask for the role every 5 s."""
_SETTLE_S = 2.0
"""How long a role must stay idle, so that a take-over or hand-over that is just happening does not count."""


class _Origin(NamedTuple):
    """When a tenure started, as a Unix time, and whether it is of a service, or transferred from a run."""

    at: int
    is_from_run: bool


class IdleRoles:
    """Keeps track of the idle roles. A role whose lease runs in this node's ledger costs no query."""

    def __init__(self, now: Callable[[], float]) -> None:
        self._now = now
        self._idle: dict[tuple[str, Tenure], str] = {}
        self._services: Collection[str] = ()
        self._running: Collection[str] = ()
        self._origins: dict[tuple[str, Tenure], _Origin] = {}
        self._queue: dict[tuple[str, Tenure], None] = {}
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
    ) -> dict[str, str]:
        """Return the idle roles, each with LEASE_OVER or NO_RUN.

        The leases of the `running` roles are known to run, and no run stands by for the `unattended` ones.

        A role that seems newly idle is checked twice, with a pause if a run may just be taking it. Each pass
        may take `timeout_s`. The roles that a pass does not reach keep their state, and come first next time.
        """
        self._services, self._running = services, running
        current = dict.fromkeys(item for item in tenures.items() if self._may_be_idle(*item))
        self._queue = {key: None for key in self._queue if key in current} | current
        self._origins = {key: origin for key, origin in self._origins.items() if key in current}
        self._idle = {key: why for key, why in self._idle.items() if key in current}
        if suspects := self._first_pass(session, Deadline(timeout_s)):
            # A run that has marked its tenure but has no lease yet has left the queue.
            if any(
                role not in unattended or (tenure.is_leased and why == NO_RUN)
                for (role, tenure), why in suspects.items()
            ):
                sleep(_SETTLE_S)
            self._second_pass(session, suspects, Deadline(timeout_s))
        return {role: why for (role, _), why in self._idle.items()}

    def _may_be_idle(self, role: str, tenure: Tenure) -> bool:
        needs_run = role in self._services or tenure.is_of_a_run or _entry(tenure).is_transfer
        return needs_run and not (tenure.is_vacant or tenure.is_paused)

    def _first_pass(self, session: Session, deadline: Deadline) -> dict[tuple[str, Tenure], str]:
        """Drop the roles that work again, and return the roles that seem newly idle."""
        suspects = {}
        with suppress(NoQuorum):
            for key in list(self._queue):
                if not deadline.left_s():
                    break
                self._queue[key] = self._queue.pop(key)
                if (why := self._why_idle(session, *key, deadline)) is None:
                    self._idle.pop(key, None)
                elif key not in self._idle:
                    suspects[key] = why
        return suspects

    def _second_pass(
        self, session: Session, suspects: Collection[tuple[str, Tenure]], deadline: Deadline
    ) -> None:
        with suppress(NoQuorum):
            for role, tenure in suspects:
                why = self._why_idle(session, role, tenure, deadline)
                if why and session.tenure_of(role, deadline=deadline).term == tenure.term:
                    self._idle[role, tenure] = why

    def _why_idle(self, session: Session, role: str, tenure: Tenure, deadline: Deadline) -> str | None:
        if role in self._running:
            return None
        own = own_voter.running_lease(session, role)
        if own and own.term == tenure.term:
            return None
        if not tenure.is_of_a_run and not self._origin(session, role, tenure, deadline).is_from_run:
            return None
        leases = session.leases(role, deadline=deadline)
        may_run = any(lease.left_s or lease.older_s for lease in leases)
        if any(lease.term >= tenure.term for lease in leases):
            # Neither --keep nor a run of an earlier version marks its tenure, but a service needs a run.
            is_over = lease_is_over(tenure, leases) or (role in self._services and not may_run)
            return LEASE_OVER if is_over else None
        origin = self._origin(session, role, tenure, deadline)
        if abs(self._now() - origin.at) < _START_S:
            return None
        if tenure.is_leased:
            return None if may_run else NO_RUN
        if not origin.is_from_run:  # the library's `elect(slot=)` takes no lease
            return None
        return (
            None if wait_for_runs(session, role, tenure, ended_up_to=0, deadline=deadline).left_s else NO_RUN
        )

    def _origin(self, session: Session, role: str, tenure: Tenure, deadline: Deadline) -> _Origin:
        if (role, tenure) not in self._origins:
            log = merged([own_voter.history(session, role, TENURES)], tenure)
            if not log or log[0].term != tenure.term or _leads_to_run(log) is None:
                log = session.tenures(role, current=tenure, deadline=deadline)
            # New voters have no log of the tenures that were decided before they were enrolled.
            log = [entry for entry in log if entry.term <= tenure.term] or [_entry(tenure)]
            self._origins[role, tenure] = _Origin(
                log[0].at, role in self._services or bool(_leads_to_run(log))
            )
        return self._origins[role, tenure]


def _entry(tenure: Tenure) -> HistoryEntry:
    return entry_of(tenure, 0, is_chosen=True)


def _leads_to_run(log: Sequence[HistoryEntry]) -> bool | None:
    """Whether the newest tenures of this log are transfers to other nodes, the first of them from a run.

    Returns None if the log has a gap before that is clear.
    """
    for entry, earlier in zip_longest(log, log[1:]):
        assert entry is not None
        before = earlier if earlier and earlier.term == entry.term - 2 else None
        # A node transfers a role to itself when a run starts there, here one with --keep.
        if not entry.is_transfer or (before and before.holder == entry.holder):
            return False
        if entry.after[ID_BYTES:].startswith(LEASED):
            return True
        if before is None:
            break
    return None
