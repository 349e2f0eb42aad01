"""Lets a new supervisor adopt resources that are already running, as if it had started them.

Only `polity service add` requests an adoption, and the request is valid once, because after a crash there is
no way to know what the resources have missed. A service is adopted only if it ran nowhere else in the
meantime. If another node has used the disk, this node's caches are stale, so the resources are stopped as on
any standby. An adopted process has no POLITY_TERM variable until its next start.
"""

import os
from collections.abc import Mapping
from contextlib import suppress

from polity_cli.core.client.client import Client
from polity_cli.core.client.session import Session
from polity_cli.core.consensus.drain_marks import mark_of
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.core.consensus.work_locks import lock_of
from polity_cli.core.operations.holder_kinds import was_won_by_failover
from polity_cli.core.operations.seats import seat_names
from polity_cli.errors import PolityError
from polity_cli.roles.run.spec import QUERY_TIMEOUT_S, RunSpec
from polity_cli.roles.run.work_lock import node_with_work
from polity_cli.services.units.managed_service import ManagedService
from polity_cli.services.units.supervisor.rules.decision import RETRY_S
from polity_cli.services.units.supervisor.rules.facts import AdoptionFacts, LeaseFacts
from polity_cli.system.clock import Deadline
from polity_cli.system.stop import Stop
from polity_cli.system.systemd import State, is_down
from polity_cli.system.unit_files import FileChanges, apply

LIMIT_S = 30.0
"""The timeout for an adoption, which allows for two elections with slow hook voters.

Until then the resources keep running without a lease.
"""
_MOVE_REASON = "`polity service add` adopts the service"


class Adoption:
    """One attempt to adopt the running resources of a service."""

    def __init__(self, spec: RunSpec) -> None:
        self._spec = spec
        self._free_locks: dict[str, Tenure] = {}
        """The tenure at which each lock was first seen to be unused by other nodes."""
        self._deadline = Deadline(LIMIT_S)
        self._facts = AdoptionFacts()

    def facts(self, lock: LeaseFacts | None) -> AdoptionFacts:
        """Return the result of the latest `check`. Once the lock is won, only its term counts."""
        if lock is None:
            return self._facts
        return AdoptionFacts(
            True, "" if self.has_run_alone(lock) else "another node may have run the service in the meantime"
        )

    def check(self, client: Client, stop: Stop) -> None:
        """Check for an obstacle, pausing first on repeated calls. A lasting lack of replies counts as one."""
        if self._facts.is_checked and stop.wait(RETRY_S):
            return
        why = "acquiring the role took too long"
        while self._deadline.left_s() and not stop.is_set():
            try:
                with client.session(stop, QUERY_TIMEOUT_S) as session:
                    why = self.obstacle(session)
                    if self._facts.is_checked and not why:
                        self._take_from_agent(session)
                break
            except PolityError as error:
                why = str(error)
                stop.wait(RETRY_S)
        self._facts = AdoptionFacts(True, why)

    def obstacle(self, session: Session) -> str:
        """Return why this node cannot adopt the service, or "". Raises PolityError."""
        spec = self._spec
        if not session.tenure_of(mark_of(session.node), deadline=_query_deadline()).is_vacant:
            return f"{session.node} is drained"
        seats = seat_names(session, spec.role, spec.seats, _query_deadline())
        obstacles = [self._obstacle_of(session, seat) for seat in seats]
        return obstacles[0] if all(obstacles) else ""

    def has_run_alone(self, lock: LeaseFacts) -> bool:
        """Whether no other node has had this lock since it was seen to be free."""
        seen = self._free_locks.get(lock.name)
        if seen is None:
            return False
        # An election takes one term, and a transfer two.
        return lock.tenure.term <= seen.term + (1 if seen.is_vacant else 2)

    def _take_from_agent(self, session: Session) -> None:
        """Move the role here if an agent has won it, and no other seat is available. Raises PolityError.

        `polity service add` has checked that no agent held the role, so this one has only won a race with the
        supervisor. It would keep the role, and the service would be stopped.
        """
        seats = seat_names(session, self._spec.role, self._spec.seats, _query_deadline())
        tenures = [session.tenure_of(seat, deadline=_query_deadline()) for seat in seats]
        if any(tenure.holder in (None, session.node) for tenure in tenures):
            return
        role, held = seats[0], tenures[0]
        if was_won_by_failover(session, role, held, _query_deadline()):
            session.transfer(
                role,
                session.node,
                term=held.term,
                leased=True,
                reason=_MOVE_REASON,
                deadline=_query_deadline(),
            )

    def _obstacle_of(self, session: Session, seat: str) -> str:
        for name in (seat, lock_of(seat)):
            tenure = session.tenure_of(name, deadline=_query_deadline())
            if tenure.is_paused:
                return f"{seat} is paused"
            if tenure.holder not in (None, session.node):
                if name == seat and was_won_by_failover(session, seat, tenure, _query_deadline()):
                    continue  # that agent runs nothing, and loses the role in `check`
                return f"{tenure.holder} holds {seat}"
            active_node = node_with_work(session, name, tenure, _query_deadline())
            if active_node not in (None, session.node):
                return f"{seat} may still be running on {active_node}"
        self._free_locks.setdefault(lock_of(seat), tenure)
        return ""


def describe_start_order_gap(states: Mapping[str, State]) -> str:
    """Describe a unit that is running while an earlier one, such as its mount, is down; or return ""."""
    missing = ""
    for unit, state in states.items():
        if is_down(state):
            missing = missing or unit
        elif missing:
            return f"{unit} runs without {missing}"
    return ""


def request(service: ManagedService) -> None:
    """Ask the next supervisor to adopt the resources, even if this process exits first. Raises Unfit."""
    apply(FileChanges({_request_file(service): ""}, []))


def take_request(service: ManagedService) -> bool:
    """Consume the adoption request, and return whether there was one."""
    with suppress(FileNotFoundError):
        os.unlink(_request_file(service))
        return True
    return False


def _request_file(service: ManagedService) -> str:
    """Return a path outside the runtime directory, which systemd deletes when the supervisor exits.

    Unit names cannot contain a comma, so the path cannot collide with another service's directory.
    """
    return f"{service.runtime_folder},adopt"


def _query_deadline() -> Deadline:
    return Deadline(QUERY_TIMEOUT_S)
