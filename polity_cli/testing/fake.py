"""Implements an in-memory cluster that the real `Polity` class can use."""

from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any, cast, override
from unittest.mock import patch

from polity_cli.api import Polity, _instances
from polity_cli.core.client.client import Client
from polity_cli.core.client.session import Session, SessionOptions
from polity_cli.core.consensus.drain_marks import drained_in, mark_of, roles_in
from polity_cli.core.consensus.operation import Outcome
from polity_cli.core.operations import uses
from polity_cli.core.operations.seats import split_seat
from polity_cli.library.backend import Backend
from polity_cli.library.hold import Hold
from polity_cli.library.standby import close_all
from polity_cli.monitoring.status.evaluation import evaluate
from polity_cli.monitoring.status.work import RoleFacts, SeatFacts, Work
from polity_cli.monitoring.view.reader import read_view
from polity_cli.roles.run.slots.runs import slot_runs
from polity_cli.roles.run.spec import RunSpec
from polity_cli.system.clock import Deadline, time
from polity_cli.system.stop import Stop
from polity_cli.testing.blocks import Blocks, FakeHold
from polity_cli.testing.cluster import Cluster, connected
from polity_cli.testing.memory import FakeClient, FakeVoters
from polity_cli.testing.observed import ObservingSession


class FakeCluster(Cluster):
    """An in-memory test cluster. Inside its `with` block, every `Polity` in this process is on node n1.

    That includes one that was created earlier, for example at import. Its open holds and watches are not
    moved, and the standbys that it starts inside the block end with the block.

    A hold has already lost its role when `grant`, `revoke` or `lose_quorum` returns. The fake ignores
    `kill=True`, `quorum_func` and the tables of the configuration file, and has no `polity.serf`. A role that
    `run_transfer` has moved never expires.
    """

    def __init__(self, size: int = 3) -> None:
        super().__init__(size)
        self._voters = FakeVoters(self.nodes)
        self._blocks = Blocks(self._voters)

    @override
    def lose_quorum(self) -> None:
        self._set_quorum(False)

    @override
    def restore_quorum(self) -> None:
        self._set_quorum(True)

    def _set_quorum(self, has_quorum: bool) -> None:
        with self._voters.lock:
            self._voters.has_quorum = has_quorum
            self._voters.notify()

    @override
    def _start(self) -> None:
        self._cleanup.enter_context(patch.object(Polity, "_open_backend", self._backend_factory("n1")))
        for polity in list(_instances.values()):
            if id(polity) not in connected and not polity._closed.is_set():
                self._cleanup.enter_context(_redirected(polity, FakeBackend(self._blocks, "n1")))

    @override
    def _connect(self, node: str) -> Polity:
        class FakePolity(Polity):
            _open_backend = self._backend_factory(node)

        return FakePolity()

    def _backend_factory(self, node: str) -> Any:
        return staticmethod(lambda given_settings, serf: FakeBackend(self._blocks, node))


@contextmanager
def _redirected(polity: Polity, backend: Backend) -> Iterator[None]:
    earlier_standbys = set(polity._standbys)
    original, polity._backend = polity._backend, backend
    vars(polity).pop("node", None)  # the cached name belongs to the other backend
    try:
        yield
    finally:
        # Their next attempt would otherwise acquire the real role.
        close_all(set(polity._standbys) - earlier_standbys)
        polity._backend = original
        vars(polity).pop("node", None)
        if polity._closed.is_set():
            original.client.close()


class FakeBackend(Backend):
    standby_wait_s = 0.0

    def __init__(self, blocks: Blocks, node: str) -> None:
        super().__init__(
            cast(Client, FakeClient(blocks.voters, node, partial(ObservingSession, blocks, node)))
        )
        self._blocks, self._node = blocks, node

    @override
    def hold(self, spec: RunSpec, closed: Stop, **options: Any) -> Hold:
        session = ObservingSession(self._blocks, self._node, Stop(), SessionOptions(needs_reasons=True))
        return FakeHold(spec, self.client, closed, **options).connect(self._blocks, session)

    @override
    def vote(self, *arguments: object, **options: object) -> None:
        return None

    @override
    def forget(self, session: Session, role: str, *, deadline: Deadline, retry: bool, reason: str) -> Outcome:
        outcome = session.forget(role, deadline=deadline, retry=retry, reason=reason)
        if outcome.tenure is not None and outcome.tenure.is_forgotten:
            self._blocks.uses.pop(role, None)
            uses.retire(session, role, deadline)
        return outcome

    @override
    def status(self) -> Work:
        blocks, seats = self._blocks, dict[str, list[SeatFacts]]()
        with blocks.voters.lock, self.client.session() as session:
            tenures = session.holders()
            for name, tenure in roles_in(tenures).items():
                role, log = split_seat(name)[0], session.tenures(name)
                facts = SeatFacts(name, tenure, log=log, runs=slot_runs(log, tenure))
                seats.setdefault(role if role in blocks.uses else name, []).append(facts)
            view = read_view(session, roles_in(tenures), registers=tenures, reports={})
            roles = [RoleFacts(role, blocks.uses.get(role), seats[role]) for role in seats]
            marks = {
                node: SeatFacts(node, tenure, log=session.tenures(mark_of(node)))
                for node, tenure in drained_in(tenures).items()
            }
        return evaluate(roles, view, time(), None, marks)
