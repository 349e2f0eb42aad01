"""The steps of `polity pin` and `polity unpin`. `run/pins.py` has the rule.

Each command changes the work lock, and then waits until the holder reports that it has acted on that term.
"""

from collections.abc import Iterator, Sequence

from polity_cli.client.explain import never_held
from polity_cli.client.reports import read_reports
from polity_cli.client.role_names import answered
from polity_cli.client.seats import split_seat
from polity_cli.client.session import Session
from polity_cli.consensus.operation import Purpose
from polity_cli.consensus.shell import shell_word
from polity_cli.consensus.tenure import Tenure, check_role
from polity_cli.consensus.work_locks import lock_of
from polity_cli.errors import BadInput, StillWorking
from polity_cli.maintenance.patience import Obstacle, Patience, decided, first_obstacle, soon
from polity_cli.run import pins
from polity_cli.run.work_lock import is_in_use
from polity_cli.wire.report import NodeReport, Phase, WorkReport

_AT_WORK = (Phase.STARTING, Phase.UP)
_WAIT_LONGER = "wait longer with --timeout; `polity status` shows what the node does"


class Pinning:
    """Pins all seats of these roles, or all services that run. `nodes` has the node of each pinned seat."""

    def __init__(self, roles: Sequence[str], reason: str) -> None:
        self.nodes: dict[str, str] = {}
        self.warnings: list[str] = []
        self._roles = [check_role(role) for role in roles]
        self._reason = reason
        self._seats: list[str] = []

    def run(self, patience: Patience) -> None:
        """Return when each holder has dropped its deadline. Raises PolityError."""
        patience.until(self._check_all)
        patience.until(self._pin_all)
        patience.until(self._find_risks)

    def _check_all(self, session: Session) -> Obstacle | None:
        """Check every seat first, so that a refusal changes nothing."""
        roles = [_known_name(session, role) for role in self._roles]
        locks = _locks_of(session, roles)
        self._seats = [seat for seat, lock in locks.items() if not lock.is_vacant]
        running = {split_seat(seat)[0] for seat in self._seats}
        for role in roles:
            if role not in running:
                raise StillWorking(
                    f"{role} runs on no node, so there is nothing to pin", hint="`polity status` says why"
                )
        for seat in self._seats:
            if obstacle := _obstacle_to_pin(session, seat, locks[seat]):
                return obstacle
        return None

    def _pin_all(self, session: Session) -> Obstacle | None:
        obstacles = [self._pin(session, seat) for seat in self._seats if seat not in self.nodes]
        return first_obstacle(obstacles)

    def _pin(self, session: Session, seat: str) -> Obstacle | None:
        name = lock_of(seat)
        lock = _settled(session, name)
        if not lock.is_pinned:
            if obstacle := _obstacle_to_pin(session, seat, lock):
                return obstacle
            lock = decided(
                session, Purpose.TRANSFER, seat, pins.pin(session, name, lock, self._reason, soon())
            )
        if not (lock.is_pinned and _is_in_force(session, seat, lock)):
            return Obstacle(
                f"the holder of {seat} has not confirmed the pin",
                hint=f"{_WAIT_LONGER}. Until `polity unpin`, no other node takes over",
            )
        self.nodes[seat] = str(lock.holder)
        return None

    def _find_risks(self, session: Session) -> None:
        reports = read_reports(session, set(self.nodes.values()), fresh_s=None, deadline=soon())
        self.warnings = [
            f"{work.role} is not pinned, and its fence can still reset {node}"
            for node, report in reports.items()
            for work in report.work
            if work.fence == "watchdog" and work.phase in _AT_WORK and not work.is_pinned
        ]


class Unpinning:
    """Ends the pins of these roles, or all pins. `nodes` has the node of each seat that was pinned."""

    def __init__(self, roles: Sequence[str]) -> None:
        self.nodes: dict[str, str] = {}
        self._roles = [check_role(role) for role in roles]
        self._open: list[str] = []

    def run(self, patience: Patience) -> None:
        """Return when each holder has its deadline again. Raises PolityError."""
        patience.until(self._find_seats)
        patience.until(self._unpin_all)

    def _find_seats(self, session: Session) -> None:
        self._open = list(_locks_of(session, [_known_name(session, role) for role in self._roles]))

    def _unpin_all(self, session: Session) -> Obstacle | None:
        obstacles = {seat: self._unpin(session, seat) for seat in self._open}
        self._open = [seat for seat, obstacle in obstacles.items() if obstacle]
        return first_obstacle(obstacles.values())

    def _unpin(self, session: Session, seat: str) -> Obstacle | None:
        name = lock_of(seat)
        lock = _settled(session, name)
        if lock.is_pinned:
            self.nodes[seat] = str(lock.holder)
            lock = decided(session, Purpose.TRANSFER, seat, pins.unpin(session, name, lock, soon()))
        if lock.is_vacant:
            return None
        reports = list(_holder_reports(session, seat, lock))
        if any(work.is_pinned for work in reports):
            self.nodes[seat] = str(lock.holder)  # an earlier command may have begun this
        if self.nodes.get(seat) != lock.holder:
            return None
        if not lock.is_pinned and any(work.lock_term == lock.term for work in reports):
            return None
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
    if session.tenure_of(lock_of(name), deadline=soon()).is_unused:
        raise BadInput(
            f"{name} has no work lock, so it cannot be pinned",
            hint="only a service of `polity service add` has one, once it has run with this version",
        )
    return split_seat(name)[0]


def _locks_of(session: Session, roles: Sequence[str]) -> dict[str, Tenure]:
    """Return the work lock of each seat that has one, of these roles or else of all."""
    tenures = session.holders(deadline=soon())
    return {
        seat: tenures[lock_of(seat)]
        for seat in tenures
        if lock_of(seat) in tenures and (not roles or split_seat(seat)[0] in roles)
    }


def _obstacle_to_pin(session: Session, seat: str, lock: Tenure) -> Obstacle | None:
    """Return what a pin must wait for. Raises StillWorking if waiting would not help."""
    if lock.holder is None:
        return Obstacle(f"{seat} is changing hands", hint=_WAIT_LONGER)
    others = pins.contenders(session, seat, soon()) - {lock.holder}
    if ignorers := pins.lock_ignorers(session, seat, others, soon()):
        raise StillWorking(
            f"{seat} cannot be pinned: {', '.join(ignorers)} might start it in spite of a pin",
            hint="each node that stands by needs `polity service add`, a current version and a running agent",
        )
    if lock.is_pinned:
        return None
    reports = list(_holder_reports(session, seat, lock))
    if not reports:
        return Obstacle(
            f"{lock.holder} does not report on {seat}", hint="a pin needs `polity agent` on the holder"
        )
    if not all(work.can_reload for work in reports):
        raise StillWorking(
            f"{seat} cannot be pinned: its supervisor on {lock.holder} is of an earlier version",
            hint=f"upgrade polity on {lock.holder}; `polity service reload` there names the next step",
        )
    has_role = session.tenure_of(seat, deadline=soon()).holder == lock.holder
    is_at_work = any(work.phase in _AT_WORK for work in reports)
    if not (has_role and is_at_work and is_in_use(session, lock_of(seat), lock, soon())):
        return Obstacle(f"{seat} is changing hands", hint=_WAIT_LONGER)
    return None


def _is_in_force(session: Session, seat: str, lock: Tenure) -> bool:
    return any(work.lock_term == lock.term for work in _holder_reports(session, seat, lock))


def _holder_reports(session: Session, seat: str, lock: Tenure) -> Iterator[WorkReport]:
    node = str(lock.holder)
    reports = read_reports(session, [node], roles=[seat, split_seat(seat)[0]], fresh_s=None, deadline=soon())
    return (work for work in reports.get(node, NodeReport()).work if work.is_running)


def _settled(session: Session, name: str) -> Tenure:
    """Have a quorum accept the lock's tenure again, so that no command whose outcome is unknown ends it.

    No holder has the term 0, so this recall changes nothing.
    """
    with session.changing_work_locks():
        outcome = session.recall(name, term=0, final=True, deadline=soon())
    return decided(session, Purpose.RECALL, name, outcome)
