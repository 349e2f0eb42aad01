"""Moves the services off a leaving node, and waits for its jobs and locks, for `polity leave --drain`.

This is the second phase of a drain, with the node's Serf tag in place of the drain mark. A mark would outlive
a node that is terminated halfway, and would also apply to a successor with the same name.
"""

from collections.abc import Mapping
from typing import override

from polity_cli.core.client.session import Session
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.core.operations.active_roles import read_active
from polity_cli.errors import Pinned, StillWorking
from polity_cli.monitoring.view.reader import Depth, read_view
from polity_cli.monitoring.view.standbys import standbys
from polity_cli.roles.run.takeover import DeadRunDetector
from polity_cli.roles.run.waiting.nesting import enclosing_run
from polity_cli.roles.run.waiting.spread import services_in
from polity_cli.services.maintenance.evacuation import DrainRequest, Evacuation
from polity_cli.services.maintenance.moved_services import MovedServices
from polity_cli.services.maintenance.node_checks import NodeChecks, check_no_pin_on
from polity_cli.services.maintenance.retry_loop import Obstacle, operation_deadline
from polity_cli.services.maintenance.wording import leave_wording


class LeaveEvacuation(Evacuation):
    """Empties the local node. Like a drain, it ignores the role of the enclosing `polity run`."""

    def __init__(self, node: str) -> None:
        dead_runs = DeadRunDetector()
        request = DrainRequest(node, "it is leaving the cluster", force=False, kept=enclosing_run())
        services = MovedServices(node, leave_wording(node))
        super().__init__(request, NodeChecks(node, dead_runs), services, dead_runs)

    def check_movable(self, session: Session, tenures: Mapping[str, Tenure]) -> None:
        """Raise StillWorking if a service on the node is pinned or has no standby."""
        refusal = f"{self._node} cannot leave, so nothing was changed"
        try:
            check_no_pin_on(session, self._node, tenures)
        except Pinned as error:
            raise Pinned(f"{refusal}: {error}", hint=error.hint) from None
        for seat, tenure in services_in(tenures).items():
            if tenure.holder != self._node or (seat, tenure.term) == self._request.kept:
                continue
            if why := self._why_no_standby(session, seat, tenures):
                raise StillWorking(
                    f"{refusal}: {why}",
                    hint=f"start a standby for {seat} on another node, or stop the service here. Then run "
                    "this command again",
                )
        self.services.remember_held_services(tenures, self._request.kept)

    def _why_no_standby(self, session: Session, seat: str, tenures: Mapping[str, Tenure]) -> str | None:
        view = read_view(session, [seat], depth=Depth.STANDBYS, registers=tenures)
        others = [standby for node, standby in standbys(view, seat).items() if node != self._node]
        if any(standby.is_waiting for standby in others):
            return None
        if self._dead_runs.has_lapsed(session, seat, tenures[seat], operation_deadline()):
            return None  # The service has stopped already.
        causes = [f"{standby.node} cannot take over, because {standby.why}" for standby in others]
        return "; ".join([f"{seat} has no standby", *causes])

    @override
    def _read_tenures(self, session: Session) -> dict[str, Tenure]:
        return read_active(session, operation_deadline())

    @override
    def _check_not_undone(self, tenures: Mapping[str, Tenure]) -> None:
        """Do nothing, because there is no mark. `leave.py` checks the tag before each step."""

    @override
    def _refuse_elected(self, session: Session, elected: list[str]) -> Obstacle:
        """Ask for another step, before which `leave.py` releases these roles."""
        return Obstacle(f"{self._node} still holds {', '.join(elected)}", self.services.wording.wait_hint)

    @override
    def _obstacle_to_shutdown(self, session: Session, tenures: Mapping[str, Tenure]) -> Obstacle | None:
        """Ignore the quorum, because the node gives up its vote."""
        return self._checks.needed_for_data(session, tenures, "is leaving, but must stay up")
