"""Defines what `daemon.py` and `node_agent.py` need from locks, jobs, services and monitoring.

`components.py` is the only implementation. No method has a default, so no safety check can be left out.
"""

import threading
from collections.abc import Callable, MutableMapping
from contextlib import AbstractContextManager
from typing import NamedTuple, Protocol

from polity_cli.core.client.client import Client
from polity_cli.core.config.settings import Settings
from polity_cli.core.membership.voter_tags import VoterTags
from polity_cli.core.transport.exchange.host import ReportHandler, RunFileProvider
from polity_cli.core.transport.questions import Topic
from polity_cli.core.wire.affiliation import Affiliation
from polity_cli.serf.types import Event
from polity_cli.system.stop import Stop

JOIN_TIMEOUT_S = 1.0
"""How long to wait for a thread. It exits within milliseconds, unless it is blocked on a hung Serf agent."""
COMPONENT_STOP_TIMEOUT_S = 10.0
"""How long a component may take to stop its command, and free its files and port for its replacement."""


class FeatureContext(NamedTuple):
    """What the features get from the agent. `client.settings` is always the current configuration.

    A feature that makes a client of its own passes it `client.dialer`.
    """

    client: Client
    load_settings: Callable[[], Settings]
    is_voter: Callable[[], bool]
    on_probation: Callable[[], frozenset[str]]
    leaving: Stop
    stopping: Stop


class AgentFeatures(Protocol):
    """The parts of the agent that do not vote. `start`, `start_as` and `reload` never run concurrently."""

    def affiliation(self, node: str, voter_tags: VoterTags) -> Callable[[], Affiliation]:
        """Return the check for running work and pins, which keep the node from following a rescue."""

    def delay_shutdown(self) -> None:
        """Wait until the agent is leaving, and no stopping service needs its vote."""

    def start(self) -> None:
        """Start the features that work without the node's name."""

    def start_inspector(self, node: str) -> threading.Thread:
        """Start the thread that checks the node for its report. The ledger is open."""

    def start_as(self, node: str) -> None:
        """Start the features that talk to other nodes."""

    def reload(self, old: Settings) -> str:
        """Replace the features whose configuration may differ from `old`. Return what has failed, or ""."""

    def stop(self) -> None: ...

    # What the agent serves to other processes.

    def topics(self) -> MutableMapping[str, Topic]: ...

    def run_files(self, node: str) -> RunFileProvider: ...

    def open_report_channel(self) -> AbstractContextManager[ReportHandler]: ...

    # Notifications from the agent. They must not block.

    def on_connected(self, node: str, ledger_path: str) -> None: ...

    def on_event(self, event: Event) -> None: ...

    def on_failed_vote(self) -> None: ...

    def on_log_level(self) -> None: ...

    def on_reloaded(self, began_at: float) -> None: ...

    def set_serf_reachable(self, is_reachable: bool) -> None: ...
