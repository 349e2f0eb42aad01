"""Implements `polity pause` and `polity resume`.

A role is paused while the pseudo-node PAUSED holds it. That tenure has no lease and uses no slot, so no
version of polity takes it over. A pause takes seat 1 first, and a process that acquires any other seat checks
seat 1 afterwards. The pause therefore also covers seats that have never been used.
"""

from contextlib import closing

from polity_cli.core.client.client import Client
from polity_cli.core.client.explain import never_held
from polity_cli.core.client.role_names import answered
from polity_cli.core.client.session import Session
from polity_cli.core.consensus.operation import Purpose, Verdict
from polity_cli.core.consensus.tenure import MAX_ROLE_BYTES, MAX_SEATS, PAUSED, Tenure, check_role
from polity_cli.core.consensus.uses import Kind
from polity_cli.core.consensus.work_locks import lock_of
from polity_cli.core.operations.drains import check_unreserved
from polity_cli.core.operations.seats import check_seats, read_seats, seat_name
from polity_cli.core.transport.port import ANSWER_S
from polity_cli.core.wire.report import Phase
from polity_cli.errors import BadInput, Pinned, StillWorking
from polity_cli.hints import ITS_COMMAND, WAIT_LONGER, Hint
from polity_cli.monitoring.view.objections import objections
from polity_cli.monitoring.view.policy import Operation, ruling
from polity_cli.monitoring.view.queues import read_queue_view
from polity_cli.monitoring.view.reader import Depth, read_use_view, read_view
from polity_cli.monitoring.view.standbys import waiting
from polity_cli.roles.run import disk_pins, pins, reasons
from polity_cli.roles.run.handover import is_held_by_run, wait_for_runs
from polity_cli.roles.run.holding.known_locks import KnownLocks
from polity_cli.roles.run.takeover import DeadRunDetector
from polity_cli.roles.run.work_lock import node_with_work, strays
from polity_cli.services.maintenance.pause_place import PausePlace
from polity_cli.services.maintenance.pin_cases import Case, running_service, unpin_command
from polity_cli.services.maintenance.refusals import enforce
from polity_cli.services.maintenance.retry_loop import (
    Obstacle,
    RetryLoop,
    blocked,
    first_obstacle,
    operation_deadline,
    tenure_or_raise,
)
from polity_cli.services.maintenance.wording import HOW_TO_MARK_A_SERVER, why_lock_is_awaited
from polity_cli.system.clock import Deadline
from polity_cli.system.stop import Stop


class Pause:
    """Pauses the first `seats` seats of `role`, and any other seat that has ever been used.

    `paused` holds the tenures of the paused seats.
    """

    def __init__(self, role: str, seats: int, reason: str, *, force: bool) -> None:
        check_seats(role, seats)
        check_unreserved(role)
        self.role = role
        self.paused: dict[str, Tenure] = {}
        self.warnings: list[str] = []
        self._node = ""
        self._seats = seats
        self._reason = reason
        self._force = force
        self._dead_runs = DeadRunDetector()
        self._locks = KnownLocks()
        self._place = PausePlace()
        self._already_paused: set[str] = set()
        """The seats that another command has paused."""

    def run(self, retry_loop: RetryLoop, client: Client | None = None) -> None:
        """Return when no command of the role runs or can start. Raises PolityError.

        A busy lock is vacant for only milliseconds, which polling would miss. With `client`, the pause is
        notified of each release, like the waiters, and gives up its place in their queue at the end.
        """
        retry_loop.until(self._prepare)
        if client is None:
            retry_loop.until(self._pause_seats)
        else:
            try:
                with closing(client.follow(self._node, [self.role], Stop())) as follower:
                    retry_loop.until(self._pause_seats, follower)
            finally:
                self._place.leave(client)
        try:
            retry_loop.until(self._await_commands)
        except Pinned:
            retry_loop.until(self._release_seats)
            raise

    def _release_seats(self, session: Session) -> None:
        """Undo a pause that has lost the race against a pin. The pinned node takes its role again."""
        for seat, tenure in reversed(self.paused.items()):
            if seat in self._already_paused:
                continue
            outcome = session.recall(
                seat, term=tenure.term, reason="a pin came first", deadline=operation_deadline()
            )
            tenure_or_raise(session, Purpose.RECALL, seat, outcome)

    def _prepare(self, session: Session) -> Obstacle | None:
        if any(node.name == PAUSED for node in session.members()):
            raise BadInput(
                f"a node is named {PAUSED}, which is reserved for marking paused roles",
                hint="rename that node",
            )
        self._node = session.node
        self.role, outcome = session.who_is_meant(self.role, deadline=operation_deadline())
        if answered(self.role, outcome, session.voter_list()).is_unused and not self._force:
            error = never_held(self.role)
            error.hint += Hint(
                "; --force pauses a role before its first run",
                for_library="; force=True pauses a role before its first run",
            )
            raise error
        seats = [self.role, *_additional_seats(session, self.role, 1, operation_deadline())]
        view = read_view(session, seats)
        self.warnings = []
        for seat in seats:
            result = ruling(Operation.PAUSE, objections(view, seat), force=self._force)
            if wait := enforce(session, view, seat, result, self.warnings):
                return Obstacle(f"{self.role} is not paused: {wait.text}", hint=WAIT_LONGER)
        return None

    def _why_waiting(self, session: Session, seat: str, held: Tenure) -> str | None:
        """Return why the holder's work should finish first, or None if it is a service, which never does.

        A server in a plain block records no use, so a role with waiters also counts, unless it is known to be
        a job or a lock.
        """
        running = f"it is still running on {held.holder}"
        if held.slot != held.after_slot:
            return f"{running} for the slot {held.slot}"
        kind = read_use_view(session, seat, held, operation_deadline()).kind_of(seat)
        if kind is Kind.SERVICE:
            return None
        if kind is Kind.JOB:
            return running
        if self._locks.must_wait(session, seat, held):
            why = why_lock_is_awaited(is_known=self._locks.is_known(seat, held))
            return f"{running}, {why}. {HOW_TO_MARK_A_SERVER}"
        if waiting(read_queue_view(session, self.role, Deadline(ANSWER_S)), self.role):
            return None
        return f"{running}, and is allowed to finish as a lock with no waiters. {HOW_TO_MARK_A_SERVER}"

    def _pause_seats(self, session: Session) -> Obstacle | None:
        if obstacle := self._take(session, self.role):
            return obstacle
        others = _additional_seats(session, self.role, self._seats, operation_deadline())
        return first_obstacle(self._take(session, seat) for seat in others)

    def _take(self, session: Session, seat: str) -> Obstacle | None:
        """Pause one seat. Reading first saves the voters a commit for each poll of a job in progress."""
        tenure = session.tenure_of(seat, deadline=operation_deadline())
        if tenure.is_vacant:
            outcome = session.elect(seat, as_node=PAUSED, reason=self._reason, deadline=operation_deadline())
            tenure = tenure_or_raise(session, Purpose.ELECT, seat, outcome)
        elif not tenure.is_paused:
            return self._pause_held_seat(session, seat, tenure)
        elif tenure != self.paused.get(seat):
            self._already_paused.add(seat)
            tenure = _settle(session, seat)
        return self._note_result(seat, tenure)

    def _pause_held_seat(self, session: Session, seat: str, held: Tenure) -> Obstacle | None:
        """Pause a seat that a node holds, unless its work should finish first."""
        reason = self._reason
        is_of_a_run = is_held_by_run(session, seat, held, operation_deadline())
        if is_of_a_run and (why := self._why_waiting(session, seat, held)):
            if self._dead_runs.has_lapsed(session, seat, held, operation_deadline()):
                # The cause decides whether the job is retried, so the comment must not replace it.
                reason = reasons.lease_over(held.holder) + (f": {reason}" if reason else "")
            elif not self._force:
                # Once seat 1 is paused, the waiters request no other seat.
                if seat == self.role and self._locks.is_known(seat, held):
                    self._place.keep(session, seat)
                return Obstacle(
                    f"{seat} is not paused: {why}",
                    hint=WAIT_LONGER
                    + Hint(", or stop it now with --force", for_library=", or stop it now with force=True"),
                )
        outcome = session.transfer(
            seat,
            PAUSED,
            term=held.term,
            if_slot=held.slot,
            anew=True,
            reason=reason,
            deadline=operation_deadline(),
        )
        return self._note_result(seat, tenure_or_raise(session, Purpose.TRANSFER, seat, outcome))

    def _note_result(self, seat: str, tenure: Tenure) -> Obstacle | None:
        if not tenure.is_paused:
            return Obstacle(f"{seat} is not paused: it is moving between nodes", hint=WAIT_LONGER)
        self.paused[seat] = tenure
        return None

    def _await_commands(self, session: Session) -> Obstacle | None:
        if self._is_stopped_under_pin(session):
            return None
        for seat, tenure in self.paused.items():
            if obstacle := self._still_running_obstacle(session, seat, tenure):
                return obstacle
        if any(
            session.tenure_of(seat, deadline=operation_deadline()) != tenure
            for seat, tenure in self.paused.items()
        ):
            if self._is_stopped_under_pin(session):
                return None
            raise StillWorking(
                f"{self.role} was resumed before the pause finished",
                hint="`polity status` shows where it is running",
            )
        return None

    def _is_stopped_under_pin(self, session: Session) -> bool:
        """Return whether a disk pin has replaced this pause. Such a pin waits for the service to stop.

        Raises Pinned if someone has since started the service by hand.
        """
        if not _is_pause_replaced_by_pin(session, self.role, operation_deadline()):
            return False
        if running_service(Case(read_view(session, [self.role], depth=Depth.PROGRESS), self.role)):
            pins.check_unpinned(session, self.role, operation_deadline())
        return True

    def _still_running_obstacle(self, session: Session, seat: str, pause: Tenure) -> Obstacle | None:
        """Return an obstacle if the seat's command or service may still be running. Raises Pinned.

        Pins are checked first, because a pinned node renews its lease indefinitely.
        """
        lock = session.tenure_of(lock_of(seat), deadline=operation_deadline())
        if disk_pins.suspends_pause(lock):
            return blocked(seat, str(lock.holder))
        if lock.is_pinned:
            return _await_race_with_pin(session, seat, lock)
        return _running_command_obstacle(session, seat, pause) or _active_resource_obstacle(session, seat)


def _await_race_with_pin(session: Session, seat: str, lock: Tenure) -> Obstacle:
    """Return an obstacle if the holder may have seen the pause first, in which case it removes the pin.

    Raises Pinned otherwise.
    """
    node = str(lock.holder)
    runs = read_view(session, [seat], depth=Depth.PROGRESS).work(seat).get(node, ())
    active = Phase.STARTING, Phase.UP, Phase.STOPPING, Phase.BLOCKED
    may_stop = any(work.phase in active and not work.is_pinned for work in runs)
    pin = None if may_stop else pins.pin_of(session, seat, operation_deadline())
    if pin is not None:
        raise pins.refusal(seat, pin)
    return blocked(seat, node)


def _is_pause_replaced_by_pin(session: Session, role: str, deadline: Deadline) -> bool:
    """Return whether a disk pin, or a request for one, has replaced the role's pause."""
    tenure = session.tenure_of(role, deadline=deadline)
    if disk_pins.is_request(tenure):
        return disk_pins.is_pause_or_its_request(tenure)
    return disk_pins.suspends_pause(session.tenure_of(lock_of(role), deadline=deadline))


def _check_resumable(session: Session, role: str, deadline: Deadline) -> None:
    if _is_pause_replaced_by_pin(session, role, deadline):
        raise Pinned(
            f"{role} was pinned while it was paused, so someone may be working on its disk",
            hint=f"once that maintenance is over, run `{unpin_command(role)}`, and then try again",
        )


def _running_command_obstacle(session: Session, seat: str, pause: Tenure) -> Obstacle | None:
    wait = wait_for_runs(session, seat, pause, ended_up_to=0, deadline=operation_deadline())
    if not wait.left_s:
        return None
    where = f" on {wait.node}" if wait.node else ""
    return Obstacle(f"{seat} is paused, but " + ITS_COMMAND + f"{where} may still run", hint=WAIT_LONGER)


def _active_resource_obstacle(session: Session, seat: str) -> Obstacle | None:
    """Return an obstacle if a resource of the seat's managed service may still be active on any node."""
    lock = session.tenure_of(lock_of(seat), deadline=operation_deadline())
    if node := node_with_work(session, lock_of(seat), lock, operation_deadline()):
        return blocked(seat, node)
    if lock.is_initial:  # The role has never belonged to a managed service.
        return None
    return first_obstacle(blocked(role, node) for role, node in strays(session, [seat], operation_deadline()))


def resume(session: Session, role: str, reason: str, deadline: Deadline) -> tuple[str, bool]:
    """End a pause. Return the role's name, and whether it was paused. Raises PolityError."""
    role, outcome = session.who_is_meant(check_role(role), deadline=deadline)
    if answered(role, outcome, session.voter_list()).is_unused:
        raise never_held(role)
    _check_resumable(session, role, deadline)
    was_paused = False
    for seat in (*_additional_seats(session, role, 1, deadline), role):
        # Do not mark the role as released, because the paused command may still be running.
        outcome = session.recall(seat, holder=PAUSED, reason=reason or "resumed", deadline=deadline)
        tenure_or_raise(session, Purpose.RECALL, seat, outcome)
        was_paused |= outcome.verdict is Verdict.RECALLED
    if not was_paused:  # The role may have been pinned in the meantime.
        _check_resumable(session, role, deadline)
    return role, was_paused


def _settle(session: Session, seat: str) -> Tenure:
    """Have a quorum accept the tenure again, so that a pending resume cannot end it later.

    No holder has the term 0, so this recall changes nothing.
    """
    return tenure_or_raise(
        session, Purpose.RECALL, seat, session.recall(seat, term=0, final=True, deadline=operation_deadline())
    )


def _additional_seats(session: Session, role: str, seats: int, deadline: Deadline) -> list[str]:
    """Return the names of seats 2 to `seats`, and of any higher seat that has ever been used."""
    names = [seat_name(role, number) for number in range(1, MAX_SEATS + 1)]
    usable = [name for name in names if len(name.encode()) <= MAX_ROLE_BYTES]
    _, *additional = read_seats(session, role, usable, deadline).seats
    return [seat.role for seat in additional if seat.number <= seats or not seat.tenure.is_unused]
