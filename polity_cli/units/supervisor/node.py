"""What a supervisor works with on its node. The simulation replaces all parts that reach the machine."""

from collections.abc import Callable
from concurrent.futures import Future
from contextlib import suppress
from functools import partial
from math import inf
from typing import NamedTuple, TypeVar

from polity_cli.client.client import Client
from polity_cli.run.job import Job
from polity_cli.system.clock import boottime_s
from polity_cli.system.stop import Stop
from polity_cli.system.threads import complete, shared_future
from polity_cli.system.waker import Waker
from polity_cli.units.definition import Definition
from polity_cli.units.fences.watchdog import Watchdog
from polity_cli.units.guards.upkeep import Upkeep
from polity_cli.units.members.group import Group
from polity_cli.units.supervisor.control import Control

T = TypeVar("T")

RETRY_S = 1.0
"""Between two attempts to reach the voters, of which hooks bear one a second."""
_WATCHDOG_LATE_SHARE = 0.05
"""For this share of the lease, systemd waits for polity to act on a deadline."""


class Node(NamedTuple):
    """`notify` sends a state to systemd, and raises OSError."""

    job: Job
    definition: Definition
    client: Client
    group: Group
    upkeep: Upkeep
    watchdog: Watchdog
    control: Control
    waker: Waker
    notify: Callable[[str], None]
    ending: Stop
    """Asks the supervisor to end."""
    options: tuple[str, ...] = ()
    """The line in force, as the node's report has it."""

    def in_background(self, name: str, work: Callable[[], T]) -> Future[T]:
        """Call `work` in a new thread: voters may be slow, and the main thread has deadlines to keep."""
        future: Future[T] = shared_future()
        future.add_done_callback(self.waker.wake)
        self.client.dialer.start_thread(f"polity {name}", partial(complete, future, work))
        return future

    def result_of(self, future: Future[T]) -> T:
        while not future.done():
            self.waker.sleep_until(inf)
        return future.result()

    def show(self, status: str) -> None:
        """Set the line that `systemctl status` shows."""
        with suppress(OSError):
            self.notify(f"STATUS={' '.join(status.split())}")

    def expect_life_by(self, at_s: float) -> None:
        """Have systemd kill this process, and then the units, soon after this time. Raises OSError."""
        left_s = at_s + _WATCHDOG_LATE_SHARE * self.job.bounds.lease_s - boottime_s()
        self.notify(f"WATCHDOG_USEC={0 if at_s == inf else max(1, int(left_s * 1e6))}")
