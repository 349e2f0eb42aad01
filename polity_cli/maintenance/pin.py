"""The steps of `polity pin` and `polity unpin`. `run/pins.py` and `run/disk_pins.py` have the rules.

Each command changes the work lock, and then waits until the holder reports that it has acted on that term.
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial

from polity_cli.client.explain import never_held
from polity_cli.client.reports import read_reports
from polity_cli.client.role_names import answered
from polity_cli.client.seats import seat_name, split_seat
from polity_cli.client.session import Session
from polity_cli.consensus.operation import Purpose
from polity_cli.consensus.shell import shell_word
from polity_cli.consensus.tenure import VACANT, Tenure, check_role
from polity_cli.consensus.work_locks import lock_of
from polity_cli.errors import BadInput, PolityError, StillWorking
from polity_cli.maintenance import pin_cases
from polity_cli.maintenance.patience import Obstacle, Patience, blocked, decided, first_obstacle, soon
from polity_cli.maintenance.pin_cases import AT_WORK, WAIT_FOR_NODE, Case, supervisors_of, unpin_words
from polity_cli.run import disk_pins, pins
from polity_cli.wire.fence import Fence
from polity_cli.wire.mirrors import has_mirror
from polity_cli.wire.report import Origin, Phase, WorkReport


class Pinning:
    """Pins all seats of these roles, or all services that run. `nodes` has the node of each pinned seat.

    A named service that fails or is paused gets a disk pin, `on` that node if one is given.
    """

    def __init__(self, roles: Sequence[str], reason: str, on: str | None = None) -> None:
        self.nodes: dict[str, str] = {}
        self.disk_pins: set[str] = set()
        self.warnings: list[str] = []
        self._roles = [check_role(role) for role in roles]
        self._reason = reason
        self._on = on
        self._seats: list[str] = []
        self._left_out: dict[str, str] = {}
        """Why each of these seats needs no pin."""
        self._requested: set[str] = set()

    def run(self, patience: Patience) -> None:
        """Return when each holder has dropped its deadline. Raises PolityError."""
        patience.until(self._find_seats)
        try:
            patience.until(self._pin_all)
        except StillWorking as error:
            with suppress(PolityError):
                patience.until(self._withdraw_requests)
            if self.nodes:  # another command may rely on these pins by now
                error.hint += f". These stay pinned: {', '.join(self.nodes)}"
            raise
        patience.until(self._find_risks)

    def _find_seats(self, session: Session) -> None:
        self._roles = [_known_name(session, role) for role in self._roles]
        self._seats = _seats_of(session, self._roles)

    def _pin_all(self, session: Session) -> Obstacle | None:
        """Check every seat first, so that a refusal changes nothing."""
        self._left_out = {}
        cases = [_case_of(session, seat) for seat in self._seats if seat not in self.nodes]
        plans = [self._plan(session, case) for case in cases]
        wanted = {split_seat(seat)[0] for seat in self._seats if seat not in self._left_out}
        for role in self._roles:
            if role not in wanted:
                raise pin_cases.nothing_to_pin(role)
        if obstacle := first_obstacle(plan for plan in plans if isinstance(plan, Obstacle)):
            return obstacle
        return first_obstacle([plan() for plan in plans if callable(plan)])

    def _plan(self, session: Session, case: Case) -> Obstacle | Callable[[], Obstacle | None] | None:
        """Return what a seat waits for, or its next step, or None if it is left out. Raises StillWorking."""
        why_idle = "" if case.lock.is_pinned else pin_cases.why_idle(session, case)
        is_only_seat = case.seats == 1 and case.seat in self._roles
        if why_idle and not is_only_seat:
            self._left_out[case.seat] = why_idle
            return None
        pin_cases.check_lock_is_heeded(session, case)
        if case.lock.is_pinned:
            if self._on not in (None, case.lock.holder):
                raise pins.refusal(case.seat, pins.Pin(str(case.lock.holder)))
            return partial(self._confirm, session, case)
        if not why_idle:
            return pin_cases.obstacle_to_pin(session, case, self._on) or partial(self._pin, session, case)
        node = pin_cases.node_for_disk(session, case, self._on)
        return pin_cases.obstacle_to_request(session, case) or partial(self._request, session, case, node)

    def _pin(self, session: Session, case: Case) -> Obstacle | None:
        outcome = pins.pin(session, lock_of(case.seat), case.lock, self._reason, soon())
        lock = decided(session, Purpose.TRANSFER, case.seat, outcome)
        if not lock.is_pinned or lock.holder != case.lock.holder:
            return case.changing_hands
        return self._confirm(session, case._replace(lock=lock))

    def _request(self, session: Session, case: Case, node: str) -> Obstacle:
        seat = case.seat
        self._requested.add(seat)
        if not (disk_pins.is_request(case.role) and case.role.holder == node):
            outcome = disk_pins.request(session, seat, case.role, node, pins.logged(self._reason), soon())
            decided(session, Purpose.TRANSFER, seat, outcome)
        return Obstacle(f"{node} has not taken {seat} yet", hint=WAIT_FOR_NODE)

    def _confirm(self, session: Session, case: Case) -> Obstacle | None:
        """Note the seat as pinned, once its node has acted on the pin."""
        seat = case.seat
        node = str(case.lock.holder)
        if not _is_in_force(session, seat, case.lock):
            return Obstacle(
                f"the holder of {seat} has not confirmed the pin",
                hint=WAIT_FOR_NODE + ". Until `polity unpin`, no other node takes over",
            )
        if disk_pins.is_disk_pin(case.lock) and self._roles:
            work = _holder_report(session, seat, case.lock)
            if obstacle := _await_disk(case, work):
                return obstacle
            if work.phase != Phase.UP:
                self.disk_pins.add(seat)
        self.nodes[seat] = node
        return None

    def _withdraw_requests(self, session: Session) -> None:
        for seat in self._requested:
            role = _settled(session, seat)
            if disk_pins.is_request(role) and not _settled(session, lock_of(seat)).is_pinned:
                decided(session, Purpose.TRANSFER, seat, disk_pins.withdraw(session, seat, role, soon()))

    def _find_risks(self, session: Session) -> None:
        reports = read_reports(session, set(self.nodes.values()), fresh_s=None, deadline=soon())
        pinned = {split_seat(seat)[0] for seat in self.nodes}
        self.warnings = [
            f"{seat} {why}, and is not pinned"
            for seat, why in self._left_out.items()
            if split_seat(seat)[0] not in pinned
        ]
        for node, report in reports.items():
            for work in report.work:
                if has_mirror(work) and work.role in pinned:
                    self.warnings.append(
                        f"if {node} loses both the quorum and the other half of its mirror, the writes of "
                        f"{work.role} freeze until one of them is back"
                    )
                if work.fence == Fence.WATCHDOG and work.phase in AT_WORK and not work.is_pinned:
                    self.warnings.append(f"{work.role} is not pinned, and its fence can still reset {node}")
                elif work.phase == Phase.STARTING and work.role in pinned - self.disk_pins:
                    unit = work.missing_layer or work.role
                    self.warnings.append(
                        f"{unit} is not up on {node}, and under the pin polity starts nothing"
                    )


def _await_disk(case: Case, work: WorkReport) -> Obstacle | None:
    """Return an obstacle until all mounts are there. Raises StillWorking, and leaves the pin for a repair."""
    node = case.lock.holder
    if work.lock_term != case.lock.term:
        return case.changing_hands
    if not work.missing_layer:
        return None
    text = f"{case.seat} is pinned to {node}, but {work.missing_layer} is not up"
    if not work.is_down:
        return Obstacle(f"{text} yet", hint=WAIT_FOR_NODE)
    raise StillWorking(
        text,
        hint=f"see `systemctl status {shell_word(work.missing_layer)}` on {node}. No other node has the disk "
        f"until `{unpin_words(case.seat)}`, so you can repair it there, and start that unit",
    )


class Unpinning:
    """Ends the pins of these roles, or all pins. `nodes` has the node of each seat that was pinned."""

    def __init__(self, roles: Sequence[str]) -> None:
        self.nodes: dict[str, str] = {}
        self._roles = [check_role(role) for role in roles]
        self.paused: set[str] = set()
        """The seats that have returned to their pause."""
        self._open: list[str] = []

    def run(self, patience: Patience) -> None:
        """Return when each holder has its deadline again. Raises PolityError."""
        patience.until(self._find_seats)
        patience.until(self._unpin_all)

    def _find_seats(self, session: Session) -> None:
        self._open = _seats_of(session, [_known_name(session, role) for role in self._roles])

    def _unpin_all(self, session: Session) -> Obstacle | None:
        obstacles = {seat: self._unpin(session, seat) for seat in self._open}
        self._open = [seat for seat, obstacle in obstacles.items() if obstacle]
        return first_obstacle(obstacles.values())

    def _unpin(self, session: Session, seat: str) -> Obstacle | None:
        """End a request, restore a pause, and end the pin. In this order, no service starts in between."""
        changing_hands = Obstacle(f"{seat} is changing hands", hint=WAIT_FOR_NODE)
        role = _settled(session, seat)
        if disk_pins.is_request(role):
            self.nodes[seat] = str(role.holder)
            role = decided(session, Purpose.TRANSFER, seat, disk_pins.withdraw(session, seat, role, soon()))
            if disk_pins.is_request(role):
                return changing_hands
        name = lock_of(seat)
        lock = _settled(session, name)
        if disk_pins.suspends_pause(lock) and not role.is_paused:
            outcome = disk_pins.restore_pause(session, seat, role, soon())
            role = decided(session, Purpose.TRANSFER, seat, outcome)
            if not role.is_paused:
                return changing_hands
        if lock.is_pinned:
            self.nodes[seat] = str(lock.holder)
            lock = decided(session, Purpose.TRANSFER, seat, pins.unpin(session, name, lock, soon()))
        if role.is_paused:
            self.paused.add(seat)
        return None if lock.is_vacant else self._await_holder(session, seat, lock)

    def _await_holder(self, session: Session, seat: str, lock: Tenure) -> Obstacle | None:
        work = _holder_report(session, seat, lock)
        if not lock.is_pinned and work.lock_term == lock.term:
            return None
        if work.is_pinned or lock.ends_pin:
            self.nodes[seat] = str(lock.holder)  # an earlier command may have begun this
        if self.nodes.get(seat) != lock.holder:
            return None
        if work.phase in (Phase.STOPPING, Phase.BLOCKED):
            return blocked(seat, str(lock.holder))
        return Obstacle(
            f"{lock.holder} has not confirmed that the pin of {seat} is over",
            hint=f"run `polity doctor` there. If {lock.holder} is dead, the role is blocked, and "
            f"`polity service unblock {shell_word(seat)}` says what to do",
        )


def _known_name(session: Session, role: str) -> str:
    """Return the name that the voters know. The name of a seat means its role."""
    name, outcome = session.who_is_meant(role, deadline=soon())
    if answered(name, outcome, session.electorate()).is_unused:
        raise never_held(name)
    if session.tenure_of(lock_of(name), deadline=soon()).is_unused and not supervisors_of(session, name):
        raise BadInput(
            f"{name} has no work lock, so it cannot be pinned",
            hint="only a service of `polity service add` has one, once it has run with this version",
        )
    return split_seat(name)[0]


def _seats_of(session: Session, roles: Sequence[str]) -> list[str]:
    """Return the seats of these roles, or else of all ties. Before its first start, a seat has no lock."""
    tenures = session.holders(deadline=soon())
    seats = {seat for seat in tenures if not tenures.get(lock_of(seat), VACANT).is_vacant}
    seats |= {seat for seat, role in tenures.items() if lock_of(seat) in tenures and not role.is_vacant}
    for report in read_reports(session, roles=roles or None, fresh_s=None, deadline=soon()).values():
        for work in report.work:
            if work.origin == Origin.TIE and work.is_running:
                seats.update(seat_name(work.role, number + 1) for number in range(work.seats))
    return sorted({*roles, *(seat for seat in seats if not roles or split_seat(seat)[0] in roles)})


def _case_of(session: Session, seat: str) -> Case:
    role = session.tenure_of(seat, deadline=soon())
    return Case(seat, role, _settled(session, lock_of(seat)), supervisors_of(session, seat))


def _is_in_force(session: Session, seat: str, lock: Tenure) -> bool:
    return _holder_report(session, seat, lock).lock_term == lock.term


def _holder_report(session: Session, seat: str, lock: Tenure) -> WorkReport:
    node = str(lock.holder)
    return supervisors_of(session, seat, [node]).get(node, WorkReport())


def _settled(session: Session, name: str) -> Tenure:
    """Have a quorum accept the tenure again, so that no command whose outcome is unknown ends it.

    No holder has the term 0, so this recall changes nothing.
    """
    with session.changing_work_locks():
        outcome = session.recall(name, term=0, final=True, deadline=soon())
    return decided(session, Purpose.RECALL, name, outcome)
