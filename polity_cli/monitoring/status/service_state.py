"""Decides which state a service is in. `service_problems.py` finds the problems that follow from it."""

from polity_cli.core.wire.report import LONGEST_START_S, Phase
from polity_cli.monitoring.status.crashes import is_between_tries, recent_crashes
from polity_cli.monitoring.status.work import RoleFacts, SeatFacts, ServiceState
from polity_cli.monitoring.view.progress import ProgressState, ServiceProgress, progress
from polity_cli.monitoring.view.role_uses import HAND_OVER_S


class ServiceCase:
    """The facts about a service at the time `now_s`, with its seats grouped by state."""

    def __init__(self, facts: RoleFacts, now_s: float) -> None:
        self.facts = facts
        self.now_s = now_s
        self.working = [seat for seat in facts.seats if seat.is_held and not (seat.idle or seat.left_on)]
        self.stopping = [seat for seat in facts.seats if seat.left_on]
        """The seats whose service may still be running on a previous holder."""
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
        if self.working and all(map(_is_starting_or_stopped, self._progress)):
            is_starting = any(
                service_progress.state is not ProgressState.STOPPED for service_progress in self._progress
            )
            return ServiceState.STARTING if is_starting else ServiceState.STOPPED
        if self.working:
            return ServiceState.RUNNING
        if self._is_moving():
            return ServiceState.STARTING
        if self.unfinished:
            return ServiceState.DOWN
        return ServiceState.FINISHED

    def _is_crashing(self) -> bool:
        """Return whether the service keeps failing and is still being restarted, rather than simply down."""
        if not self.crashes:
            return False
        return bool(self.working) or any(is_between_tries(seat, self.now_s) for seat in self.vacant)

    def _is_moving(self) -> bool:
        """Return whether a new holder is waiting for the old one to stop, or a standby is taking over."""
        if any(seat.is_held for seat in self.stopping):
            return True
        if not self.facts.waiting:
            return False
        return any(seat.left_on or seat.age_s(self.now_s) < HAND_OVER_S for seat in self.unfinished)

    def _is_blocked(self, seat: SeatFacts) -> bool:
        """Return whether the previous holder is taking too long to stop the service.

        A supervisor that reports a stop in progress gets more time, because it reports an overdue stop
        itself.
        """
        if seat.pin or seat.left_on in self.facts.unfit:
            return True
        phases = [report.work.phase for report in self.facts.reported if report.node == seat.left_on]
        limit_s = LONGEST_START_S if Phase.STOPPING in phases else HAND_OVER_S
        return seat.age_s(self.now_s) >= limit_s

    def _progress_of(self, seat: SeatFacts) -> ServiceProgress:
        service_progress = progress(self.facts.view, seat.name)
        # The node's report may come from a standby, while the holder's has not arrived.
        if (
            service_progress.work is None
            and seat.tenure.kind.expires
            and seat.age_s(self.now_s) >= HAND_OVER_S
        ):
            return service_progress._replace(state=ProgressState.UNKNOWN)
        return service_progress


def _is_starting_or_stopped(service_progress: ServiceProgress) -> bool:
    """Return whether a holder's service is starting or stopped.

    A service that is running without its mount is neither, although it is not up.
    """
    if service_progress.state is ProgressState.STOPPED:
        return service_progress.work is not None and service_progress.work.is_down
    # The holder of a `polity run` service is starting while it waits for the previous command to stop.
    return service_progress.state in (ProgressState.STARTING, ProgressState.STOPPING)
