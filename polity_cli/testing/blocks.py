"""Implements holds for the fake cluster. `Hold` is the real class; only acquiring and releasing are faked."""

from collections.abc import Callable
from math import inf
from typing import Any, Self, cast, override

from polity_cli.core.client.explain import error_of, paused, slot_taken
from polity_cli.core.client.session import Session
from polity_cli.core.consensus.endings import NOT_STARTED, UNCONFIRMED
from polity_cli.core.consensus.names import composed
from polity_cli.core.consensus.operation import Purpose, Verdict
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.core.consensus.uses import Kind, RoleUse, uses_in
from polity_cli.core.operations.drains import check_unreserved, drained, seems_drained
from polity_cli.core.operations.holder_kinds import is_for_service_or_job, may_be_elected
from polity_cli.core.operations.holder_notes import add_holder_note
from polity_cli.core.operations.library_errors import library_errors
from polity_cli.core.operations.seats import Seat, Seating, all_held, seat_name
from polity_cli.errors import Busy, ElectionAborted, NoQuorum, PolityError, RoleTaken, SlotTaken
from polity_cli.library.hold import Hold
from polity_cli.roles.run.conflicts import already_running_error, elected_here_error
from polity_cli.roles.run.held_role import HeldRole
from polity_cli.roles.run.reasons import RUN_STARTS
from polity_cli.roles.run.slots.runs import slot_paused_error
from polity_cli.roles.run.spec import QUERY_TIMEOUT_S, RunSpec, slot_name
from polity_cli.roles.run.use import record_use, recorded_as_election, use_of
from polity_cli.roles.run.work import Ended
from polity_cli.system.clock import monotonic
from polity_cli.system.stop import Stop
from polity_cli.testing.memory import FakeVoters


class Blocks:
    """Tracks the blocks of all nodes, guarded by the voters' lock.

    `working` lists those that have won a seat and have not exited yet.
    """

    def __init__(self, voters: FakeVoters) -> None:
        self.voters = voters
        self.waiting: list[FakeRun] = []
        self.working: list[FakeRun] = []
        self.uses: dict[str, RoleUse] = {}

    def waiters(self, role: str) -> list[str]:
        with self.voters.lock:
            nodes = (run.node for run in self.waiting if run.role == composed(role) and not run.is_drained)
            return list(dict.fromkeys(nodes))

    def working_on(self, seat: str) -> list[FakeRun]:
        with self.voters.lock:
            return [run for run in self.working if run.held and run.held.spec.role == seat]

    def working_nodes(self, seat: str) -> list[str]:
        return [run.node for run in self.working_on(seat)]


class FakeRun:
    """Replaces `lifecycle.Run` in the fake. A vacant role goes to the block that has waited longest."""

    why_waiting = slow_agent = None
    uses_hooks = False

    def __init__(
        self, blocks: Blocks, spec: RunSpec, session: Session, stop: Stop, is_nested: Callable[[], bool]
    ) -> None:
        self.role, self.node = composed(spec.role), session.node
        self.seats = spec.seats
        self.held: HeldRole | None = None
        self._blocks, self._voters, self._spec, self._stop = blocks, blocks.voters, spec, stop
        self._session = session
        self._is_nested = is_nested

    @property
    def is_drained(self) -> bool:
        return seems_drained(self._session) and (self._spec.is_service or not self._is_nested())

    def acquire(self) -> HeldRole:
        spec, voters = self._spec, self._voters
        check_unreserved(spec.role)
        limit_s = monotonic() + (spec.wait_for_s if spec.wait else 0)
        handover_deadline_s = inf
        changed = Stop(self._stop)

        def wake() -> None:
            changed.set()

        with voters.lock:
            self._blocks.waiting.append(self)
            voters.listeners.append(wake)
        try:
            while not self._stop.is_set():
                with voters.lock:
                    changed = Stop(self._stop)
                    try:
                        if self.held is None:
                            self._win()
                            handover_deadline_s = monotonic() + spec.bounds.lease_s
                        if held := self._start(is_lease_over=monotonic() >= handover_deadline_s):
                            return held
                        if self.held is not None:
                            raise Busy(
                                f"the previous holder of {self.held.spec.role} may still be running",
                                hint="try again later, or wait longer",
                            )
                    except (RoleTaken, NoQuorum) as error:
                        if isinstance(error, SlotTaken) or monotonic() >= limit_s:
                            raise
                until_s = min(handover_deadline_s, limit_s) if self.held and voters.has_quorum else limit_s
                changed.wait(until_s - monotonic())
            raise ElectionAborted(f"the wait for {spec.role} was aborted", may_take_effect=False)
        finally:
            with voters.lock:
                voters.listeners.remove(wake)
                if self in self._blocks.waiting:
                    self._blocks.waiting.remove(self)
                    voters.notify()

    def why_lost(self) -> str:
        assert self.held is not None
        if not self._voters.has_quorum:
            return f"{UNCONFIRMED}{self._spec.bounds.grace_s:g} s"
        current = self._voters.tenures[self.held.spec.role]
        holder = f"{current.holder} holds it" if current.holder else "it is vacant"
        return "" if self.held.is_held_in(current) else f"{holder} (term {current.term})"

    def release(self, held: HeldRole, ended: Ended) -> None:
        """Release the role. Without a quorum, defer that until the quorum is restored, as an agent would."""

        def release() -> None:
            if self._voters.has_quorum and release in self._voters.listeners:
                self._voters.listeners.remove(release)
                self._session.recall(
                    held.spec.role,
                    holder=self.node,
                    term=held.tenure.term,
                    released=True,
                    exit_code=ended.own_code if use_of(self._spec) else None,
                    reason=ended.reason,
                )

        with self._voters.lock:
            self._blocks.working.remove(self)
            self.held = None
            self._voters.listeners.insert(0, release)
            self._voters.notify()

    def abandon(self) -> None:
        if self.held is not None:
            self.release(self.held, Ended(1, unstarted=NOT_STARTED))

    def close(self) -> None:
        pass

    close_inherited = close

    def _win(self) -> None:
        spec, session, blocks = self._spec, self._session, self._blocks
        names = [seat_name(self.role, number) for number in range(1, spec.seats + 1)]
        seats = [Seat(number, name, session.tenure_of(name)) for number, name in enumerate(names, 1)]
        # Only the uses that an election reads are in the registers. The others are in `blocks.uses`.
        elected = uses_in(blocks.voters.tenures).get(self.role)
        if spec.kind is Kind.LOCK and elected and elected.kind is Kind.ELECTION:
            raise recorded_as_election(self.role)
        if seats[0].tenure.has_had(slot_name(spec.slot)):
            raise slot_taken(self.role, seats[0].tenure)
        if self.is_drained:
            raise drained(self.node)
        if skipped := slot_paused_error(spec, seats[0].tenure):
            raise skipped
        if seats[0].tenure.is_paused:
            raise paused(self.role, seats[0].tenure)
        recorded = blocks.uses.get(self.role)
        for seat in seats:
            if self._may_take(seat) and not any(
                run._may_take(seat) for run in blocks.waiting[: blocks.waiting.index(self)]
            ):
                is_elected = may_be_elected(seat.tenure) and not is_for_service_or_job(recorded, seat.tenure)
                if is_elected and spec.would_end_election:
                    raise elected_here_error(seat.role, seat.tenure)
                blocks.waiting.remove(self)
                won = spec._replace(role=seat.role, seat=seat.number)
                unused = cast(Any, None)
                self.held = HeldRole(
                    won, unused, self.node, self._start_term(seat), session.voter_list(), unused
                )
                blocks.working.append(self)
                if use := use_of(spec):
                    blocks.uses[self.role] = use
                if spec.is_service:
                    record_use(session, self.role, spec, self.held.tenure, QUERY_TIMEOUT_S)
                return
        if spec.seats > 1:
            raise all_held(session, Seating(self.role, seats))
        if seats[0].tenure.holder in (None, self.node):
            raise already_running_error(session, self.role)
        lost = session.who(self.role)._replace(verdict=Verdict.LOST)
        refusal = cast(PolityError, error_of((Purpose.ELECT, self.role), lost, session.voter_list()))
        raise add_holder_note(refusal, session, self.role, lost.tenure)

    def _may_take(self, seat: Seat) -> bool:
        is_own = seat.number <= self._spec.seats and seat.role == seat_name(self.role, seat.number)
        is_locked = self.is_drained or self.node in self._blocks.working_nodes(seat.role)
        return is_own and seat.tenure.holder in (None, self.node) and not is_locked

    def _start_term(self, seat: Seat) -> Tenure:
        session, reason = self._session, self._spec.reason
        if seat.tenure.is_vacant:
            outcome = session.elect(seat.role, leased=True, reason=reason)
        else:
            outcome = session.transfer(
                seat.role, self.node, anew=True, leased=True, reason=reason or RUN_STARTS
            )
        assert outcome.tenure is not None
        return outcome.tenure

    def _start(self, *, is_lease_over: bool) -> HeldRole | None:
        """Return the held role, or None if it was lost or an earlier block is still running on its seat."""
        held = self.held
        assert held is not None
        if not held.is_held_in(self._session.tenure_of(held.spec.role)):
            self._blocks.working.remove(self)
            self._blocks.waiting.append(self)
            self.held = None
            self._voters.notify()
            return None
        if self._blocks.working_on(held.spec.role)[0] is not self and not is_lease_over:
            return None
        if self._spec.slot:
            self._session.use_slot(held.spec.role, held.tenure, self._spec.slot.name)
        return held


class FakeHold(Hold):
    """A hold without a deadline. It is lost as soon as the role changes or the voters lose their quorum."""

    def connect(self, blocks: Blocks, session: Session) -> Self:
        self._blocks, self._voters = blocks, blocks.voters
        self._fake = FakeRun(blocks, self._spec, session, self._frontend.stop, self._outer.may_work)
        self._run = cast(Any, self._fake)
        return self

    @library_errors()
    @override
    def _acquire(self) -> Self:
        try:
            held = self._fake.acquire()
        except BaseException:
            self._finish()
            self._fake.abandon()
            self._close()
            raise
        with self._voters.lock:
            self._validity.start_without_deadline(held)
            self._held = held
            self._voters.listeners.append(self._check_for_loss)
            self._check_for_loss()
        return self

    def _check_for_loss(self) -> None:
        if self._fake.held is None:
            if self._check_for_loss in self._voters.listeners:
                self._voters.listeners.remove(self._check_for_loss)
        elif why := "its Polity was closed" if self._closed.is_set() else self._fake.why_lost():
            self._validity.lose(why)
