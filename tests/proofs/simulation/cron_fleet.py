"""`polity elect --take-over` from cron on every node of a simulated cluster of any size.

Five nodes vote, and the others are spares. The election, the choice between the agent and Serf, the agent's
routing and the voters' rules are the shipped code. These limits are modelled:

- Each node handles one message at a time, and the first message from a peer also needs a TLS handshake.
- Serf forwards 20 queries a second in the whole cluster.
- A voter relays an announcement to one spare after another.

The commands themselves take no time, no message is lost, and connections are never evicted.
"""

import random
import re
import tempfile
from collections import Counter, defaultdict
from functools import partial
from math import inf
from typing import NamedTuple

import pytest

from polity_cli.core.client.client import Client
from polity_cli.core.client.session import SessionOptions
from polity_cli.core.config.duration import TAKE_OVER_TIMEOUT_S
from polity_cli.core.consensus.messages import AskEnd
from polity_cli.core.election.request import ElectionRequest
from polity_cli.core.election.steps import run_election
from polity_cli.core.election.take_over import TakeOver
from polity_cli.core.transport.direct import AGENT_WAIT_LIMIT_S
from polity_cli.core.transport.exchange.announcements import _CONNECT_PAUSE_S
from polity_cli.core.transport.port import GOSSIP_TICK_S
from polity_cli.core.transport.serf_fallback import SerfFallback
from polity_cli.core.transport.spares import cluster_label
from polity_cli.core.voter import handler
from polity_cli.errors import PolityError
from polity_cli.system.clock import Deadline
from tests.proofs.simulation.runs.process import Process, current
from tests.proofs.simulation.take_over import ROLE, ProcessPort, ProcessStop
from tests.proofs.simulator.agent import TimedAgent
from tests.proofs.simulator.cluster import node_names
from tests.proofs.simulator.faults import Route, Way
from tests.proofs.simulator.network import DETECTION_S, SimNet
from tests.proofs.simulator.ports import SimLink, _BothWays
from tests.proofs.simulator.sessions import SessionCluster, _Agent
from tests.proofs.simulator.voter_lists import MAJORITY

SITUATIONS = HELD, VACANT, DEAD_HOLDER = "held role", "vacant role", "dead holder"
VOTERS = node_names(5)
SERVICE_S, HANDSHAKE_S = 0.001, 0.002
"""The CPU time of a real voter for a message, and for a new connection, in a cluster of 40 nodes."""
QUERIES_PER_S = 20


class CronResult(NamedTuple):
    """One run of the cron line."""

    exit_codes: Counter
    won_s: float
    last_exit_s: float
    messages: int
    """How many messages the busiest voter has received."""
    queries: int


class _Fleet(SessionCluster):
    agent_type = TimedAgent

    def __init__(self, size, patch, folder, seed, slowdown):
        super().__init__(size, patch, folder)
        self.chance = random.Random(seed)
        self.nodes = node_names(size)
        self._slowdown = slowdown
        self._answer = handler.answer
        self._busy_until_s = defaultdict(float)
        self._serf_busy_until_s = 0.0
        self._polled = {}
        self._connections, self._relayed = set(), set()
        self._messages, self._queries = Counter(), 0
        label = cluster_label(self.enter(self.record_of(VOTERS, rule=MAJORITY), *self.nodes))
        self._members = tuple(node._replace(auto=label) for node in super().members())
        for node in self.nodes:
            self.start_agent(node)
        patch.setattr(Client.dialer, "network", lambda _, serf, agent: _Port(self, serf.node).network())
        patch.setattr(Client.dialer, "ask_agents", self._ask_agents)
        patch.setattr(_Agent, "members_filtered", lambda _, name: self._filtered(name))

    def voters(self):
        return VOTERS

    def members(self):
        return self._members

    def _filtered(self, pattern):
        """Answer the candidates' polls from a cache, which would otherwise dominate the simulation's time."""
        if pattern not in self._polled:
            self._polled[pattern] = tuple(node for node in self._members if re.fullmatch(pattern, node.name))
        return self._polled[pattern]

    def cut_power(self, dead):
        self.crash(dead)
        self.sleep(DETECTION_S)
        self._polled.clear()
        self._members = tuple(it._replace(status="failed") if it.name == dead else it for it in self._members)

    post = SimNet.post

    def deliver(self, parcel):
        """Let a request wait until its node has handled the earlier ones."""
        if parcel.way is Way.ANSWER:
            super().deliver(parcel)
        else:
            connection = parcel.source if parcel.route is Route.DIRECT else None
            self.call_at(self._enqueue(parcel.target, connection), super().deliver, parcel)

    def _enqueue(self, node, connection):
        """Count a message to `node`, and return when it will have been handled."""
        self._messages[node] += 1
        is_new = connection is not None and (node, connection) not in self._connections
        self._connections.add((node, connection))
        cost_s = self._slowdown * (SERVICE_S + HANDSHAKE_S if is_new else SERVICE_S)
        self._busy_until_s[node] = max(self.now_s, self._busy_until_s[node]) + cost_s
        return self._busy_until_s[node]

    def _ask_agents(self, settings, serf, agent, nodes, message, deadline):
        """Charge for questions, which have their own connections. A dead host stays silent to the end."""
        done_s = [self._enqueue(it, (serf.node, "questions")) if self.is_up(it) else inf for it in nodes]
        current().sleep_until(min(deadline.at_s, max(done_s, default=self.now_s)))
        return iter(())

    def broadcast(self, caller, way, number, data, only=()):
        def send(node, route=Route.DIRECT):
            self.post(way, caller, number, caller.home, node, data, route)

        if way is Way.ASK:
            self._queries += 1
            self._serf_busy_until_s = max(self.now_s, self._serf_busy_until_s) + 1 / QUERIES_PER_S
            for node in only or VOTERS:
                self.at(self._serf_busy_until_s + GOSSIP_TICK_S, send, node, Route.SERF)
            return
        for node in VOTERS:
            send(node)
        if data not in self._relayed:
            self._relayed.add(data)
            # The announcement and then the request to relay it each wait in the voter's queue.
            start_s = self.now_s + 2 * max(0.0, self._busy_until_s[VOTERS[0]] - self.now_s)
            pause_s = _CONNECT_PAUSE_S + self._slowdown * HANDSHAKE_S
            for turn, node in enumerate(self.nodes[len(VOTERS) :]):
                self.at(start_s + turn * pause_s, send, node)

    def stats(self):
        """Return the part of Serf's statistics that shows its load."""
        return {"serf": {"query_queue": max(0.0, self._serf_busy_until_s - self.now_s) * QUERIES_PER_S}}

    def run_cron(self, nodes, spread_s):
        """Start the line on these nodes within `spread_s`, and let a minute pass."""
        started_s, exits = self.now_s, []
        self._messages, self._queries = Counter(), 0

        def command(node):
            current().sleep(self.chance.uniform(0, spread_s))
            exits.append((self._elect(node), self.now_s - started_s))

        for node in self.chance.sample(nodes, len(nodes)):
            Process(self, node, node, partial(command, node))
        self.sleep(60)
        assert len(exits) == len(nodes), "a command is still running at the next run of cron"
        return CronResult(
            Counter(code for code, _ in exits),
            min((after_s for code, after_s in exits if code == 0), default=inf),
            exits[-1][1],
            max(self._messages[node] for node in VOTERS),
            self._queries,
        )

    def _elect(self, node):
        """Return the exit code of `polity elect ROLE --take-over`."""
        try:
            with self.client(node).session(
                ProcessStop(), options=SessionOptions(waits_for_agent=True)
            ) as session:
                deadline = Deadline(TAKE_OVER_TIMEOUT_S)
                result = run_election(session, ElectionRequest(ROLE), deadline, TakeOver(session))
        except PolityError as error:
            return error.exit_code
        return 0 if result.error is None else result.error.exit_code


class _Port(ProcessPort):
    has_room = SerfFallback.has_room

    def __init__(self, fleet, home):
        super().__init__(fleet, home)
        self._serf = fleet

    def network(self):
        self.link = SimLink(self._net, self.home, self, reconnects=False)
        return _BothWays(self.link, self, wait_limit_s=AGENT_WAIT_LIMIT_S)

    def ask(self, message, *, again, only=()):
        super().ask(message, again=again, only=[message.node] if isinstance(message, AskEnd) else only)

    def on_arrival(self):
        if self.waiting is not None:
            self.waiting.wake()


def simulate(situation, size, *, seed=0, spread_s=0.0, slowdown=1):
    """Run the line once, without open connections. `slowdown` multiplies the voters' service times."""
    with pytest.MonkeyPatch.context() as patch, tempfile.TemporaryDirectory() as folder:
        fleet = _Fleet(size, patch, folder, seed, slowdown)
        holder = fleet.nodes[-1]
        if situation != VACANT:
            assert fleet.run_cron([holder], 0).exit_codes == {0: 1}
        if situation == DEAD_HOLDER:
            fleet.cut_power(holder)
        return fleet.run_cron([node for node in fleet.nodes if fleet.is_up(node)], spread_s)


def message_budget(size):
    """Return how many messages a voter may get: a few from each node, and the checks of the first turns."""
    return 5 * size + 50
