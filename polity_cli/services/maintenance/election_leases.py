"""Lets a drain move the seats of `polity elect --lease`.

The drain recalls such a seat, and other nodes take it at their next election. Nothing reports when the
holder's script has exited, so the drain then waits for the holder's lease.

A lease is read only after its term has ended. A renewal succeeds only if the term is still current after the
lease was recorded (`core/election/leases.py`), so that reading covers every election that has succeeded.
"""

from collections.abc import Mapping
from contextlib import suppress

from polity_cli.core.client.session import Session
from polity_cli.core.consensus.drain_marks import drained_in, roles_in
from polity_cli.core.consensus.tenure import VOTER_LIST, Tenure
from polity_cli.core.consensus.uses import Kind
from polity_cli.core.election import leases
from polity_cli.core.operations.active_roles import read_active
from polity_cli.core.operations.holder_kinds import may_end_with_process, must_keep_asking
from polity_cli.core.transport.port import ANSWER_S
from polity_cli.errors import NoQuorum, StillWorking
from polity_cli.hints import WAIT_LONGER, Hint
from polity_cli.monitoring.view.view import View
from polity_cli.services.maintenance.node_checks import NOT_DRAINED
from polity_cli.services.maintenance.retry_loop import Obstacle, operation_deadline
from polity_cli.system.clock import Deadline

_OR_FORCE = Hint(
    ". --force does not wait for a script that is still running",
    for_library=". force=True does not wait for a script that is still running",
)


class ElectionLeases:
    """The leases of elections on `node`, for a drain that must finish by `deadline`."""

    def __init__(self, node: str, deadline: Deadline) -> None:
        self._node = node
        self._deadline = deadline
        self._pending: dict[str, str] = {}
        """The names of the leases that the node may have, each with its seat as messages show it."""
        self._wait: tuple[Deadline, Obstacle] | None = None
        """The current wait. Nothing shortens a lease, so there is no need to read any before it is over."""
        self.warnings: list[str] = []

    def track_held_seats(
        self, session: Session, tenures: Mapping[str, Tenure], kept: tuple[str, int] | None
    ) -> list[str]:
        """Return the seats that the drain has to recall, and wait for their leases however they end."""
        view = View(tenures)
        seats = []
        for seat, tenure in roles_in(tenures).items():
            if tenure.holder != self._node or (seat, tenure.term) == kept or may_end_with_process(tenure):
                continue
            if must_keep_asking(session, view.role_of(seat), seat, tenure, operation_deadline()):
                self._pending[leases.lease_name(seat)] = seat
                seats.append(seat)
        return seats

    def check_time(self, session: Session, tenures: Mapping[str, Tenure]) -> None:
        """Raise StillWorking if the lease of a tracked seat outlasts the drain."""
        self._check_time(*self._longest_lease(session), tenures)

    def _check_time(self, left_s: int, seat: str, tenures: Mapping[str, Tenure]) -> None:
        if left_s <= self._deadline.left_s():
            return
        cause = f"its lease on {seat} runs for another {left_s} s, which is longer than the timeout"
        if self._node in drained_in(tenures):
            raise StillWorking(f"{self._node} is drained, but {cause}", hint=WAIT_LONGER + _OR_FORCE)
        raise StillWorking(
            f"{self._node} {NOT_DRAINED}: {cause}",
            hint=WAIT_LONGER + ", or move the role with `polity transfer` once its script has finished",
        )

    def track_earlier_leases(self, session: Session, *, is_repeated: bool) -> None:
        """Track the leases of seats that the node has lost already, because their scripts may still run.

        A first drain only warns about one that outlasts it. The operator has moved that role by hand, which
        is the advice for a long lease.
        """
        for name, seat in self._leases_naming_node(session).items():
            if name in self._pending:
                continue
            left_s = self._left_s(session, name)
            if is_repeated or left_s <= self._deadline.left_s():
                self._pending[name] = seat
            else:
                self.warnings.append(
                    f"{self._node} no longer holds {seat}, but its lease runs for another {left_s} s, which "
                    "is longer than the timeout; check that its script has finished"
                )

    def _leases_naming_node(self, session: Session) -> dict[str, str]:
        """Return the leases that the node may have, each with its seat."""
        tenures = read_active(session, operation_deadline())
        view = View(tenures)
        elections = [seat for seat in roles_in(tenures) if view.kind_of(seat) is Kind.ELECTION]
        seats = {leases.lease_name(seat): seat for seat in elections}
        found = {}
        is_complete = False
        with suppress(NoQuorum):  # the voters may be too slow to list the leases
            listed = [*answer for answer in session.leases.running(deadline=Deadline(ANSWER_S))]
            for lease in listed:
                if lease.node == self._node and leases.is_promise(lease.role):
                    # The name is a hash, and a seat is unknown once its role has been forgotten.
                    found[lease.role] = seats.get(lease.role, "a former role")
            # The lease of VOTER_LIST stands for those that did not fit into a message.
            is_complete = all(lease.role != VOTER_LIST for lease in listed)
        return found if is_complete else found | seats

    def poll(self, session: Session, tenures: Mapping[str, Tenure]) -> Obstacle | None:
        """Return an obstacle until all leases have expired. The node must hold no seat in `tenures`.

        Raises StillWorking if a lease outlasts the drain.
        """
        if self._wait is not None and self._wait[0].left_s():
            return self._wait[1]
        left_s, seat = self._longest_lease(session)
        if not left_s:
            self._pending.clear()
            return None
        self._check_time(left_s, seat, tenures)
        text = f"{self._node} is drained, but its lease on {seat} runs for up to {left_s} s"
        self._wait = Deadline(left_s), Obstacle(text, WAIT_LONGER + _OR_FORCE)
        return self._wait[1]

    def _longest_lease(self, session: Session) -> tuple[int, str]:
        """Return how long the node's longest lease may still run, and its seat."""
        left = ((self._left_s(session, name), seat) for name, seat in self._pending.items())
        return max(left, default=(0, ""))

    def _left_s(self, session: Session, name: str) -> int:
        lease = leases.read_named_lease(session, name, operation_deadline())
        return max(lease.left_s if lease.node == self._node else 0, lease.older_s)
