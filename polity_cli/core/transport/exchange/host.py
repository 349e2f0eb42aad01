"""Defines what the `Exchange` needs from the agent that runs it."""

from collections.abc import Callable, Collection
from contextlib import AbstractContextManager
from io import FileIO
from typing import Protocol

from polity_cli.core.transport.endpoint import Endpoint
from polity_cli.core.transport.exchange.answering import BatchVoter
from polity_cli.core.transport.questions import Body
from polity_cli.serf.client import SerfClient

type ReportHandler = Callable[[Body, Callable[[Body], object]], None]
"""Takes a status report from a local process, and a function that sends the reply."""


class RunFileProvider(Protocol):
    """Opens lock files and records command exits for processes that cannot write the state directory."""

    def open_run_file(self, role: str) -> FileIO | None: ...

    def save_end(self, role: str, term: int, cluster_id: bytes) -> None: ...


class ExchangeHost(Protocol):
    """The agent, as its exchange sees it."""

    # Worker threads call these, so they may block.

    def open_voter(self) -> BatchVoter:
        """Return a new voter. Each thread that answers messages opens its own."""

    def connect_for_exchange(self) -> SerfClient:
        """Return a new connection to Serf. Raises SerfError."""

    def listed_voters(self) -> Collection[str] | None:
        """Return the nodes on the voter list, or None if this node does not know them."""

    def bound_host(self, port: int) -> str:
        """Return `ClusterView.bound`, given the port that Serf advertises."""

    # The event loop calls these, so they must not block.

    def publish(self, endpoint: Endpoint | None) -> None:
        """Take the endpoint for the node's tag after each poll, or None if the exchange does not listen."""

    def connects_early(self) -> bool:
        """Return whether a voter should connect to the others before it has a message for them."""

    def answer_heartbeat(self, message: bytes) -> bytes:
        """Return the voter's answer to a heartbeat, or empty bytes if it has none."""

    def open_report_channel(self) -> AbstractContextManager[ReportHandler]:
        """Open a channel for the status reports of one local process."""

    def on_announcement(self, message: bytes) -> None:
        """React to an announcement that has arrived directly."""

    def on_link_lost(self) -> None:
        """React to a broken connection to another agent, whose node may have failed."""
