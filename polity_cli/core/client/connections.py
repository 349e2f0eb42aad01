"""Holds the connections that one session uses at a time, and decides when to replace them.

They are replaced only when Serf fails. If `polity agent` or the ledger was unavailable, the next session
simply reopens it.
"""

from collections.abc import Collection, Iterator
from contextlib import ExitStack
from functools import partial
from typing import NamedTuple

from polity_cli.core.client.connect import SERF_LIMIT_S, Dialer, destination
from polity_cli.core.client.local import node_name
from polity_cli.core.config.paths import file_of
from polity_cli.core.config.settings import Settings
from polity_cli.core.consensus.operation import RetryTiming
from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.core.transport.agent_link import is_served
from polity_cli.core.transport.questions import WITHIN_S, Body, question
from polity_cli.core.voter.identity import Identity
from polity_cli.errors import SerfError
from polity_cli.serf.client import SerfClient
from polity_cli.system.clock import Deadline, monotonic

_SERF_RETRY_S = 4.0
"""How long a holder waits before it retries a failed Serf agent. If Serf hangs, each try delays a renewal."""


class HolderTerms(NamedTuple):
    """The parameters of a session that renews a role. Its success must depend only on the voters.

    The session works as long as either `polity agent` or the Serf agent is running on `node`. While `polity
    agent` is available, each Serf call is limited to `serf_limit_s`. The session ignores other clusters, and
    its queries are not throttled. `role` must use the voters' spelling.
    """

    node: str
    voter_list: VoterList
    serf_limit_s: float
    role: str = ""
    pace: RetryTiming = RetryTiming()


class Connections:
    """Connects to `polity agent`, and to Serf unless `serf` is given. Raises SerfError and Unfit."""

    def __init__(
        self,
        dialer: Dialer,
        settings: Settings,
        limit_s: float,
        holding: HolderTerms | None,
        serf: SerfClient | None = None,
    ) -> None:
        self.settings = settings
        self._owns_serf = serf is None
        self._is_name_from_serf = holding is None
        with ExitStack() as opened:
            self.serf = serf or _connect(dialer, settings, limit_s, holding)
            if self._owns_serf:
                opened.callback(self.serf.close)
            self.node = holding.node if holding else node_name(self.serf)
            self.agent = dialer.agent(settings, self.node, self.serf)
            self.ask_agents = partial(dialer.ask_agents, settings, self.serf, self.agent)
            self.send_to_agents = partial(dialer.send_to_agents, settings, self.serf, self.agent)
            self.network = dialer.network(settings, self.serf, self.agent)
            opened.callback(self.network.close)
            # A running agent has already checked that its machine is not a clone, and it may serve containers
            # with any host name.
            if not self.network.has_agent:
                Identity(settings.state_dir, settings.namespace, self.node).refuse_copy()
            self.ledger = dialer.ledger(settings, self.node)
            opened.callback(self.ledger.close)
            self.close = opened.pop_all().close
        self._opened_s = monotonic()

    def ask_question(
        self, nodes: Collection[str], topic: str, body: Body, deadline: Deadline
    ) -> Iterator[tuple[str, Body]]:
        """Yield the answers of these nodes' agents as they arrive (`transport/questions.py`)."""
        return self.ask_agents(nodes, question(topic, body | {WITHIN_S: deadline.left_s()}), deadline)

    def file_of(self, kind: str) -> str:
        """Return the path of one of this node's files in the state directory."""
        return file_of(self.settings.state_dir, self.settings.namespace, self.node, kind)

    def suits(self, holding: HolderTerms | None) -> bool:
        """Return whether these connections can be reused for such a session.

        A holder needs a Serf connection whose timeout it may change. Other sessions need a node name that
        came from Serf.
        """
        return self._is_name_from_serf if holding is None else self._owns_serf and self.node == holding.node

    def prepare(self, settings: Settings, limit_s: float, holding: HolderTerms | None) -> bool:
        """Prepare for a session. Returns False if these connections should be replaced."""
        self._set_serf_timeout(min(limit_s, SERF_LIMIT_S))
        self.network.start_session([voter.node for voter in holding.voter_list.voters] if holding else ())
        needs_serf = True
        if self.network.connect_agent() and holding is not None:
            self._set_serf_timeout(holding.serf_limit_s)
            needs_serf = monotonic() >= self._opened_s + _SERF_RETRY_S
        return destination(settings) == destination(self.settings) and (
            self.network.has_serf or not needs_serf
        )

    def _set_serf_timeout(self, limit_s: float) -> None:
        if self._owns_serf:
            self.serf.set_timeout(limit_s)


def _connect(dialer: Dialer, settings: Settings, limit_s: float, holding: HolderTerms | None) -> SerfClient:
    if holding is None or not is_served(dialer.agent(settings, holding.node)):
        return dialer.serf(settings, limit_s)
    try:
        return dialer.serf(settings, holding.serf_limit_s)
    except SerfError:
        return SerfClient(settings.rpc_addr)  # not connected, so each call fails at once
