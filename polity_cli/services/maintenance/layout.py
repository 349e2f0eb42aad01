"""Determines where services are running, which may move, and to which nodes, for `polity rebalance`."""

from collections import Counter, defaultdict
from collections.abc import Collection

from polity_cli.core.consensus.names import known_as
from polity_cli.core.wire.report import LONGEST_START_S, WorkReport
from polity_cli.monitoring.view.objections import Concern, Objection, objections, target_objections
from polity_cli.monitoring.view.policy import Operation, ruling
from polity_cli.monitoring.view.progress import ProgressState, ServiceProgress, progress
from polity_cli.monitoring.view.view import View
from polity_cli.roles.run.waiting.spread import priority_of, services_in
from polity_cli.services.maintenance.balance import Move, SeatOptions

_OBJECTION_TEXTS = {
    Concern.PINNED: "it is pinned",
    Concern.BLOCKED: "it is blocked",
    Concern.JOB_RUNNING: "its job {detail} is running",
    Concern.TARGET_DRAINED: "{detail}",
    Concern.TARGET_ABSENT: "{detail}",
    Concern.TARGET_UNFIT: "it is not eligible, because {detail}",
    Concern.TARGET_SUSPECT: "it is not eligible, because {detail}",
    Concern.TARGET_LACKS_JOB: "it does not have the job {detail}",
}


class Layout:
    """The placement of services in a view of the whole cluster. The seats in `settled` are not moved."""

    def __init__(self, view: View, settled: Collection[str]) -> None:
        self.view = view
        self.options: dict[str, SeatOptions] = {}
        """The placement options of each role, covering only the seats that may move."""
        self.staying: Counter[str] = Counter()
        """The number of seats on each node that cannot move."""
        self.load: Counter[str] = Counter()
        """The number of seats on each node that is a holder or a standby of any service."""
        self.starting: list[str] = []
        """The seats that have not been up for long enough yet."""
        self.notes: dict[str, str] = {}
        """Why each seat cannot move, or cannot reach its preferred node, worded to follow its name."""
        self._seats: dict[tuple[str, str], str] = {}
        self.roles = self._seats_by_role()
        """The held seats of each service."""
        for role, seats in self.roles.items():
            self._add_service(role, seats, settled)

    def seat_of(self, move: Move) -> str:
        return self._seats[move.role, move.source]

    def allows(self, move: Move) -> bool:
        options = self.options.get(move.role)
        return options is not None and move.source in options.holders and move.target in options.standbys

    def _seats_by_role(self) -> dict[str, list[str]]:
        """Return the held seats of each service that is not paused, and note the paused services."""
        seats = defaultdict(list)
        for seat, tenure in services_in(self.view.registers).items():
            role = self.view.role_of(seat)
            if self.view.tenure(role).is_paused:
                self.notes[role] = "is paused"
            elif not (tenure.is_vacant or tenure.is_paused):
                seats[role].append(seat)
        return seats

    def _add_service(self, role: str, seats: list[str], settled: Collection[str]) -> None:
        holders = {seat: str(self.view.tenure(seat).holder) for seat in seats}
        standbys = self._eligible_standbys(role, holders.values())
        self.load.update(holders.values())
        self.load.update(dict.fromkeys(standbys, 0))
        movable = set()
        for seat, node in holders.items():
            why = self._why_unmovable(seat, node)
            if why:
                self.notes[seat] = f"stays on {node}: {why}"
            elif _is_starting(progress(self.view, seat)):
                self.starting.append(seat)
            if why or seat in settled or node in movable:
                self.staying[node] += 1
            else:
                movable.add(node)
                self._seats[role, node] = seat
        if not movable:
            return
        preferred_node = self._reachable_preferred_node(role, holders.values(), standbys)
        targets = self._targets(role, movable, standbys, preferred_node)
        self.options[role] = SeatOptions(
            frozenset(movable), targets, preferred_node if preferred_node in movable | targets else None
        )

    def _eligible_standbys(self, role: str, holders: Collection[str]) -> dict[str, int]:
        """Return the priority of each node that could take the service over."""
        return {
            node: place.priority
            for node, place in self.view.places(role).items()
            if node not in holders and not self._why_target_refused(role, node)
        }

    def _why_target_refused(self, role: str, node: str) -> str:
        """Return why no seat of the service may move to a node, or an empty string."""
        for seat in self.roles[role]:
            for objection in ruling(Operation.REBALANCE, target_objections(self.view, seat, node)).refusals:
                return _describe_objection(objection)
        return ""

    def _why_unmovable(self, seat: str, node: str) -> str:
        """Return why a seat must not be moved, or an empty string."""
        for objection in ruling(Operation.REBALANCE, objections(self.view, seat)).refusals:
            return _describe_objection(objection)
        if node not in self.view.alive:
            return "that node is down"
        if node in self.view.drained:
            return "that node is drained; use `polity drain` to move its services"
        if node in self.view.leaving:
            return "that node is leaving; use `polity leave --drain` there to move its services"
        if not self.view.tenure(seat).kind.expires:
            return "that node holds the role, but is not running the service"
        service_progress = progress(self.view, seat)
        if node in self.view.reports and not (service_progress.is_up or _is_starting(service_progress)):
            return "it is not up"
        return ""

    def _reachable_preferred_node(
        self, role: str, holders: Collection[str], standbys: Collection[str]
    ) -> str | None:
        """Return the preferred node if the service is there or can move there. Otherwise record why not."""
        preferred_nodes = self._preferred_nodes(role)
        if not preferred_nodes:
            return None
        if len(preferred_nodes) > 1:
            self.notes[role] = (
                "has no preferred node, because the nodes disagree on --prefer "
                f"({', '.join(preferred_nodes)})"
            )
            return None
        (preferred_node,) = preferred_nodes
        if preferred_node in holders or preferred_node in standbys:
            return preferred_node
        why = self._why_target_refused(role, preferred_node) or "it is not a standby"
        self.notes[role] = f"cannot move to its preferred node {preferred_node}: {why}"
        return None

    def _preferred_nodes(self, role: str) -> list[str]:
        """Return the distinct --prefer values of the running supervisors."""
        running = (work for runs in self.view.work(role).values() for work in runs if work.is_running)
        return sorted({known_as(work.prefer, self.view.members) for work in running if work.prefer})

    def _targets(
        self, role: str, holders: Collection[str], standbys: dict[str, int], preferred_node: str | None
    ) -> frozenset[str]:
        """Return the standbys to which a seat may move.

        These are its preferred node, and the nodes whose priority is no worse than that of its holder.
        """
        others = [node for node in holders if node != preferred_node]
        priority_limit = min((self._priority(role, node) for node in others), default=-1)
        targets = frozenset(
            node
            for node, priority in standbys.items()
            if priority <= priority_limit or node == preferred_node
        )
        if others and not targets:
            why = (
                "its standbys are less preferred (they have a higher `priority` value)"
                if standbys
                else "it has no eligible standby"
            )
            self.notes.setdefault(role, f"stays on {', '.join(sorted(others))}: {why}")
        return targets

    def _priority(self, role: str, holder: str) -> int:
        """Return the priority that a holder would have as a standby."""
        running = (work for work in self.view.work(role).get(holder, ()) if work.is_running)
        work = next(running, WorkReport())
        return priority_of(holder, work.priority, work.prefer)


def _is_starting(service_progress: ServiceProgress) -> bool:
    """Return whether a start or a switchover is in progress that is worth waiting for."""
    in_progress = ProgressState.STOPPING, ProgressState.STARTING, ProgressState.UP
    return service_progress.state in in_progress and service_progress.for_s < LONGEST_START_S


def _describe_objection(objection: Objection) -> str:
    """Return an objection as the end of a sentence that has already named the service or the target."""
    return _OBJECTION_TEXTS.get(objection.concern, "{text}").format(
        text=objection.text, detail=objection.detail
    )
