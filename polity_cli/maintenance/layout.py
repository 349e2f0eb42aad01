"""Finds out for `polity rebalance` where the services run, which of them may move, and where to."""

from collections import Counter, defaultdict
from collections.abc import Collection

from polity_cli.client.queues import complete_places, reported_standbys
from polity_cli.client.reports import alive_nodes, read_reports, why_not_take_over
from polity_cli.client.seats import role_of_seat
from polity_cli.client.session import Session
from polity_cli.client.waiters import queue_of
from polity_cli.consensus.drain_marks import drained_in
from polity_cli.consensus.names import known_as
from polity_cli.consensus.places import RoleQueue
from polity_cli.consensus.tenure import VACANT
from polity_cli.consensus.uses import uses_in
from polity_cli.consensus.work_locks import lock_of
from polity_cli.maintenance.balance import Move, SeatOptions
from polity_cli.maintenance.patience import soon
from polity_cli.run.spread import priority_of, services_in
from polity_cli.system.clock import Deadline
from polity_cli.transport.port import ANSWER_S
from polity_cli.wire.report import LONGEST_START_S, STEADY_S, NodeReport, Phase, WorkReport


class Layout:
    """The services at one moment. The seats in `settled` stay where they are. Raises PolityError."""

    def __init__(self, session: Session, settled: Collection[str]) -> None:
        self.tenures = session.holders(deadline=soon())
        self.options: dict[str, SeatOptions] = {}
        """By role, for the seats that may move."""
        self.staying: Counter[str] = Counter()
        """How many of the other seats each node has."""
        self.load: Counter[str] = Counter()
        """How many seats each node has, of those nodes that hold or stand by for any."""
        self.starting: list[str] = []
        """The seats that have not been up for long enough yet."""
        self.notes: dict[str, str] = {}
        """Why a seat cannot move, or cannot go home, as the end of a sentence about it."""
        self._seats: dict[tuple[str, str], str] = {}
        self._drained = drained_in(self.tenures).keys()
        self._known = [member.name for member in session.members()]
        self._alive = set(alive_nodes(session))
        self._reports = read_reports(session, fresh_s=ANSWER_S)
        self._reported_standbys = reported_standbys(self._reports, self._drained)
        self.roles = self._seats_by_role()
        """The held seats of each service."""
        for role, seats in self.roles.items():
            self._add_service(session, role, seats, settled)

    def seat_of(self, move: Move) -> str:
        return self._seats[move.role, move.source]

    def allows(self, move: Move) -> bool:
        options = self.options.get(move.role)
        return options is not None and move.source in options.holders and move.target in options.standbys

    def _seats_by_role(self) -> dict[str, list[str]]:
        """Return the held seats of each service that is not paused, and note the paused services."""
        uses = uses_in(self.tenures)
        seats = defaultdict(list)
        for seat, tenure in services_in(self.tenures).items():
            role = role_of_seat(seat, uses)
            if self.tenures.get(role, VACANT).is_paused:
                self.notes[role] = "is paused"
            elif not (tenure.is_vacant or tenure.is_paused):
                seats[role].append(seat)
        return seats

    def _add_service(self, session: Session, role: str, seats: list[str], settled: Collection[str]) -> None:
        holders = {seat: str(self.tenures[seat].holder) for seat in seats}
        standbys = self._fit_standbys(session, role, holders.values())
        self.load.update(holders.values())
        self.load.update(dict.fromkeys(standbys, 0))
        movable = set()
        for seat, node in holders.items():
            why = self._why_stuck(role, seat, node)
            if why:
                self.notes[seat] = f"stays on {node}: {why}"
            elif self._is_starting(role, seat, node):
                self.starting.append(seat)
            if why or seat in settled or node in movable:
                self.staying[node] += 1
            else:
                movable.add(node)
                self._seats[role, node] = seat
        if not movable:
            return
        home = self._reachable_home(role, holders.values(), standbys)
        targets = self._targets(role, movable, standbys, home)
        self.options[role] = SeatOptions(
            frozenset(movable), targets, home if home in movable | targets else None
        )

    def _fit_standbys(self, session: Session, role: str, holders: Collection[str]) -> dict[str, int]:
        """Return the priority of each node that could take the service over."""
        queue = queue_of(session, role, deadline=soon()) or RoleQueue()
        reported = self._reported_standbys.get(role, set()).difference(holders)
        return {
            place.node: place.priority
            for place in complete_places(session, role, queue.places, reported, Deadline(ANSWER_S))
            if place.node not in holders and not self._why_unable(role, place.node)
        }

    def _why_unable(self, role: str, node: str) -> str:
        if node not in self._known:
            return "Serf knows no such node"
        if node not in self._alive:
            return "it is down"
        if node in self._drained:
            return "it is drained"
        if why := why_not_take_over(self._reports.get(node, NodeReport()), [role, *self.roles[role]]):
            return f"it is unfit, because {why}"
        if any(work.has_withdrawn for work in self._work_on(role, node)):
            return "it does not stand by"  # its place has not lapsed yet
        # A rebalance is optional, so it asks for more than a drain or a take-over can.
        if lacking := self._jobs_left_behind(role, node):
            return f"it lacks the job {min(lacking)}"
        return ""

    def _jobs_left_behind(self, role: str, target: str) -> set[str]:
        """Return the jobs of `--with` that the service's holders have and `target` lacks."""
        holders = [str(self.tenures[seat].holder) for seat in self.roles[role]]
        needed = {job for holder in holders for job in self._jobs_with(role, holder)}
        return needed.difference(self._jobs_with(role, target))

    def _jobs_with(self, role: str, node: str) -> list[str]:
        return [work.role for work in self._reports.get(node, NodeReport()).work if work.with_service == role]

    def _why_stuck(self, role: str, seat: str, node: str) -> str:
        """Return why a seat must not be moved, or ""."""
        lock = self.tenures.get(lock_of(seat), VACANT)
        if lock.is_pinned:
            return "it is pinned"
        if node not in self._alive:
            return "that node is down"
        if node in self._drained:
            return "that node is drained, and `polity drain` moves its work"
        if self._is_blocked(role, lock.holder):
            return "it is blocked"
        if job := self._job_that_needs(role, node):
            return f"the job {job} runs with it"
        if not self.tenures[seat].is_leased:
            return "that node holds it without a run"
        if node in self._reports and not (
            self._is_up(role, seat, node) or self._is_starting(role, seat, node)
        ):
            return "it is not up"
        return ""

    def _is_blocked(self, role: str, lock_holder: str | None) -> bool:
        if lock_holder is not None and lock_holder not in self._alive:
            return True
        return any(
            work.phase == Phase.BLOCKED for node in self._reports for work in self._work_on(role, node)
        )

    def _job_that_needs(self, role: str, node: str) -> str:
        """Return a running job of `--with`, which a move would cut off; or ""."""
        for job in self._jobs_with(role, node):
            if self.tenures.get(job, VACANT).holder == node:
                return job
        return ""

    def _is_up(self, role: str, seat: str, node: str) -> bool:
        return any(work.seat == seat and work.phase == Phase.UP for work in self._work_on(role, node))

    def _is_starting(self, role: str, seat: str, node: str) -> bool:
        for work in self._work_on(role, node):
            if work.seat == seat and work.phase == Phase.UP:
                return work.phase_s < STEADY_S
            if work.seat == seat and work.is_starting:
                return work.phase_s < LONGEST_START_S
        # A standby that has just been given the role has not said so yet.
        return any(work.phase == Phase.STANDBY for work in self._work_on(role, node))

    def _reachable_home(self, role: str, holders: Collection[str], standbys: Collection[str]) -> str | None:
        """Return the service's home if it is there or can go there. Otherwise note why not."""
        homes = self._homes(role)
        if not homes:
            return None
        if len(homes) > 1:
            self.notes[role] = f"has no home: the nodes differ in --prefer ({', '.join(homes)})"
            return None
        (home,) = homes
        if home in holders or home in standbys:
            return home
        why = self._why_unable(role, home) or "it does not stand by"
        self.notes[role] = f"cannot go home to {home}: {why}"
        return None

    def _homes(self, role: str) -> list[str]:
        """Return each --prefer of the running supervisors. Those of earlier versions have none."""
        running = (work for node in self._reports for work in self._work_on(role, node) if work.is_running)
        return sorted({known_as(work.prefer, self._known) for work in running if work.prefer})

    def _targets(
        self, role: str, holders: Collection[str], standbys: dict[str, int], home: str | None
    ) -> frozenset[str]:
        """Return the standbys to which a seat may move: its home, and those that are no worse than it has."""
        others = [node for node in holders if node != home]
        worst = min((self._priority(role, node) for node in others), default=-1)
        targets = frozenset(node for node, priority in standbys.items() if priority <= worst or node == home)
        if others and not targets:
            why = "its standbys have a higher `priority`" if standbys else "it has no fit standby"
            self.notes.setdefault(role, f"stays on {', '.join(sorted(others))}: {why}")
        return targets

    def _priority(self, role: str, holder: str) -> int:
        """Return the priority that a holder would have as a standby."""
        running = (work for work in self._work_on(role, holder) if work.is_running)
        work = next(running, WorkReport())
        return priority_of(holder, work.priority, work.prefer)

    def _work_on(self, role: str, node: str) -> list[WorkReport]:
        return [work for work in self._reports.get(node, NodeReport()).work if work.role == role]
