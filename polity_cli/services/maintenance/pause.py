"""Implements `polity pause` and `polity resume`.

A role is paused while the pseudo-node PAUSED holds it. That tenure has no lease and uses no slot, so no
version of polity takes it over. A pause takes seat 1 first, and a process that acquires any other seat checks
seat 1 afterwards. The pause therefore also covers seats that have never been used.

While a pause waits for a lock on another seat, it holds only seat 1, which it releases again if it fails. A
second pause that takes the other seats therefore starts a new term of seat 1 first, to prevent that.
"""

from contextlib import closing, suppress

from polity_cli.core.client.client import Client
from polity_cli.core.client.explain import never_held
from polity_cli.core.client.role_names import answered
from polity_cli.core.client.session import Session
from polity_cli.core.consensus.operation import Purpose, Verdict
from polity_cli.core.consensus.tenure import MAX_ROLE_BYTES, MAX_SEATS, PAUSED, Tenure, check_role
from polity_cli.core.consensus.uses import Kind
from polity_cli.core.consensus.work_locks import lock_of
from polity_cli.core.operations.drains import check_unreserved
from polity_cli.core.operations.holder_kinds import ends_with_process, is_held_by_election, work_of_holder
from polity_cli.core.operations.seats import check_seats, read_seats, seat_name
from polity_cli.core.wire.report import Phase
from polity_cli.errors import BadInput, ElectionAborted, Pinned, PolityError, StillWorking
from polity_cli.hints import ITS_COMMAND, WAIT_LONGER, Hint
from polity_cli.monitoring.view.objections import objections
from polity_cli.monitoring.view.policy import Operation, ruling
from polity_cli.monitoring.view.reader import Depth, read_use_view, read_view
from polity_cli.roles.run import disk_pins, pins, reasons
from polity_cli.roles.run.handover import wait_for_runs
from polity_cli.roles.run.takeover import DeadRunDetector
from polity_cli.roles.run.work_lock import node_with_work, strays
from polity_cli.services.maintenance.holders import KeptRoles, describe_gone_holder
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
from polity_cli.services.maintenance.wording import HOW_TO_MARK_A_SERVER, LOCK_MAY_FINISH
from polity_cli.system.clock import Deadline
from polity_cli.system.shell import shell_word
from polity_cli.system.stop import Stop

_WAIT_OR_FORCE = WAIT_LONGER + Hint(
    ", or stop it now with --force", for_library=", or stop it now with force=True"
)


class Pause:
    """Pauses the first `seats` seats of `role`, and any other seat that has ever been used.

    `paused` holds the tenures of the paused seats.
    """

    def __init__(
        self, role: str, seats: int, reason: str, *, force: bool, wait_for_jobs: bool = False
    ) -> None:
        check_seats(role, seats)
        check_unreserved(role)
        self.role = role
        self.paused: dict[str, Tenure] = {}
        self.warnings: list[str] = []
        self._node = ""
        self._seats = seats
        self._reason = reason
        self._force = force
        self._wait_for_jobs = wait_for_jobs
        self._dead_runs = DeadRunDetector()
        self._kept_roles = KeptRoles()
        self._place = PausePlace()
        self._already_paused: set[str] = set()
        """The seats that another command has paused."""
        self._may_be_paused = False
        """Whether seat 1 was last seen paused, or a request to pause it has an unknown outcome."""
        self._filled_vacancy: Tenure | None = None
        """The tenure of seat 1, if this pause has taken it from no holder."""
        self._is_undoable = False
        """Whether this pause holds only seat 1, and is waiting for another seat."""

    def run(self, retry_loop: RetryLoop, client: Client) -> None:
        """Return when no command of the role runs or can start. Raises PolityError.

        If the role stays paused after an error, the hint says so.
        """
        retry_loop.until(self._prepare)
        try:
            self._acquire_seats(retry_loop, client)
            retry_loop.until(self._await_commands)
        except Pinned:
            retry_loop.until(self._release_seats)
            raise
        except BaseException as error:  # a program that uses the library may get KeyboardInterrupt
            self._undo(client)
            if isinstance(error, PolityError):
                error.hint = self._hint_after(error)
            raise

    def _acquire_seats(self, retry_loop: RetryLoop, client: Client) -> None:
        """Pause all seats.

        A busy lock is vacant for only milliseconds, which polling would miss. The pause is therefore notified
        of each release, like the waiters, and has a place in their queue.
        """
        try:
            with closing(client.follow(self._node, [self.role], Stop())) as follower:
                retry_loop.until(self._pause_seats, follower)
        finally:
            self._place.leave(client)

    def _undo(self, client: Client) -> None:
        """Release seat 1 if the pause has changed nothing else.

        A seat that was taken from a holder stays paused. A release would not give it back, and would let the
        waiters of a halted lock continue.
        """
        tenure = self._filled_vacancy
        if tenure is None or not self._is_undoable:
            return
        # The session is a new one, because those of an interrupted pause send nothing more.
        with suppress(PolityError), client.session() as session:
            outcome = session.recall(
                self.role,
                term=tenure.term,
                released=tenure.released,
                reason="the pause has failed",
                deadline=operation_deadline(),
            )
            self._may_be_paused = tenure_or_raise(session, Purpose.RECALL, self.role, outcome).is_paused

    def _hint_after(self, error: PolityError) -> str:
        """Return the error's hint, followed by what the failed pause has left behind."""
        hint = f"try again to pause {self.role}" if isinstance(error, ElectionAborted) else error.hint
        if not self._may_be_paused:
            return hint
        state = "stays paused" if self.role in self.paused else "may stay paused"
        resume_hint = f"{self.role} {state} until you run `polity resume {shell_word(self.role)}`"
        if isinstance(error, ElectionAborted) or not hint:
            return resume_hint
        return hint + f". {resume_hint}"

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
            result = ruling(
                Operation.PAUSE, objections(view, seat), force=self._force, wait_for_jobs=self._wait_for_jobs
            )
            if wait := enforce(session, view, seat, result, self.warnings):
                return Obstacle(f"{self.role} is not paused: {wait.text}", hint=WAIT_LONGER)
        return None

    def _pause_seats(self, session: Session) -> Obstacle | None:
        if obstacle := self._take(session, self.role):
            return obstacle
        others = _additional_seats(session, self.role, self._seats, operation_deadline())
        tenures = {seat: session.tenure_of(seat, deadline=operation_deadline()) for seat in others}
        unpaused = {seat: tenure for seat, tenure in tenures.items() if not tenure.is_paused}
        obstacle = first_obstacle(self._unfinished_work(session, *seat) for seat in unpaused.items())
        self._is_undoable = obstacle is not None and list(self.paused) == [self.role]
        if obstacle is not None:
            return obstacle
        if unpaused and (obstacle := self._adopt_first_seat(session)):
            return obstacle
        return first_obstacle(self._take(session, seat) for seat in others)

    def _adopt_first_seat(self, session: Session) -> Obstacle | None:
        """Start a new term of seat 1 if another pause has taken it, so that it can no longer be undone."""
        if self.role not in self._already_paused:
            return None
        return self._replace(session, self.role, self.paused[self.role], self._reason)

    def _take(self, session: Session, seat: str) -> Obstacle | None:
        """Pause one seat. Reading first saves the voters a commit for each poll of a job in progress."""
        tenure = session.tenure_of(seat, deadline=operation_deadline())
        if tenure.is_paused:
            if tenure != self.paused.get(seat):
                self._already_paused.add(seat)
                tenure = _settle(session, seat)
            return self._note_result(seat, tenure)
        self._note_result(seat, tenure)
        if tenure.is_vacant:
            return self._fill_vacancy(session, seat)
        return self._pause_held_seat(session, seat, tenure)

    def _fill_vacancy(self, session: Session, seat: str) -> Obstacle | None:
        self._may_be_paused = True
        outcome = session.elect(seat, as_node=PAUSED, reason=self._reason, deadline=operation_deadline())
        tenure = tenure_or_raise(session, Purpose.ELECT, seat, outcome)
        if outcome.verdict is Verdict.HELD:
            self._already_paused.add(seat)
        elif outcome.verdict is Verdict.WON and seat == self.role:
            self._filled_vacancy = tenure
        return self._note_result(seat, tenure)

    def _pause_held_seat(self, session: Session, seat: str, held: Tenure) -> Obstacle | None:
        """Pause a seat that a node holds, unless its work should finish first."""
        reason = self._reason
        if obstacle := self._job_or_lock(session, seat, held):
            if self._has_died(session, seat, held):
                # The cause decides whether the job is retried, so the comment must not replace it.
                reason = reasons.lease_over(held.holder) + (f": {reason}" if reason else "")
            elif not self._force:
                # Once seat 1 is paused, the waiters request no other seat.
                if seat == self.role and held.slot == held.after_slot:
                    self._place.keep(session, seat)
                return obstacle
        is_elected = is_held_by_election(session, self.role, seat, held, operation_deadline())
        obstacle = self._replace(session, seat, held, reason)
        if is_elected and obstacle is None:
            self.warnings.append(
                f"{held.holder} has lost {seat}, and after a resume the first node to ask wins it. To give "
                f"it back, run `polity resume {shell_word(self.role)} && polity elect {shell_word(seat)}` "
                f"on {held.holder}"
            )
        return obstacle

    def _unfinished_work(self, session: Session, seat: str, tenure: Tenure) -> Obstacle | None:
        """Return the obstacle that `_take` would meet, without changing anything."""
        if tenure.is_vacant or self._force or self._has_died(session, seat, tenure):
            return None
        return self._job_or_lock(session, seat, tenure)

    def _has_died(self, session: Session, seat: str, held: Tenure) -> bool:
        return self._dead_runs.has_lapsed(session, seat, held, operation_deadline())

    def _job_or_lock(self, session: Session, seat: str, held: Tenure) -> Obstacle | None:
        """Return an obstacle if the holder runs a job or a lock, rather than a service or nothing at all."""
        has_run = ends_with_process(session, seat, held, operation_deadline())
        if not (has_run or self._kept_roles.may_run_command(session, seat, held)):
            return None
        text = f"{seat} is not paused: it is still running on {held.holder}"
        if held.has_used_slot:
            return Obstacle(f"{text} (run for {held.slot})", _WAIT_OR_FORCE)
        recorded = read_use_view(session, seat, held, operation_deadline()).kind_of(seat)
        kind = work_of_holder(session, seat, held, recorded)
        if kind is Kind.SERVICE:
            return None
        if gone := describe_gone_holder(session, held):
            text = f"{seat} is not paused: {gone}"
        elif kind is Kind.LOCK:
            text += f", {LOCK_MAY_FINISH}. {HOW_TO_MARK_A_SERVER}"
        return Obstacle(text, _WAIT_OR_FORCE)

    def _replace(self, session: Session, seat: str, held: Tenure, reason: str) -> Obstacle | None:
        self._may_be_paused = True
        outcome = session.transfer(
            seat,
            PAUSED,
            term=held.term,
            if_slot=held.slot,
            anew=True,
            reason=reason,
            deadline=operation_deadline(),
        )
        tenure = tenure_or_raise(session, Purpose.TRANSFER, seat, outcome)
        if outcome.verdict is not Verdict.TRANSFERRED and tenure.is_paused:
            # Another pause came first. The next attempt has to treat the seat as that pause's.
            return Obstacle(f"{seat} is being paused by someone else", hint=WAIT_LONGER)
        return self._note_result(seat, tenure)

    def _note_result(self, seat: str, tenure: Tenure) -> Obstacle | None:
        if seat == self.role:
            self._may_be_paused = tenure.is_paused
        if not tenure.is_paused:
            self.paused.pop(seat, None)
            self._already_paused.discard(seat)
            return Obstacle(f"{seat} is not paused: it is moving between nodes", hint=WAIT_LONGER)
        self.paused[seat] = tenure
        return None

    def _await_commands(self, session: Session) -> Obstacle | None:
        if self._is_stopped_under_pin(session):
            return None
        for seat, tenure in self.paused.items():
            if obstacle := self._still_running_obstacle(session, seat, tenure):
                return obstacle
        current = {seat: session.tenure_of(seat, deadline=operation_deadline()) for seat in self.paused}
        if current == self.paused or self._is_stopped_under_pin(session):
            return None
        if all(tenure.is_paused for tenure in current.values()):  # another pause has started a new term
            self.paused = current
            return self._await_commands(session)
        self._may_be_paused = current[self.role].is_paused
        raise StillWorking(
            f"{self.role} was resumed before the pause finished",
            hint="`polity status` shows where it is running",
        )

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
    if tenure.is_pinned:
        return tenure.stands_for_pause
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
