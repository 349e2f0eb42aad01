"""Decides which state a service is in. `service_problems.py` finds the problems that follow from it."""

from polity_cli.status.crashes import is_between_tries, recent_crashes
from polity_cli.status.work import RoleFacts, SeatFacts, ServiceState
from polity_cli.view.progress import ProgressState, ServiceProgress, progress
from polity_cli.view.role_uses import HAND_OVER_S
from polity_cli.wire.report import LONGEST_START_S, Phase


class ServiceCase:
    """The facts about a service at the time `now_s`, with its seats sorted by what happens on them."""

    def __init__(self, facts: RoleFacts, now_s: float) -> None:
        self.facts = facts
        self.now_s = now_s
        self.working = [seat for seat in facts.seats if seat.is_held and not (seat.idle or seat.left_on)]
        self.stopping = [seat for seat in facts.seats if seat.left_on]
        """The seats whose work may still be on an earlier holder."""
        self.blocked = [seat for seat in self.stopping if self._is_blocked(seat)]
        self.vacant = [seat for seat in facts.seats if seat.tenure.is_vacant]
        self.unfinished = [seat for seat in self.vacant if seat.tenure.exit_code != 0]
        crashes_by_seat = [recent_crashes(seat, facts.waiting or (), now_s) for seat in facts.seats]
        self.crashes = max(crashes_by_seat, key=len)
        self._progress = [self._progress_of(seat) for seat in self.working]
        self.state = self._state()

    @property
    def seat_count(self) -> int:
        """How many nodes should run the service at once."""
        return self.facts.use.seats if self.facts.use else 1

    @property
    def is_up(self) -> bool | None:
        """Whether a holder has seen the service up. None if a holder reports nothing."""
        if any(service_progress.is_up for service_progress in self._progress):
            return True
        if any(service_progress.state is ProgressState.UNKNOWN for service_progress in self._progress):
            return None
        return False

    @property
    def stopping_on(self) -> str | None:
        """The node on which the service is still stopping, before it moves or is paused."""
        if self.state not in (ServiceState.STARTING, ServiceState.PAUSED):
            return None
        view = self.facts.view
        for seat in self.facts.seats:
            service_progress = progress(view, seat.name)
            # A node that does not report may be dead. Its successor then only waits for the fence.
            if service_progress.state is ProgressState.STOPPING and service_progress.node in view.reports:
                return service_progress.node
        return None

    def _state(self) -> ServiceState:
        seats = self.facts.seats
        if self.blocked:
            return ServiceState.DOWN
        if any(seat.idle for seat in seats):
            return ServiceState.IDLE
        if not self.working and any(seat.tenure.is_paused for seat in seats):
            return ServiceState.PAUSED
        if self._is_crashing():
            return ServiceState.CRASHING
        if self.working and all(map(_is_not_at_work, self._progress)):
            is_starting = any(
                service_progress.state is not ProgressState.STOPPED for service_progress in self._progress
            )
            return ServiceState.STARTING if is_starting else ServiceState.STOPPED
        if self.working:
            return ServiceState.RUNNING
        if self._is_changing_hands():
            return ServiceState.STARTING
        if self.unfinished:
            return ServiceState.DOWN
        return ServiceState.FINISHED

    def _is_crashing(self) -> bool:
        """Whether the service keeps failing, and keeps being tried. Otherwise it is simply down."""
        if not self.crashes:
            return False
        return bool(self.working) or any(is_between_tries(seat, self.now_s) for seat in self.vacant)

    def _is_changing_hands(self) -> bool:
        """Whether a new holder waits for the old work to stop, or a standby is about to take over."""
        if any(seat.is_held for seat in self.stopping):
            return True
        if not self.facts.waiting:
            return False
        return any(seat.left_on or seat.age_s(self.now_s) < HAND_OVER_S for seat in self.unfinished)

    def _is_blocked(self, seat: SeatFacts) -> bool:
        """Whether a stop takes too long. A supervisor that reports a stop will itself say when that is so."""
        if seat.pin or seat.left_on in self.facts.unfit:
            return True
        phases = [report.work.phase for report in self.facts.reported if report.node == seat.left_on]
        limit_s = LONGEST_START_S if Phase.STOPPING in phases else HAND_OVER_S
        return seat.age_s(self.now_s) >= limit_s

    def _progress_of(self, seat: SeatFacts) -> ServiceProgress:
        service_progress = progress(self.facts.view, seat.name)
        # The run that reports may be a standby next to a holder of an early release, which does not report.
        if service_progress.work is None and seat.tenure.is_leased and seat.age_s(self.now_s) >= HAND_OVER_S:
            return service_progress._replace(state=ProgressState.UNKNOWN)
        return service_progress


def _is_not_at_work(service_progress: ServiceProgress) -> bool:
    """Whether a holder's service is starting or stopped. Without its mount it runs, but is not up."""
    if service_progress.state is ProgressState.STOPPED:
        return service_progress.work is not None and service_progress.work.is_down
    # The holder of a `polity run` service is starting while it waits for the previous command to stop.
    return service_progress.state in (ProgressState.STARTING, ProgressState.STOPPING)
