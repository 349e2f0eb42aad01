"""Lets a waiting run sleep until one of its seats, or the queue, changes."""

from polity_cli.core.client.client import Client
from polity_cli.core.client.follow import Follower
from polity_cli.core.consensus.places import Place
from polity_cli.roles.run.frontend import Frontend
from polity_cli.roles.run.waiting.queue import OwnPlace
from polity_cli.roles.run.waiting.seats import POLL_S, Seats
from polity_cli.system.clock import monotonic


class SeatNotifications:
    """A run's subscription to changes. It refers to the queue entry, so close it when that is replaced."""

    def __init__(self, client: Client, frontend: Frontend) -> None:
        self._client = client
        self._frontend = frontend
        self._follower: Follower | None = None

    def wait(self, node: str, seats: Seats, own: OwnPlace | None, timeout_s: float) -> None:
        """Sleep until a notification concerns this run, or for at most `timeout_s`."""
        follower = self._follow(node, seats, None if own is None else own.place)
        if _may_miss_notifications(seats, own, follower):
            timeout_s = min(timeout_s, POLL_S)
        is_urgent = seats.is_local and not seats.position.ahead
        until_s = monotonic() + timeout_s
        wake_s = until_s
        while terms := follower.wait(wake_s - monotonic(), is_urgent=is_urgent):
            seats.is_served = follower.is_served
            if seats.record_notifications(terms):
                # With a hook, every local waiter sees the change, and too many would query the voters.
                is_first_here = own is not None and not seats.position.here
                if seats.queue is not None and (seats.is_served or is_first_here):
                    seats.is_outdated = True
                return
            wake_s = min(until_s, seats.vacancy_overdue_at_s())

    def close(self) -> None:
        if self._follower is not None:
            self._follower.close()
            self._follower = None

    def _follow(self, node: str, seats: Seats, place: Place | None) -> Follower:
        """Return the subscription to changes of the seats, opening it on the first call."""
        if self._follower is None:
            self._follower = self._client.follow(
                node, seats.names, self._frontend.stop, with_queue=True, place=place
            )
        return self._follower


def _may_miss_notifications(seats: Seats, own: OwnPlace | None, follower: Follower) -> bool:
    """Return whether notifications from this node's voter may fail to reach this run."""
    if not seats.is_local:
        return False
    if own and seats.queue and own.has_expired_local_waiter(seats.queue):
        return True
    return follower.is_blind
