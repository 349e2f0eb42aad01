"""Presents the fake's blocks as the queues, leases and reports from which a cluster view is read.

Transfers, drains and pauses then run the same code in the fake as in a real cluster.
"""

from collections.abc import Collection, Iterator
from itertools import count
from math import ceil
from types import SimpleNamespace
from typing import Any, cast, override

from polity_cli.core.client.broadcast import SystemRandomness
from polity_cli.core.client.leases import Leases
from polity_cli.core.client.session import DEFAULT_OPTIONS, SessionOptions
from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.ballot import ZERO
from polity_cli.core.consensus.operation import RetryTiming
from polity_cli.core.consensus.places import Place, RoleQueue, UnfitNote
from polity_cli.core.consensus.tenure import VACANT, kind_of_claim
from polity_cli.core.consensus.uses import next_slot
from polity_cli.core.consensus.voter_list import Enrolled
from polity_cli.core.transport.questions import Body
from polity_cli.core.wire.report import STEADY_S, NodeReport, Phase, WorkReport
from polity_cli.roles.run.held_role import HeldRole
from polity_cli.system.clock import Deadline, time
from polity_cli.system.stop import Stop
from polity_cli.testing.blocks import Blocks
from polity_cli.testing.memory import FakeSession

_LEASE_S = 10
"""Any positive time will do, because a lease in the fake lasts for as long as its block."""
_place_times_s = count(_LEASE_S, _LEASE_S)
"""A waiter in memory is always alive, so each read of its place shows a renewal."""


class ObservingSession(FakeSession):
    """A session of the fake that also answers questions about the blocks."""

    def __init__(
        self, blocks: Blocks, node: str, stop: Stop, options: SessionOptions = DEFAULT_OPTIONS
    ) -> None:
        super().__init__(blocks.voters, node, stop, options)
        self._blocks = blocks
        self.voters = cast(Any, _FakeBroadcaster(blocks))
        self.leases = _FakeLeases(self, blocks)
        self.records = cast(Any, SimpleNamespace(adopt=_ignore, follow=_ignore))
        self.connections = cast(Any, SimpleNamespace(network=SimpleNamespace()))

    @override
    def has_own_voter(self, deadline: Deadline) -> bool:
        return False

    @override
    def ask_agents(
        self, nodes: Collection[str], topic: str, body: Body, deadline: Deadline
    ) -> Iterator[tuple[str, Body]]:
        """Yield each node's report. A block in memory counts as stable as soon as it holds its role."""
        with self._blocks.voters.lock:
            working = [(run.node, run.held) for run in self._blocks.working if run.held is not None]
        for node in nodes:
            work = tuple(_report_of(held) for holder, held in working if holder == node)
            waits = tuple(
                WorkReport(run.role, phase=Phase.STANDBY, seats=run.seats)
                for run in list(self._blocks.waiting)
                if run.node == node
            )
            yield node, NodeReport(clock_at=time(), work=work + waits).data()


def _report_of(held: HeldRole) -> WorkReport:
    seat = held.spec.role
    return WorkReport(
        seat, kind=held.spec.kind, phase=Phase.UP, phase_s=STEADY_S, seat=seat, term=held.tenure.term
    )


class _FakeLeases(Leases):
    """Derives the leases from the blocks that run or wait."""

    def __init__(self, session: FakeSession, blocks: Blocks) -> None:
        self._session = session
        self._blocks = blocks

    @override
    def latest(self, role: str, *, deadline: Deadline) -> list[m.Lease]:
        """Return the lease of the oldest running block, or else one that never proves a holder dead."""
        log = self._session.tenures(role)
        if stored := self._blocks.voters.election_leases.get(role):
            elected, expiry = stored
            return [_lease(elected.node, elected.term, ceil(expiry.left_s()))]
        for lease in _running_leases(self._blocks):
            if lease.role == role:
                return [_lease(lease.node, lease.term, _LEASE_S)]
        last_term = max((entry.term for entry in log if kind_of_claim(entry.claim).expires), default=0)
        return [_lease(None, last_term, 0)]

    @override
    def renew(self, role: str, term: int, lasts_s: int, *, deadline: Deadline) -> None:
        """Store the lease of an election, which is the only kind that expires in the fake."""
        voters = self._blocks.voters
        with voters.lock:
            if term >= self.latest(role, deadline=deadline)[0].term:
                voters.election_leases[role] = m.Leased(self._session.node, term), Deadline(lasts_s)

    @override
    def running(self, deadline: Deadline) -> list[tuple[m.RunningLease, ...]]:
        leases = _running_leases(self._blocks)
        for role in self._session.holders():
            for place in _queue(self._blocks, role).places:
                leases.append(m.RunningLease(place.name(role), place.node, place.ticket, 1000 * _LEASE_S))
        for name, (elected, expiry) in list(self._blocks.voters.election_leases.items()):
            if left_ms := ceil(1000 * expiry.left_s()):
                leases.append(m.RunningLease(name, str(elected.node), elected.term, left_ms))
        return [tuple(leases)]

    @override
    def ended(self, role: str, node: str, *, deadline: Deadline) -> int:
        return 0  # A block that has ended has no lease left to ask about.

    @override
    def latest_of_place(self, role: str, place: Place, *, deadline: Deadline) -> list[m.Lease]:
        return [_lease(place.node, place.ticket, next(_place_times_s))]

    @override
    def renew_place(self, role: str, place: Place | UnfitNote, lasts_s: int, *, deadline: Deadline) -> None:
        pass


def _running_leases(blocks: Blocks) -> list[m.RunningLease]:
    with blocks.voters.lock:
        return [
            m.RunningLease(run.held.spec.role, run.node, run.held.tenure.term, 1000 * _LEASE_S)
            for run in blocks.working
            if run.held is not None
        ]


class _FakeBroadcaster:
    """Answers the read-only questions that `core/client/` sends to all voters: roll calls, queues and
    lists.
    """

    def __init__(self, blocks: Blocks) -> None:
        self.rng = SystemRandomness()
        self.voter_list = blocks.voters.voter_list
        self.rollbacks = SimpleNamespace(found={})
        self.pace = RetryTiming
        self.is_patient = False
        self.start = self.check_cluster_ids = self.allow_slow_agent = _ignore
        self._blocks = blocks

    def conflicts(self, mine: bytes, cluster_id_by_node: object) -> dict[str, bytes]:
        return {}

    def alive(self, voters: Collection[Enrolled]) -> frozenset[bytes]:
        return frozenset(voter.voter for voter in voters)

    def answers(self, query: m.Query, *limits: object) -> Iterator[tuple[str, m.Reply]]:
        for voter in self.voter_list.voters:
            head = query.attempt, voter.voter, self.voter_list.polity, self.voter_list.epoch
            if isinstance(query, m.AskQueue):
                yield voter.node, m.Queue(*head, _queue(self._blocks, query.role))
            elif isinstance(query, m.ListRegisters):
                yield voter.node, m.RegisterList(*head, self._registers(), more=False)
            elif isinstance(query, m.Fetch):
                yield voter.node, m.Page(*head, b"", 0, 0, b"")

    def drive(self, rules: object, first_step: Any, deadline: Deadline, **options: object) -> SimpleNamespace:
        """Return the final state of a survey that all voters have answered."""
        with self._blocks.voters.lock:
            replies = [reply for _, reply in self.answers(first_step.send[0])]
        return SimpleNamespace(
            voter_list=self.voter_list, outcome=SimpleNamespace(is_quorum=True, answers=replies)
        )

    def _registers(self) -> tuple[tuple[str, m.Register], ...]:
        in_force = VACANT._replace(slot=next_slot(VACANT))
        records = {use.name(role): in_force for role, use in self._blocks.uses.items()}
        tenures = self._blocks.voters.tenures | records
        ballot = ZERO._replace(round=1)
        return tuple(
            (name, m.Register(ballot, ballot, tenures[name], ballot, tenures[name]))
            for name in sorted(tenures, key=str.encode)
        )


def _queue(blocks: Blocks, role: str) -> RoleQueue:
    places = (Place(node, 0, 2 * position, 0) for position, node in enumerate(blocks.waiters(role), 1))
    return RoleQueue(places=tuple(places))


def _lease(node: str | None, term: int, left_s: int) -> m.Lease:
    return m.Lease(b"", b"", b"", 0, node, term, left_s, 0)


def _ignore(*arguments: object) -> None:
    pass
