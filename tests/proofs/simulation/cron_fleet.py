"""One cron line on every node of a simulated cluster of any size: an election, or a job.

Five nodes vote, and the others are spares. The election, the choice between the agent and Serf, the agent's
routing, the voters' queues and their rules are the shipped code. These limits are modelled:

- A voter has one processor, which also does the TLS handshakes. Those can time out (`busy_voter.py`).
- Serf forwards 20 queries a second in the whole cluster.
- A voter relays an announcement to one spare after another.

The commands themselves take no time, no message is lost, and connections are never evicted. The *load* is the
number of nodes times a voter's time for one message, in seconds.
"""

import random
import re
import tempfile
import threading
from collections import Counter
from contextlib import closing, contextmanager
from functools import partial
from itertools import product
from math import inf
from typing import NamedTuple

import pytest

from polity_cli.core.client.client import Client
from polity_cli.core.client.session import SessionOptions
from polity_cli.core.config.duration import TAKE_OVER_TIMEOUT_S
from polity_cli.core.consensus.messages import AskEnd
from polity_cli.core.election.leased_election import LeasedElection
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
from polity_cli.roles.run import run_locks
from polity_cli.roles.run.frontend import Frontend
from polity_cli.roles.run.lifecycle import Run
from polity_cli.roles.run.slots.cron import slot_at
from polity_cli.roles.run.spec import CommandSpec, RunSpec, Slot
from polity_cli.roles.run.work import Ended, RunWork
from polity_cli.system.clock import Deadline, time
from tests.proofs.simulation.busy_voter import HANDSHAKE_MESSAGES, BusyVoter
from tests.proofs.simulation.runs.process import Process, current
from tests.proofs.simulation.take_over import ROLE, ProcessPort, ProcessStop
from tests.proofs.simulator import agent
from tests.proofs.simulator.agent import TimedAgent
from tests.proofs.simulator.cluster import node_names
from tests.proofs.simulator.elections import keep_time_of_day
from tests.proofs.simulator.faults import Route, Way
from tests.proofs.simulator.network import DETECTION_S, SimNet
from tests.proofs.simulator.ports import SimLink, _BothWays
from tests.proofs.simulator.sessions import SessionCluster, _Agent
from tests.proofs.simulator.voter_lists import MAJORITY
from tests.real.cluster.commands import NO, OK

SITUATIONS = HELD, VACANT, DEAD_HOLDER = "held role", "vacant role", "dead holder"
"""For `polity elect --take-over`."""
LEASE_SITUATIONS = RENEWED_LEASE, EXPIRED_LEASE, IDLE_HOLDER = "renewed lease", "expired lease", "idle holder"
"""For `polity elect --lease`. A lease expires because its holder is dead, or is alive but no longer asks."""
JOB = "job"
ALL_SITUATIONS = *SITUATIONS, *LEASE_SITUATIONS, JOB
VOTERS = node_names(5)
SERVICE_S = 0.001
"""The CPU time of a real voter for a message, in a cluster of 40 nodes."""
QUERIES_PER_S = 20
LEASE_S = 90
MINUTE_S = 60
_JOB_S = 1.0


class CronResult(NamedTuple):
    """One run of the cron line."""

    exit_codes: Counter
    won_s: float
    last_exit_s: float
    messages: int
    """How many messages the busiest voter has received."""
    queries: int

    @property
    def winners(self):
        return self.exit_codes[OK]

    @property
    def errors(self):
        return self.exit_codes.total() - self.winners - self.exit_codes[NO]


class Fleet(SessionCluster):
    agent_type = TimedAgent

    def __init__(self, size, patch, folder, seed, slowdown):
        super().__init__(size, patch, folder)
        self.chance = random.Random(seed)
        self.nodes = node_names(size)
        self._answer = handler.answer
        self.busy_voters = {node: BusyVoter(self, node, slowdown * SERVICE_S, patch) for node in VOTERS}
        self._serf_busy_until_s = 0.0
        self._polled = {}
        self._relayed, self._is_relaying = set(), True
        self._messages, self._queries = Counter(), 0
        label = cluster_label(self.enter(self.record_of(VOTERS, rule=MAJORITY), *self.nodes))
        self._members = tuple(node._replace(auto=label) for node in super().members())
        for node in self.nodes:
            self.start_agent(node)
        patch.setattr(Client.dialer, "network", lambda _, serf, agent: _Port(self, serf.node).network())
        patch.setattr(Client.dialer, "ask_agents", self._ask_agents)
        patch.setattr(_Agent, "members_filtered", lambda _, name: self._filtered(name))
        patch.setattr(agent, "_RESET_AFTER_S", 10 * MINUTE_S)  # nothing is lost, so a link keeps waiting
        patch.setattr(run_locks, "_node_socket", partial(_own_socket, run_locks._node_socket, folder))
        patch.setenv("CRON_TZ", "UTC")
        keep_time_of_day(self, patch)

    def sleep(self, seconds):
        if isinstance(threading.current_thread(), Process):
            current().sleep(seconds)
        else:
            super().sleep(seconds)

    def _wait(self, stop, timeout_s=inf):
        self.sleep(max(timeout_s, 1e-6))
        return False

    def open_connections(self):
        """Open the connections that a run of cron leaves behind for 70 seconds."""
        for voter, node in product(self.busy_voters.values(), self.nodes):
            voter.assume_open(node)

    @contextmanager
    def without_announcements(self):
        """Let the spares miss all decisions within this context."""
        self._is_relaying = False
        yield
        self._is_relaying = True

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
        """Let a request to a voter wait for its connection, and then for the earlier messages."""
        voter = self.busy_voters.get(parcel.target)
        if parcel.way is Way.ANSWER or voter is None:
            super().deliver(parcel)
        elif self.is_up(parcel.target):
            self._messages[parcel.target] += 1
            if parcel.route is Route.SERF:
                voter.after_query(partial(super().deliver, parcel))
                return
            at_s, is_open = voter.connect(parcel.source) if parcel.source != parcel.target else (0, True)
            reply = partial(self._reply, parcel)
            self.at(at_s, *((voter.ask, parcel.data, reply) if is_open else (reply, None)))

    def _reply(self, parcel, data):
        if parcel.way is Way.ASK:
            caller = parcel.caller
            self.post(Way.ANSWER, caller, parcel.number, parcel.target, caller.home, data, Route.DIRECT)

    def _ask_agents(self, settings, serf, agent, nodes, message, deadline):
        """Charge for questions, which have their own connections. A dead host stays silent to the end."""
        done_s = [self.now_s if self.is_up(node) else inf for node in nodes]
        for node in self.busy_voters.keys() & set(nodes):
            self._messages[node] += 1
            self.busy_voters[node].connect((serf.node, "questions"))
            done_s.append(self.busy_voters[node].work())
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
        if self._is_relaying and data not in self._relayed:
            self._relayed.add(data)
            # The event loop relays it at once, but shares the processor with the handshakes.
            voter = self.busy_voters[VOTERS[0]]
            start_s = voter.work(0)
            pause_s = _CONNECT_PAUSE_S + voter.service_s * HANDSHAKE_MESSAGES
            for turn, node in enumerate(self.nodes[len(VOTERS) :]):
                self.at(start_s + turn * pause_s, send, node)

    def stats(self):
        """Return the part of Serf's statistics that shows its load."""
        return {"serf": {"query_queue": max(0.0, self._serf_busy_until_s - self.now_s) * QUERIES_PER_S}}

    def run_cron(self, nodes, line, spread_s=0.0):
        """Call `line` with each node's name within `spread_s` of a full minute, and let that minute pass."""
        self.sleep(-self.now_s % MINUTE_S)
        started_s, exits = self.now_s, []
        self._messages, self._queries = Counter(), 0

        def command(node):
            current().sleep(self.chance.uniform(0, spread_s))
            try:
                code = line(node)
            except PolityError as error:
                code = error.exit_code
            exits.append((code, self.now_s - started_s))

        for node in self.chance.sample(nodes, len(nodes)):
            Process(self, node, node, partial(command, node))
        self.sleep(MINUTE_S - 1)
        self.run(started_s + 2 * MINUTE_S, done=lambda: len(exits) == len(nodes))  # a job waits for a minute
        assert len(exits) == len(nodes), "a command has outlasted its time limit"
        return CronResult(
            Counter(code for code, _ in exits),
            min((after_s for code, after_s in exits if code == 0), default=inf),
            exits[-1][1],
            max(self._messages[node] for node in VOTERS),
            self._queries,
        )

    def elect(self, node, lease_s=0, timeout_s=TAKE_OVER_TIMEOUT_S):
        """Return the exit code of `polity elect ROLE`, with `--lease` or else with `--take-over`."""
        options = SessionOptions(waits_for_agent=True)
        with self.client(node).session(ProcessStop(), options=options) as session:
            rules = LeasedElection(session, ROLE, lease_s) if lease_s else TakeOver(session)
            result = run_election(session, ElectionRequest(ROLE), Deadline(timeout_s), rules)
        return OK if result.error is None else result.error.exit_code

    def run_job(self, node):
        """Run this minute's slot of a job that takes a second. Raises RoleTaken if another node does."""
        slot = Slot(slot_at(int(time()) // MINUTE_S * MINUTE_S), "* * * * *")
        spec = RunSpec(ROLE, CommandSpec(("job",), ()), slot=slot)
        spec = spec._replace(wait=True, wait_for_s=MINUTE_S, takes_over=True)  # as in `polity job add`
        with self.client(node) as client, closing(Run(spec, RunWork(), client, Frontend())) as run:
            try:
                held = run.acquire()
            except PolityError:
                run.abandon()
                raise
            self.sleep(_JOB_S)
            run.release(held, Ended(0))
        return OK


def _own_socket(shipped, folder, namespace, node, role, agent):
    """The names of a run's sockets are shared by the whole machine, which may run other simulations."""
    return shipped(namespace, node, role, folder)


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


@contextmanager
def new_fleet(size, *, seed=0, slowdown=1):
    """Yield a cluster. `slowdown` multiplies the voters' service times."""
    with pytest.MonkeyPatch.context() as patch, tempfile.TemporaryDirectory() as folder:
        fleet = Fleet(size, patch, folder, seed, slowdown)
        try:
            yield fleet
        finally:
            for voter in fleet.busy_voters.values():
                voter.process.kill()


def arrange(fleet, situation):
    """Bring the situation about, with the last node as the holder. Returns the nodes that ask, and how."""
    holder = fleet.nodes[-1]
    line = partial(fleet.elect, lease_s=LEASE_S if situation in LEASE_SITUATIONS else 0)
    if situation == JOB:
        line = fleet.run_job
    if situation != VACANT:
        assert fleet.run_cron([holder], line).exit_codes == {OK: 1}
    if situation in (DEAD_HOLDER, EXPIRED_LEASE):
        fleet.cut_power(holder)
    if situation in (EXPIRED_LEASE, IDLE_HOLDER):
        fleet.sleep(LEASE_S)
    return fleet.nodes[:-1] if situation in (DEAD_HOLDER, EXPIRED_LEASE, IDLE_HOLDER) else fleet.nodes, line


def simulate(situation, size, *, seed=0, spread_s=0.0, slowdown=1, is_connected=False):
    """Run the line once. Unless the nodes are connected to the voters, each first needs a handshake."""
    with new_fleet(size, seed=seed, slowdown=slowdown) as fleet:
        nodes, line = arrange(fleet, situation)
        if is_connected:
            fleet.open_connections()
        return fleet.run_cron(nodes, line, spread_s)


def slowdown_for(load_s, size):
    return load_s / size / SERVICE_S


def message_budget(size):
    """Return how many messages a voter may get: a few from each node, and the checks of the first turns."""
    return 5 * size + 50
