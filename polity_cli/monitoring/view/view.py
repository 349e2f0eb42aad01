"""Defines `View`, the immutable set of facts that a command has read about the cluster."""

from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from functools import cached_property
from typing import NamedTuple

from polity_cli.core.consensus.drain_marks import drained_in, roles_in
from polity_cli.core.consensus.places import Place
from polity_cli.core.consensus.tenure import VACANT, Tenure
from polity_cli.core.consensus.uses import Kind, RoleUse, uses_in
from polity_cli.core.consensus.work_locks import lock_of
from polity_cli.core.operations.seats import role_of_seat
from polity_cli.core.wire.report import Halt, NodeReport, WorkReport
from polity_cli.monitoring.view.role_uses import effective_use
from polity_cli.serf.member_status import MemberStatus


class StandbyNote(NamedTuple):
    """The reason that a standby gave the voters when it left the queue. It works without `polity agent`."""

    why: str
    is_stray: bool = False
    """Whether a resource of the service is running on that node and cannot be stopped."""
    is_drained: bool = False
    """Whether the standby left only because its node is drained."""


class _ViewFields(NamedTuple):
    registers: Mapping[str, Tenure] = frozendict()
    """The tenures of seats, work locks, drain marks and use records, by the names that the voters know."""
    members: Mapping[str, str] = frozendict()
    """The Serf status of each node."""
    reports: Mapping[str, NodeReport] = frozendict()
    queues: Mapping[str, Sequence[Place]] = frozendict()
    """The places in each role's queue, in serving order. A role is missing if its queue is unknown."""
    notes: Mapping[str, Mapping[str, StandbyNote]] = frozendict()
    """The notes of standbys that have left a queue, keyed by role and then by node."""
    silent: Collection[str] = ()
    """The live nodes that were asked for a report and sent none. A node that votes by a hook never does."""
    expired_locks: Collection[str] = ()
    """The seats whose work lock still names a previous holder, although its lease has expired."""
    renewed: Collection[str] = ()
    """Seats whose holder is known to have a current lease. Other seats may have one too."""
    leaving: Mapping[str, int] = frozendict()
    """The live nodes on which `polity leave` has been run, each with its `Node.leaving_since`."""
    retired: Collection[str] = ()
    """The nodes on which `polity leave` has succeeded, whether or not they are still running."""
    namespace: str = "polity"
    """The prefix of polity's Serf tags."""


class View(_ViewFields):
    """An immutable set of facts about some or all roles, with indexes that are built on first use."""

    @cached_property
    def alive(self) -> Collection[str]:
        """The nodes that Serf shows alive. Serf needs several seconds to notice a failure."""
        return {node for node, status in self.members.items() if status == MemberStatus.ALIVE}

    @cached_property
    def drained(self) -> Mapping[str, Tenure]:
        """The drained nodes, each with the tenure of its drain mark."""
        return drained_in(self.registers)

    @cached_property
    def uses(self) -> Mapping[str, RoleUse]:
        """What each role is recorded to be: a service, a job or a lock."""
        return uses_in(self.registers)

    @cached_property
    def halts(self) -> Mapping[str, Mapping[str, Halt]]:
        """The reported halts, by node and then by seat. Some may have been lifted."""
        return {node: report.halts_by_seat() for node, report in self.reports.items()}

    def takes_work(self, node: str) -> bool:
        """Return whether a node is neither drained nor leaving."""
        return node not in self.drained and node not in self.leaving

    def tenure(self, seat: str) -> Tenure:
        return self.registers.get(seat, VACANT)

    def lock(self, seat: str) -> Tenure:
        """Return the tenure of the seat's work lock. Only a managed service has one."""
        return self.tenure(lock_of(seat))

    def left_on(self, seat: str) -> str | None:
        """Return the node that has lost the seat but still has its work lock, and so may run the service."""
        node = self.lock(seat).holder
        if node == self.tenure(seat).holder or seat in self.expired_locks:
            return None
        return node

    def role_of(self, seat: str) -> str:
        return role_of_seat(seat, self.uses)

    def names_of(self, seat: str) -> list[str]:
        """Return the names under which a standby can wait for a seat: its role's name, and its own."""
        role = self.role_of(seat)
        return [role] if role == seat else [role, seat]

    def kind_of(self, seat: str) -> Kind | None:
        """Return what the role is for, if known. That needs a view of all registers, or `read_use_view`."""
        reported = (work for runs in self.work(seat).values() for work in runs)
        use = effective_use(self.uses.get(self.role_of(seat)), reported)
        return use.kind if use else None

    def is_service(self, seat: str) -> bool:
        """Return whether the role is a service. For a paused role, a work lock also shows that."""
        if self.kind_of(seat) is Kind.SERVICE:
            return True
        return self.tenure(seat).is_paused and not self.lock(seat).is_unused

    def holders_of(self, role: str) -> Collection[str]:
        """Return the holders of all seats of a role."""
        return self._holders.get(role, ())

    def places(self, seat: str) -> dict[str, Place]:
        """Return the first place of each live node that waits for the seat, in serving order."""
        first: dict[str, Place] = {}
        for name in self.names_of(seat):
            for place in self.queues.get(name, ()):
                if place.node in self.alive:
                    first.setdefault(place.node, place)
        return first

    def work(self, seat: str) -> Mapping[str, Sequence[WorkReport]]:
        """Return what each node reports about the seat's role. A node can have several runs of one role."""
        role = self.role_of(seat)
        by_node = dict(self._work.get(role, {}))
        if seat != role:
            for node, runs in self._work.get(seat, {}).items():
                by_node[node] = [*by_node.get(node, ()), *runs]
        return by_node

    def jobs_with(self, seat: str) -> Mapping[str, Collection[str]]:
        """Return the jobs that were added `--with` this seat's role, each with the nodes that report it."""
        return self._jobs.get(self.role_of(seat), {})

    @cached_property
    def _jobs(self) -> Mapping[str, Mapping[str, Collection[str]]]:
        by_service: dict[str, dict[str, set[str]]] = defaultdict(dict)
        for node, report in self.reports.items():
            for work in report.work:
                if work.with_service:
                    by_service[work.with_service].setdefault(work.role, set()).add(node)
        return by_service

    @cached_property
    def _holders(self) -> Mapping[str, Collection[str]]:
        holders = defaultdict(set)
        for seat, tenure in roles_in(self.registers).items():
            if tenure.holder is not None:
                holders[self.role_of(seat)].add(tenure.holder)
        return holders

    @cached_property
    def _work(self) -> Mapping[str, Mapping[str, Sequence[WorkReport]]]:
        by_role: dict[str, dict[str, list[WorkReport]]] = defaultdict(dict)
        for node, report in self.reports.items():
            for work in report.work:
                by_role[work.role].setdefault(node, []).append(work)
        return by_role
