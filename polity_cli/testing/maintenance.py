"""Drains and pauses in the fake: the real ones, with the blocks in memory in place of leases and queues."""

from collections.abc import Collection, Mapping
from typing import Any, cast

from polity_cli.client.explain import never_held
from polity_cli.client.seats import split_seat
from polity_cli.client.session import Session
from polity_cli.consensus.drain_marks import drained_in
from polity_cli.consensus.names import composed
from polity_cli.consensus.operation import Verdict
from polity_cli.consensus.tenure import PAUSED, Tenure
from polity_cli.consensus.uses import Kind
from polity_cli.hints import WAIT_LONGER
from polity_cli.maintenance.departures import Departure, LeavingCommands
from polity_cli.maintenance.drain import Drain
from polity_cli.maintenance.evacuation import DrainRequest, Evacuation
from polity_cli.maintenance.moved_services import MovedServices
from polity_cli.maintenance.objections import Objections
from polity_cli.maintenance.patience import Obstacle, first_obstacle
from polity_cli.maintenance.pause import Pause
from polity_cli.run.takeover import Lapses
from polity_cli.testing.blocks import Blocks


class FakeDrain(Drain):
    def __init__(self, blocks: Blocks, node: str | None, reason: str, *, force: bool) -> None:
        super().__init__(node, reason, force=force)
        self._blocks = blocks

    def _new_objections(self) -> Objections:
        return _FakeObjections(self._blocks, self.node, self._lapses)

    def _new_services(self) -> MovedServices:
        return _FakeMovedServices(self.node)

    def _new_evacuation(
        self, orders: DrainRequest, objections: Objections, services: MovedServices
    ) -> Evacuation:
        return _FakeEvacuation(self._blocks, orders, objections, services, self._lapses)


class _FakeObjections(Objections):
    def __init__(self, blocks: Blocks, node: str, lapses: Lapses) -> None:
        super().__init__(node, lapses)
        self._blocks = blocks

    def _needed_for_quorum(
        self, session: Session, tenures: Mapping[str, Tenure], state: str
    ) -> Obstacle | None:
        """Count each voter as present unless it is drained, and wait for all blocks of a drained node."""
        drained = drained_in(tenures)
        electorate = session.electorate()
        present = {voter.voter for voter in electorate.voters if voter.node not in (self._node, *drained)}
        if not electorate.is_quorum(present):
            return Obstacle(
                f"{self._node} {state}: the other voters are too few for a quorum", hint="undrain them first"
            )
        for role, tenure in tenures.items():
            is_stopping = tenure.holder != self._node and self._node in self._blocks.working_nodes(role)
            if is_stopping and self._node in drained:
                return Obstacle(f"{role} is leaving {self._node}", hint=WAIT_LONGER)
        return None

    def _stands_by(self, session: Session, role: str) -> bool:
        return self._node in self._blocks.waiters(role)

    def _has_become_only_copy(self, session: Session) -> None:
        pass

    def _needed_by_reports(self, session: Session, tenures: Mapping[str, Tenure]) -> None:
        pass


class _FakeMovedServices(MovedServices):
    """A block in memory is up as soon as it holds its role."""

    def await_arrivals(self, session: Session, *, is_last: bool) -> None:
        pass

    def adopt_earlier_moves(self, session: Session) -> None:
        pass

    def adopt_failures(
        self, session: Session, tenures: Mapping[str, Tenure], kept: tuple[str, int] | None
    ) -> None:
        pass


class _FakeDepartures(LeavingCommands):
    def __init__(self, blocks: Blocks, node: str, services: MovedServices) -> None:
        super().__init__(node, services)
        self._blocks = blocks

    def _note_stopping(self, session: Session, tenures: Mapping[str, Tenure]) -> None:
        pass  # `_FakeObjections` waits for all blocks of the node

    def _await(self, session: Session, role: str, departure: Departure) -> Obstacle | None:
        if self._node in self._blocks.working_nodes(role):
            return self._leaving(role)
        is_start_expected = departure.start_by and self._blocks.waiters(split_seat(role)[0])
        if is_start_expected and session.tenure_of(role).is_vacant:
            return self._leaving(role)
        self._ended.add((role, departure.term))
        return None


class _FakeEvacuation(Evacuation):
    def __init__(
        self,
        blocks: Blocks,
        orders: DrainRequest,
        objections: Objections,
        services: MovedServices,
        lapses: Lapses,
    ) -> None:
        super().__init__(orders, objections, services, lapses)
        self._blocks = blocks
        self._departures = _FakeDepartures(blocks, orders.node, services)

    def _move(
        self, session: Session, role: str, tenure: Tenure, kind: Kind | None, drained: Collection[str]
    ) -> str:
        self._standbys[role] = cast(Any, _FakeStandbys(self._blocks.waiters(split_seat(role)[0])))
        return super()._move(session, role, tenure, kind, drained)


class _FakeStandbys:
    obstacle = "has no other standby"
    reporting = ()

    def __init__(self, nodes: list[str]) -> None:
        self.nodes = nodes

    def is_one_ready(self, session: Session, drained: Collection[str]) -> bool:
        return bool(self.nodes)


class FakePause(Pause):
    def __init__(self, blocks: Blocks, role: str, reason: str, *, force: bool) -> None:
        super().__init__(composed(role), 1, reason, force=force)
        self._blocks = blocks

    def _prepare(self, session: Session) -> None:
        if session.tenure_of(self.role).is_unused and not self._force:
            raise never_held(self.role)

    def _is_service(self, session: Session) -> bool:
        use = self._blocks.uses.get(self.role)
        if use is not None and use.kind is not Kind.LOCK:
            return use.kind is Kind.SERVICE
        return bool(self._blocks.waiters(self.role))

    def _take_seats(self, session: Session) -> Obstacle | None:
        return first_obstacle(self._take(session, seat) for seat in _seats(session, self.role))

    def _await_commands(self, session: Session) -> Obstacle | None:
        for seat in self.paused:
            for node in self._blocks.working_nodes(seat):
                text = f"{seat} is paused, but its work on {node} may still run"
                return Obstacle(text, hint=WAIT_LONGER)
        return None


def resume(session: Session, role: str, reason: str) -> bool:
    if session.tenure_of(role).is_unused:
        raise never_held(role)
    seats = reversed(_seats(session, composed(role)))
    outcomes = [session.recall(seat, holder=PAUSED, reason=reason or "resumed") for seat in seats]
    return any(outcome.verdict is Verdict.RECALLED for outcome in outcomes)


def _seats(session: Session, role: str) -> list[str]:
    return [role, *(name for name in session.holders() if name != role == split_seat(name)[0])]
