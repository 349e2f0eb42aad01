"""Keeps the voter list up to date on a node that does not vote.

Voters receive each new list from the node that makes the change. A non-voter fetches it when its agent
starts, when it receives a message from a later epoch, and when a voter rejoins, because a partition may have
hidden that message. Each change ends with such a message (`operations/voter_list.py`), and each announcement
is one too. At other times a non-voter sends nothing.
"""

import threading
from collections.abc import Callable
from contextlib import nullcontext

from polity_cli.core.client.client import Client
from polity_cli.core.config.duration import DEFAULT_TIMEOUT_S
from polity_cli.core.operations.direct_reads import avoiding_serf
from polity_cli.core.operations.voter_list import fetch_voter_list
from polity_cli.errors import PolityError, TwoPolities
from polity_cli.system.clock import Deadline, backoff_s, uniform
from polity_cli.system.log import logger, occurrence
from polity_cli.system.stop import Stop

_SPREAD_PER_NODE_S = 0.1
"""The average interval between the fetches of different non-voters.

They all learn of a change at once, so they spread their fetches to a rate that hooks can handle.
"""
_LINKS_S = 1.0
"""An agent that has just started needs this long to find the voters' agents."""
_RETRY_S = 2.0, 300.0
"""The first and longest retry delays.

After a boot, the voters are up within seconds. If they take longer, their first announcement ends the wait.
"""


class RecordFollower:
    """Fetches the voter list on request, and calls `on_learned` after each fetch."""

    def __init__(self, client: Client, stop: Stop, on_learned: Callable[[], None]) -> None:
        self._client = client
        self._stop = stop
        self._on_learned = on_learned
        self._is_due = threading.Event()

    def fetch_soon(self) -> None:
        """Request a fetch. This may be called from any thread."""
        self._is_due.set()

    def run(self) -> None:
        failures = 0
        while not self._stop.is_set():
            self._is_due.wait(backoff_s(failures, *_RETRY_S) if failures else None)
            try:
                self._fetch(may_query=failures % 2 == 1)
                failures = 0
            except PolityError as error:  # missing voters are reported where they matter: by operations
                failures += 1
                self._is_due.clear()
                if isinstance(error, TwoPolities):
                    logger.warning("cannot fetch the voter list: %s", error, extra=occurrence(failures))

    def _fetch(self, *, may_query: bool) -> None:
        """Fetch the voter list after a random delay.

        `may_query` allows Serf queries. They are needed only for hooks and closed ports, and would overload
        Serf while many nodes are starting.
        """
        with self._client.session(self._stop) as session:
            nodes = len(session.members())
        if self._stop.wait(_LINKS_S + uniform(0, nodes * _SPREAD_PER_NODE_S)):
            return
        self._is_due.clear()
        with self._client.session(self._stop) as session:
            uses_serf = may_query and any(node.is_live_voter for node in session.members())
            with nullcontext() if uses_serf else avoiding_serf(session):
                fetch_voter_list(session, Deadline(DEFAULT_TIMEOUT_S))
        self._on_learned()
