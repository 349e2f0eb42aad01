"""A cluster on the simulated network, for tests that arrange a situation and then call the shipped code.

    cluster, record = bootstrapped(3)                three voters n1 to n3 that have entered one record
    cluster.kill("n3")
    queries.list_roles(cluster.broadcaster(), record, deadline=Deadline(15))

Nothing happens by chance unless a test sets `faults`: voters handle a message at once, in the order of their
nodes, and each answer takes ROUND_TRIP_S. `calls.py` has short ways to run an operation, and
`sessions.py` lets whole sessions and commands reach the cluster.
"""

from contextlib import contextmanager

from polity_cli.core.client.broadcast import Broadcaster
from polity_cli.core.consensus.quorum import SimpleMajority
from polity_cli.core.consensus.voter_list import Enrolled, VoterSet, first_record
from polity_cli.core.voter import handler
from polity_cli.core.wire import codec
from tests.proofs.simulator.faults import Delay, Drop, Duplicate, Parcel, Route, Way
from tests.proofs.simulator.memory_ledger import MemoryLedger
from tests.proofs.simulator.network import Seeded, SimNet
from tests.proofs.simulator.ports import SimPort
from tests.proofs.simulator.voter_lists import MAJORITY, POLITY, enter, voter_id

ROUND_TRIP_S = 0.02


class Cluster(SimNet):
    """Nodes with these names, or so many, whose voters belong to no polity yet. A test may change:

    down            nodes that receive nothing
    status          Serf's status of a node if it is not "alive"; None if Serf has forgotten the node
    on_ask          is called with each query before it is sent
    tamper          gets a node and its answer as bytes, and returns the pairs to deliver instead
    message_bytes, answer_s     what the transport tells operations

    `sent` and `news` are the queries and announcements so far. Operations use the port `network`.
    """

    def __init__(self, nodes, *, seed=1):
        super().__init__(self._answer_that_fits, seed=seed)
        for number, node in enumerate(node_names(nodes) if isinstance(nodes, int) else nodes, 1):
            self.add(node, MemoryLedger(voter_id(number), lambda: self.now_s))  # a copy keeps the clock
        self.rng = Seeded(seed)
        self.network = ClusterPort(self, "")
        self.message_bytes, self.answer_s = codec.QUERY_BYTES, 0.0
        self.sent, self.news = [], []
        self.heal()

    def heal(self):
        """Bring all nodes back, and let messages travel undisturbed."""
        self.down, self.status, self.faults = set(), {}, ()
        self.on_ask = lambda message: None
        self.tamper = lambda node, data: [(node, data)]

    def kill(self, *nodes):
        """Stop nodes, and have Serf show them as failed at once."""
        self.down.update(nodes)
        self.status.update(dict.fromkeys(nodes, "failed"))

    def revive(self, *nodes):
        self.down.difference_update(nodes)
        self.status.update(dict.fromkeys(nodes, "alive"))

    @contextmanager
    def without(self, *nodes):
        """Let these nodes miss all messages of a `with` block."""
        before, self.down = self.down, self.down | set(nodes)
        yield
        self.down = before

    def bootstrap(self, voters, rule=SimpleMajority):
        """Make the first nodes the voters of a polity. Returns its `record`."""
        names = node_names(voters)
        self.record = self.enter(self.record_of(names, rule=rule), *names)
        return self.record

    def bootstrap_another(self, *nodes):
        """Make these nodes the voters of a second polity. Returns its record."""
        return self.enter(self.record_of(nodes, b"polity-2", MAJORITY), *nodes)

    def ledgers(self):
        return [self.ledger(node) for node in self.voters()]

    def record_of(self, nodes=(), cluster_id=POLITY, rule=SimpleMajority):
        """The first record of a polity with these nodes, or with all."""
        listed = [Enrolled(self.ledger(node).me().voter, node) for node in nodes or self.voters()]
        return first_record(cluster_id, listed, rule)

    def enter(self, record, *nodes):
        """Make these voters enter a record, or all. Returns the record."""
        for node in nodes or self.voters():
            enter(self.ledger(node), record)
            assert self.ledger(node).me().polity == record.polity
        return record

    def broadcaster(self, **options):
        self.use_clock()  # a test may have several clusters
        return Broadcaster(self.network, rng=self.rng, **options)

    def send_query(self, node, message):
        """Send a message to one voter, as a late copy or a rival would arrive."""
        self.post(Way.ASK, self.network, 0, "", node, codec.encode(message))
        self.run(self.now_s)

    def send_answer(self, node, reply, *, after_s=ROUND_TRIP_S):
        """Send an answer, or bytes, that seems to come from `node`."""
        data = reply if isinstance(reply, bytes) else codec.encode(reply)
        self._send(Way.ANSWER, self.network, 0, node, "", data, after_s)

    def members(self):
        shown = [node._replace(status=self.status.get(node.name, node.status)) for node in super().members()]
        return tuple(node for node in shown if node.status)

    def post(self, way, caller, number, source, target, data, route=Route.SERF):
        if way is Way.ANSWER:
            for node, said in self.tamper(source, data):
                self._send(way, caller, number, node, target, said, ROUND_TRIP_S)
        elif target not in self.down:
            self._send(way, caller, number, source, target, data, 0.0)

    def _send(self, way, caller, number, source, target, data, takes_s):
        self._posted += 1
        parcel = Parcel(
            self._posted, way, caller, number, source, target, data, self.now_s, self.now_s + takes_s
        )
        self._pass(parcel, self._chains[Route.SERF, way], 0)

    def _answer_that_fits(self, ledger, data):
        is_long = self.message_bytes > codec.QUERY_BYTES
        return handler.answer(ledger, data, self.message_bytes if is_long else codec.RESPONSE_BYTES)


class ClusterPort(SimPort):
    """A port that tells its cluster of each message, and lets happen all that is due at the same time."""

    message_bytes = property(lambda self: self._net.message_bytes)
    answer_s = property(lambda self: self._net.answer_s)

    def ask(self, message, *, again):
        self._net.sent.append(message)
        self._net.on_ask(message)
        super().ask(message, again=again)
        self._net.run(self._net.now_s)

    def announce(self, news):
        self._net.news.append(news)
        super().announce(news)
        self._net.run(self._net.now_s)

    def wait(self, until_s):
        super().wait(until_s)
        self._net.run(self._net.now_s)


def bootstrapped(voters, nodes=0, *, seed=1):
    """A cluster whose first nodes are the voters of a polity, and its record. It may have more `nodes`."""
    cluster = Cluster(nodes or voters, seed=seed)
    return cluster, cluster.bootstrap(voters)


def node_names(count):
    return [f"n{number}" for number in range(1, count + 1)]


def voter_set(*numbers, rule=SimpleMajority):
    """The voters of the nodes with these numbers."""
    return VoterSet(tuple(sorted(Enrolled(voter_id(number), f"n{number}") for number in numbers)), rule)


def unreliable(loss, doubling, lateness=0.0, late_by_s=1.0):
    """Faults that lose, double and delay messages with these probabilities."""
    return Drop(loss), Duplicate(doubling, ROUND_TRIP_S), Delay(lateness, late_by_s)
