"""The clocks and the ledgers of the simulated nodes.

The ledgers are the shipped ones, in SQLite files, so that leases and reboots are the shipped code too.
"""

import sqlite3
import threading
from collections import Counter, defaultdict
from contextlib import closing
from typing import TYPE_CHECKING

from polity_cli.core.transport.news import Subscribers
from polity_cli.core.voter.ledger import Ledger
from tests.proofs.simulation.runs.process import Process, current

if TYPE_CHECKING:
    from collections.abc import Callable

_LEAST_SLEEP_S = 1e-6
"""A shorter sleep could be lost in rounding, and a loop that waits for a deadline would then never end."""


class NodeLedger(Ledger):
    """The ledger of a voter, which all programs on its node share."""

    node = ""

    @classmethod
    def create(cls, path: str, node: str, voter: bytes) -> NodeLedger:
        Ledger.open(path, node).close()
        with closing(sqlite3.connect(path)) as db, db:
            db.execute("UPDATE self SET voter = ?", (voter,))
        ledger = cls.open_existing(path, node, one_thread=False)
        ledger.node = node
        return ledger

    def close(self) -> None:
        """The voter still needs the ledger; see `shut_down`."""

    def shut_down(self) -> None:
        super().close()


class Machines:
    """`rates` has the speed of each clock that is wrong. `boots` counts the reboots of each node."""

    def __init__(self, true_clock: Callable[[], float]) -> None:
        self.rates: dict[str, float] = {}
        self.boots: Counter[str] = Counter()
        self.booted_s: dict[str, float] = defaultdict(float)
        self.subscribers: dict[str, Subscribers] = defaultdict(Subscribers)
        self._true_clock = true_clock
        self.answering = ""
        """The node whose voter runs in the main thread."""

    def here(self) -> str:
        """The node whose program or voter runs now."""
        thread = threading.current_thread()
        return thread.home if isinstance(thread, Process) else self.answering

    def rate(self, node: str) -> float:
        return self.rates.get(node, 1.0)

    def boottime_s(self) -> float:
        node = self.here()
        return (self._true_clock() - self.booted_s[node]) * self.rate(node)

    def boot_id(self) -> str:
        return f"boot {self.boots[self.here()]}"

    def boot(self, node: str) -> None:
        """Start the clock of a node again."""
        self.answering = node
        self.boots[node] += 1
        self.booted_s[node] = self._true_clock()

    def sleep(self, seconds: float) -> None:
        current().sleep(max(_LEAST_SLEEP_S, seconds / self.rate(self.here())))
