"""Implements `polity pin` and `polity unpin`, following the rules in `roles/run/pins.py` and
`roles/run/disk_pins.py`.

Each command changes the work lock, and then waits until the holder reports that it has acted on that term.
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from functools import partial

from polity_cli.core.client.explain import never_held
from polity_cli.core.client.role_names import answered
from polity_cli.core.client.session import Session
from polity_cli.core.consensus.operation import Purpose
from polity_cli.core.consensus.tenure import Tenure, check_role
from polity_cli.core.consensus.work_locks import lock_of
from polity_cli.core.operations.active_roles import read_active
from polity_cli.core.operations.reports import read_reports
from polity_cli.core.operations.seats import seat_name, split_seat
from polity_cli.core.wire.fence import Fence
from polity_cli.core.wire.mirrors import has_mirror
from polity_cli.core.wire.report import Origin, Phase
from polity_cli.errors import BadInput, PolityError, StillWorking
from polity_cli.hints import WAIT_LONGER
from polity_cli.monitoring.view.objections import Concern, objections
from polity_cli.monitoring.view.policy import Operation, ruling
from polity_cli.monitoring.view.reader import Depth, read_view
from polity_cli.roles.run import disk_pins, pins
from polity_cli.roles.run.work_lock import is_in_use, node_with_work
from polity_cli.services.maintenance import pin_cases
from polity_cli.services.maintenance.pin_cases import WAIT_FOR_NODE_HINT, Case, seat_moving_obstacle
from polity_cli.services.maintenance.refusals import enforce
from polity_cli.services.maintenance.retry_loop import (
    Obstacle,
    RetryLoop,
    blocked,
    first_obstacle,
    operation_deadline,
    tenure_or_raise,
)
from polity_cli.system.shell import shell_word


class Pinning:
    """Pins all seats of `roles`, or all running services. `nodes` maps each pinned seat to its node.

    A service in `roles` that is down gets a disk pin, on the node `on` if that is given.
    """

    def __init__(
        self, roles: Sequence[str], reason: str, on: str | None = None, *, no_start: bool = False
    ) -> None:
        self.nodes: dict[str, str] = {}
        self.disk_pins: set[str] = set()
        """The seats whose disk was seen mounted with no service running."""
        self.no_start_pins: set[str] = set()
        """The seats whose pin blocks all starts."""
        self.warnings: list[str] = []
        self._no_start = no_start
        self._roles = [check_role(role) for role in roles]
        self._reason = reason
        self._target_node = on
        self._seats: list[str] = []
        self._skipped: dict[str, str] = {}
        """The seats that need no pin, each with the reason."""
        self._requested: set[str] = set()
        self._unhealthy: set[str] = set()
        """The seats that were not up when they were pinned. Health checks cannot show this afterwards."""

    def run(self, retry_loop: RetryLoop) -> None:
        """Pin the seats, and wait until each holder has suspended its stop deadline. Raises PolityError."""
        retry_loop.until(self._find_seats)
        try:
            retry_loop.until(self._pin_all)
        except StillWorking as error:
            with suppress(PolityError):
                retry_loop.until(self._withdraw_requests)
            if self.nodes:  # another command may rely on these pins by now
                error.hint += f". These stay pinned: {', '.join(self.nodes)}"
            raise
        retry_loop.until(self._add_risk_warnings)

    def _find_seats(self, session: Session) -> None:
        self._roles = [_known_name(session, role) for role in self._roles]
        self._seats = _seats_of(session, self._roles)

    def _pin_all(self, session: Session) -> Obstacle | None:
        """Pin all seats. They are all checked first, so that a refusal changes nothing."""
        self._skipped = {}
        cases = _read_cases(session, [seat for seat in self._seats if seat not in self.nodes])
        plans = [self._plan(session, case) for case in cases]
        wanted = {split_seat(seat)[0] for seat in self._seats if seat not in self._skipped}
        for role in self._roles:
            if role not in wanted:
                raise pin_cases.nothing_to_pin_error(role)
        if obstacle := first_obstacle(plan for plan in plans if isinstance(plan, Obstacle)):
            return obstacle
        return first_obstacle([plan() for plan in plans if callable(plan)])

    def _plan(self, session: Session, case: Case) -> Obstacle | Callable[[], Obstacle | None] | None:
        """Return a seat's obstacle, its next step, or None if it is skipped. Raises StillWorking."""
        why_idle = "" if case.lock.is_pinned else pin_cases.why_idle(case)
        is_only_seat = case.seats == 1 and case.seat in self._roles
        if why_idle and not is_only_seat:
            self._skipped[case.seat] = why_idle
            return None
        pin_cases.check_standbys_use_work_lock(case)
        if self._no_start:
            pin_cases.check_can_block_starts(case)
        if case.lock.is_pinned:
            if self._target_node not in (None, case.lock.holder):
                raise pins.refusal(case.seat, pins.Pin(str(case.lock.holder)))
            if obstacle := self._apply_policy(session, case):
                return obstacle
            if self._no_start and pin_cases.is_in_force(case) and not disk_pins.blocks_starts(case.lock):
                pin_cases.check_service_is_off(case)
                return partial(self._block_starts, session, case)
            return partial(self._confirm, case)
        if not why_idle:
            obstacle = _obstacle_to_pin(session, case, self._target_node)
            if obstacle is None and self._no_start:
                raise pin_cases.no_start_while_running_error(case)
            return obstacle or self._apply_policy(session, case) or partial(self._pin, session, case)
        node = pin_cases.node_for_disk(case, self._target_node, session.node)
        return self._obstacle_to_request(session, case, node) or partial(
            self._request_disk_pin, session, case, node
        )

    def _obstacle_to_request(self, session: Session, case: Case, node: str) -> Obstacle | None:
        """Return what a disk pin must wait for, such as a service that may still be running on some node."""
        if previous := node_with_work(session, lock_of(case.seat), case.lock, operation_deadline()):
            return blocked(case.seat, previous)
        return self._apply_policy(session, case, node)

    def _apply_policy(self, session: Session, case: Case, disk_node: str | None = None) -> Obstacle | None:
        """Enforce the objections to a pin, or to a disk pin on `disk_node`."""
        all_objections = objections(case.view, case.seat)
        if disk_node is None:
            result = ruling(Operation.PIN, all_objections)
        else:
            result = ruling(
                Operation.DISK_PIN, all_objections + pin_cases.objections_to_node(case, disk_node)
            )
        wait = enforce(session, case.view, case.seat, result, self.warnings)
        if wait is None:
            return None
        if wait.concern is Concern.BLOCKED:
            return blocked(case.seat, wait.node)
        return Obstacle(wait.text, hint=WAIT_LONGER)

    def _pin(self, session: Session, case: Case) -> Obstacle | None:
        if not case.progress.is_up:
            self._unhealthy.add(case.seat)
        outcome = pins.pin(session, lock_of(case.seat), case.lock, self._reason, operation_deadline())
        lock = tenure_or_raise(session, Purpose.TRANSFER, case.seat, outcome)
        if not lock.is_pinned or lock.holder != case.lock.holder:
            return seat_moving_obstacle(case.seat)
        return self._confirm(_read_holder(session, case.seat, case.role, lock)._replace(log=case.log))

    def _block_starts(self, session: Session, case: Case) -> Obstacle:
        """Add --no-start to an existing pin. Unpinning it first would start the service."""
        seat = case.seat
        earlier = pins.pin_in(session, seat, case.lock, operation_deadline())
        reason = self._reason or (earlier.reason if earlier else "")
        mark = disk_pins.no_start_mark(case.lock)
        tenure_or_raise(
            session,
            Purpose.TRANSFER,
            seat,
            pins.pin(session, lock_of(seat), case.lock, reason, operation_deadline(), mark=mark),
        )
        return Obstacle(
            f"{case.lock.holder} has not confirmed --no-start for {seat}", hint=WAIT_FOR_NODE_HINT
        )

    def _request_disk_pin(self, session: Session, case: Case, node: str) -> Obstacle:
        seat = case.seat
        self._requested.add(seat)
        if not (case.role.is_pinned and case.role.holder == node):
            outcome = disk_pins.request(
                session,
                seat,
                case.role,
                node,
                pins.logged(self._reason),
                operation_deadline(),
                no_start=self._no_start,
            )
            tenure_or_raise(session, Purpose.TRANSFER, seat, outcome)
        return Obstacle(f"{node} has not acquired {seat} yet", hint=WAIT_FOR_NODE_HINT)

    def _confirm(self, case: Case) -> Obstacle | None:
        """Record the seat as pinned once its node reports the state that the command's options require."""
        seat = case.seat
        if not pin_cases.is_in_force(case):
            return Obstacle(
                f"the holder of {seat} has not confirmed the pin",
                hint=WAIT_FOR_NODE_HINT + ". No other node can take over until you run `polity unpin`",
            )
        is_for_repair = seat in self._roles and pin_cases.is_for_repair(case, self._target_node)
        if is_for_repair:
            pin_cases.check_service_is_off(case)
        if is_for_repair or (seat in self._roles and disk_pins.is_disk_pin(case.lock)):
            if obstacle := pin_cases.obstacle_to_disk(case):
                return obstacle
            if not (case.progress.is_up or pin_cases.running_service(case)):
                self.disk_pins.add(seat)
        if case.holder_report.blocks_starts:
            self.no_start_pins.add(seat)
            if not self._no_start:
                self.warnings.append(
                    f"{seat} was already pinned with --no-start. If a backup script set that pin, "
                    f"it will unpin {seat} when it finishes"
                )
        elif seat in self.disk_pins and (starters := case.holder_report.started_by):
            self.warnings.append(
                f"{', '.join(starters)} can start {seat} on {case.lock.holder} while you work on its data. "
                f"To block all starts, run `polity pin --no-start {shell_word(seat)}`"
            )
        if seat not in self.disk_pins:
            self.warnings.extend(self._state_warnings(case))
        self.nodes[seat] = str(case.lock.holder)
        return None

    def _state_warnings(self, case: Case) -> Iterator[str]:
        """Warn if the user may expect a pinned service to be up and it is not, or the other way round."""
        node = case.lock.holder
        if not case.progress.is_up:
            unit = case.holder_report.missing_layer or case.seat
            yield f"{unit} is not up on {node}, and polity will not start it while it is pinned"
        is_failing = case.seat in self._unhealthy or pin_cases.keeps_failing(case)
        may_expect_disk = is_failing or self._target_node or disk_pins.is_disk_pin(case.lock)
        if may_expect_disk and (unit := pin_cases.running_service(case)):
            yield (
                f"{unit} is still running on {node}. Before you work on its data, "
                f"run `systemctl stop {shell_word(unit)}` there"
            )

    def _withdraw_requests(self, session: Session) -> None:
        for seat in self._requested:
            role = _finalize_tenure(session, seat)
            if role.is_pinned and not _finalize_tenure(session, lock_of(seat)).is_pinned:
                tenure_or_raise(
                    session,
                    Purpose.TRANSFER,
                    seat,
                    disk_pins.withdraw(session, seat, role, operation_deadline()),
                )

    def _add_risk_warnings(self, session: Session) -> None:
        reports = read_reports(session, set(self.nodes.values()), fresh_s=None, deadline=operation_deadline())
        pinned = {split_seat(seat)[0] for seat in self.nodes}
        self.warnings += [
            f"{seat} {why}, and is not pinned"
            for seat, why in self._skipped.items()
            if split_seat(seat)[0] not in pinned
        ]
        for node, report in reports.items():
            for work in report.work:
                if has_mirror(work) and work.role in pinned:
                    self.warnings.append(
                        f"if {node} loses contact with both the voters and the other DRBD node, {work.role} "
                        "cannot write until one of them is back"
                    )
                is_armed = work.fence == Fence.WATCHDOG and work.phase in (Phase.STARTING, Phase.UP)
                if is_armed and not work.is_pinned:
                    self.warnings.append(f"{work.role} is not pinned, so its watchdog can still reset {node}")


def _obstacle_to_pin(session: Session, case: Case, on: str | None) -> Obstacle | None:
    """Return what the pin of a running service must wait for. The voters must confirm its node's lease."""
    if obstacle := pin_cases.obstacle_to_pin(case, on):
        return obstacle
    return (
        None
        if is_in_use(session, lock_of(case.seat), case.lock, operation_deadline())
        else seat_moving_obstacle(case.seat)
    )


class Unpinning:
    """Removes the pins of `roles`, or all pins. `nodes` maps each seat that was pinned to its node."""

    def __init__(self, roles: Sequence[str]) -> None:
        self.nodes: dict[str, str] = {}
        self._roles = [check_role(role) for role in roles]
        self.paused: set[str] = set()
        """The seats that are paused again after their pin was removed."""
        self.warnings: list[str] = []
        self._pending_seats: list[str] = []

    def run(self, retry_loop: RetryLoop) -> None:
        """Unpin the seats, and wait until each holder has a stop deadline again. Raises PolityError."""
        retry_loop.until(self._find_seats)
        retry_loop.until(self._unpin_all)

    def _find_seats(self, session: Session) -> None:
        self._pending_seats = _seats_of(session, [_known_name(session, role) for role in self._roles])

    def _unpin_all(self, session: Session) -> Obstacle | None:
        obstacles = {seat: self._unpin(session, seat) for seat in self._pending_seats}
        self._pending_seats = [seat for seat, obstacle in obstacles.items() if obstacle]
        return first_obstacle(obstacles.values())

    def _unpin(self, session: Session, seat: str) -> Obstacle | None:
        """Withdraw any disk pin request, restore any pause, and then remove the pin.

        This order ensures that the service cannot start between the steps.
        """
        if not self._roles and disk_pins.blocks_starts(
            session.tenure_of(lock_of(seat), deadline=operation_deadline())
        ):
            self.warnings.append(
                f"{seat} stays pinned, because it was pinned with --no-start. "
                f"When the work on its data is finished, run `{pin_cases.unpin_command(seat)}`"
            )
            return None
        role = _finalize_tenure(session, seat)
        if role.is_pinned:
            self.nodes[seat] = str(role.holder)
            role = tenure_or_raise(
                session, Purpose.TRANSFER, seat, disk_pins.withdraw(session, seat, role, operation_deadline())
            )
            if role.is_pinned:
                return seat_moving_obstacle(seat)
        name = lock_of(seat)
        lock = _finalize_tenure(session, name)
        if disk_pins.suspends_pause(lock) and not role.is_paused:
            outcome = disk_pins.restore_pause(session, seat, role, operation_deadline())
            role = tenure_or_raise(session, Purpose.TRANSFER, seat, outcome)
            if not role.is_paused:
                return seat_moving_obstacle(seat)
        if lock.is_pinned:
            self.nodes[seat] = str(lock.holder)
            lock = tenure_or_raise(
                session, Purpose.TRANSFER, seat, pins.unpin(session, name, lock, operation_deadline())
            )
        if role.is_paused:
            self.paused.add(seat)
        return None if lock.is_vacant else self._await_holder(_read_holder(session, seat, role, lock))

    def _await_holder(self, case: Case) -> Obstacle | None:
        seat = case.seat
        lock = case.lock
        work = case.holder_report
        if not lock.is_pinned and pin_cases.is_in_force(case):
            is_affected = bool(self._roles) or seat in self.nodes
            if (
                is_affected
                and (warning := pin_cases.still_down_warning(case))
                and warning not in self.warnings
            ):
                self.warnings.append(warning)
            return None
        if work.is_pinned or lock.ends_pin:
            self.nodes[seat] = str(lock.holder)  # An earlier command may have started to unpin the seat.
        if self.nodes.get(seat) != lock.holder:
            return None
        if work.phase in (Phase.STOPPING, Phase.BLOCKED):
            return blocked(seat, str(lock.holder))
        return Obstacle(
            f"{lock.holder} has not confirmed that {seat} is unpinned",
            hint=f"run `polity doctor` there. If {lock.holder} is down, the role is blocked; run `polity "
            f"service unblock {shell_word(seat)}` for instructions",
        )


def _known_name(session: Session, role: str) -> str:
    """Return the role's name as the voters know it. A seat name resolves to its role."""
    name, outcome = session.who_is_meant(role, deadline=operation_deadline())
    if answered(name, outcome, session.voter_list()).is_unused:
        raise never_held(name)
    if session.tenure_of(lock_of(name), deadline=operation_deadline()).is_unused and not _has_supervisor(
        session, name
    ):
        raise BadInput(
            f"{name} cannot be pinned, because it has never run as a managed service",
            hint="you can only pin a service that was set up with `polity service add`, and has run",
        )
    return split_seat(name)[0]


def _has_supervisor(session: Session, seat: str) -> bool:
    view = read_view(session, [seat], depth=Depth.PROGRESS, all_nodes=True)
    return bool(Case(view, seat).supervisors)


def _seats_of(session: Session, roles: Sequence[str]) -> list[str]:
    """Return the seats of these roles, or of all managed services. A seat has no lock until it starts."""
    tenures = read_active(session, operation_deadline())
    view = read_view(session, roles or None, depth=Depth.PROGRESS, all_nodes=True, registers=tenures)
    seats = {seat for seat in tenures if not view.lock(seat).is_vacant}
    seats |= {seat for seat, role in tenures.items() if lock_of(seat) in tenures and not role.is_vacant}
    for report in view.reports.values():
        for work in report.work:
            if work.origin == Origin.TIE and work.is_running:
                seats.update(seat_name(work.role, number + 1) for number in range(work.seats))
    return sorted({*roles, *(seat for seat in seats if not roles or split_seat(seat)[0] in roles)})


def _read_cases(session: Session, seats: Sequence[str]) -> list[Case]:
    """Return a `Case` for each seat, from one view whose work locks were confirmed by `_finalize_tenure`."""
    registers = read_active(session, operation_deadline())
    logs = {}
    for seat in seats:
        registers[seat] = session.tenure_of(seat, deadline=operation_deadline())
        registers[lock_of(seat)] = _finalize_tenure(session, lock_of(seat))
        logs[seat] = session.tenures(seat, current=registers[seat], deadline=operation_deadline())
    view = read_view(session, seats, all_nodes=True, registers=registers)
    return [Case(view, seat, logs[seat]) for seat in seats]


def _read_holder(session: Session, seat: str, role: Tenure, lock: Tenure) -> Case:
    """Read the holder's report after a change of the work lock."""
    registers = {seat: role, lock_of(seat): lock}
    return Case(read_view(session, [seat], depth=Depth.PROGRESS, registers=registers), seat)


def _finalize_tenure(session: Session, name: str) -> Tenure:
    """Have a quorum accept the tenure again, so that a pending operation cannot end it later.

    No holder has the term 0, so this recall changes nothing.
    """
    with session.changing_work_locks():
        outcome = session.recall(name, term=0, final=True, deadline=operation_deadline())
    return tenure_or_raise(session, Purpose.RECALL, name, outcome)
