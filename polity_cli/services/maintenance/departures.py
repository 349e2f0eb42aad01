"""Waits until the commands on a drained node have exited, which happens some time after their roles move.

A node that neither votes nor runs `polity agent` cannot tell the next holder that a command has exited. It
therefore hands a service over only when the lease has expired.
"""

from collections.abc import Mapping
from contextlib import suppress
from typing import NamedTuple

from polity_cli.core.client.session import Session
from polity_cli.core.consensus.active_roles import is_internal
from polity_cli.core.consensus.drain_marks import roles_in
from polity_cli.core.consensus.places import is_place
from polity_cli.core.consensus.tenure import VOTER_LIST, Tenure
from polity_cli.core.operations.waiters import has_local_queues, queue_of
from polity_cli.core.transport.port import ANSWER_S
from polity_cli.errors import NoQuorum, StillWorking
from polity_cli.hints import WAIT_LONGER
from polity_cli.roles.run.handover import wait_for_runs
from polity_cli.services.maintenance.moved_services import MovedServices
from polity_cli.services.maintenance.retry_loop import Obstacle, operation_deadline
from polity_cli.system.clock import Deadline


class ReleasedRole(NamedTuple):
    """A role that left the node after `term`. If `start_by` is set, a standby should start it by then."""

    term: int
    start_by: Deadline | None = None


class LeavingCommands:
    """Tracks the commands on `node` by role and term. `pending` holds those being waited for."""

    def __init__(self, node: str, services: MovedServices) -> None:
        self.pending: dict[str, ReleasedRole] = {}
        self._node = node
        self._services = services
        self._seen: set[tuple[str, int]] = set()
        """The commands that may have been running on the node."""
        self._exited: set[tuple[str, int]] = set()
        self._queried: set[tuple[str, int]] = set()
        """The roles and terms whose leases are known even though a lease listing was truncated."""

    def note_held(self, held: Mapping[str, Tenure]) -> None:
        self._seen |= {(role, tenure.term) for role, tenure in held.items()}

    def poll_departures(self, session: Session) -> Obstacle | None:
        """Return an obstacle while any role is still moving off the node."""
        for role, departure in list(self.pending.items()):
            if obstacle := self._poll_departure(session, role, departure):
                return obstacle
            del self.pending[role]
        return None

    def track_lingering_command(
        self, session: Session, tenures: Mapping[str, Tenure], kept: tuple[str, int] | None
    ) -> Obstacle | None:
        """Start waiting for a command that has lost its role but is not known to have exited."""
        self._find_stopping_commands(session, tenures)
        lingering = [command for command in self._seen - self._exited if command != kept]
        if not lingering:
            return None
        role, term = min(lingering)
        self.pending[role] = ReleasedRole(term)
        # A lease outlasts a command that was recalled, so that command may have exited long ago.
        return Obstacle(f"checking that {role} has stopped on {self._node}", hint=WAIT_LONGER)

    def _find_stopping_commands(self, session: Session, tenures: Mapping[str, Tenure]) -> None:
        """Find commands that lost their roles before this drain saw them, as after an earlier drain."""
        listed = []
        is_complete = False
        with suppress(NoQuorum):  # the voters may be too slow to list the leases
            answers = session.leases.running(deadline=Deadline(ANSWER_S))
            listed = [*leases for leases in answers]
            # A truncated listing replaces the shortest leases, which are the ones needed here, with one entry
            # for VOTER_LIST.
            is_complete = all(lease.role != VOTER_LIST for lease in listed)
        named = [lease for lease in listed if lease.role != VOTER_LIST]
        for lease in named:
            if lease.node == self._node and not (is_place(lease.role) or is_internal(lease.role)):
                self._seen.add((lease.role, lease.term))
        if not is_complete:
            self._queried |= {(lease.role, lease.term) for lease in named}
            self._ask_role_by_role(session, tenures)

    def _ask_role_by_role(self, session: Session, tenures: Mapping[str, Tenure]) -> None:
        """Query the leases of each role separately, because no complete listing is available."""
        for role, tenure in roles_in(tenures).items():
            if tenure.released or tenure.term <= 1 or (role, tenure.term) in self._queried:
                continue
            for lease in session.leases.latest(role, deadline=operation_deadline()):
                if lease.node == self._node and lease.left_s:
                    self._seen.add((role, lease.term))
            self._queried.add((role, tenure.term))

    def _poll_departure(self, session: Session, role: str, departure: ReleasedRole) -> Obstacle | None:
        """Return an obstacle until the command has exited and its successor, if expected, has started."""
        is_start_expected = departure.start_by is not None and departure.start_by.left_s() > 0
        if is_start_expected and _is_handover_in_progress(session, role, departure.term):
            return self._still_moving_obstacle(role)
        tenure = session.tenure_of(role, deadline=operation_deadline())
        if tenure.term == departure.term:
            return None  # the recall has not taken effect, but it still may
        if departure.start_by is None or tenure.is_paused:
            wait = wait_for_runs(session, role, tenure, ended_up_to=0, deadline=operation_deadline())
            if wait.left_s and wait.term <= departure.term:
                return self._still_moving_obstacle(role)
        elif not _has_successor_started(session, role, departure.term):
            if is_start_expected:
                return self._still_moving_obstacle(role)
            self._give_up_on(role)
            return None
        self._exited.add((role, departure.term))
        return None

    def _give_up_on(self, role: str) -> None:
        """Record a service as failed, which rolls back the drain. For other roles, raise StillWorking."""
        if role not in self._services.startups:
            raise StillWorking(
                f"{role} was stopped on {self._node}, and no standby has started it",
                hint=f"see `polity status`. {self._services.wording.undo_hint}",
            )
        self._services.fail(role, f"no standby has started {role}")

    def _still_moving_obstacle(self, role: str) -> Obstacle:
        return Obstacle(f"{role} is moving off {self._node}", hint=WAIT_LONGER)


def _is_handover_in_progress(session: Session, role: str, term: int) -> bool:
    """Return whether this node's voter shows the end of `term`, but no later lease yet.

    This avoids quorum queries, each of which would prolong the downtime if the voters run as hooks.
    """
    if not has_local_queues(session, operation_deadline()):
        return False
    hint = queue_of(session, role, deadline=operation_deadline())
    return hint is not None and hint.lease_term <= term < hint.tenure.term and not hint.tenure.is_paused


def _has_successor_started(session: Session, role: str, term: int) -> bool:
    """Return whether a later term has a lease, which is taken only after the previous command exits."""
    return max(lease.term for lease in session.leases.latest(role, deadline=operation_deadline())) > term
