"""What operations rely on, whichever transport carries their messages."""

import pytest

from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.ballot import ZERO
from polity_cli.core.consensus.tenure import VACANT
from polity_cli.core.transport.direct import DirectNetwork
from polity_cli.core.transport.port import Node, Received
from polity_cli.core.transport.serf_fallback import SerfFallback
from polity_cli.core.transport.serf_queries import SerfNetwork
from polity_cli.core.wire import codec
from tests.core.transport.serf_agent import POLITY, Agent

FIRST, SECOND = (m.Read(attempt, POLITY, 1, "leader") for attempt in (b"attempt1", b"attempt2"))


class Cluster(Agent):
    """Serf's agent and the link to polity's agent in one. Voters answer on the way that a message took."""

    def __init__(self):
        super().__init__("n1", "n2", "n3")
        self.is_open = True
        self.announced = []
        self._numbers = {}
        self._answers = []

    def event(self, name, payload):
        self.announced.append(codec.decode_message(payload))

    def ask(self, data, nodes):
        if nodes is None:
            return self.event("polity", data)
        return self._numbers.setdefault(data, 1 + len(self._numbers))

    def reconnect(self):
        pass

    def next(self):
        return self._answers.pop(0) if self._answers else None

    def answer(self, message, node, payload):
        data = codec.encode(message)
        if data in self._numbers:
            self._answers.append((self._numbers[data], node, payload))
        else:
            next(query for query in self.asked if query.payload == data).answer(node, payload)


@pytest.fixture
def cluster():
    return Cluster()


@pytest.fixture(params=["Serf", "the agent", "an agent that has ended"])
def network(request, cluster):
    if request.param == "Serf":
        return SerfNetwork(cluster, "polity")
    cluster.is_open = request.param == "the agent"
    return DirectNetwork(cluster, SerfFallback(cluster, "polity", lambda: cluster.is_open))


def reply_to(message):
    return m.State(message.attempt, b"voter-n2", POLITY, 1, ZERO, ZERO, VACANT, ZERO, VACANT)


def test_an_answer_to_any_message_is_delivered_once_with_its_node(network, cluster):
    for message in (FIRST, SECOND):
        network.ask(message, again=False)
    for message, node in ((SECOND, "n3"), (FIRST, "n2")):
        cluster.answer(message, node, codec.encode(reply_to(message)))
        assert network.listen(0) == Received(node, reply_to(message))
        assert network.listen(0) is None


def test_an_answer_that_cannot_be_decoded_is_counted_once_and_hides_no_other(network, cluster):
    network.ask(FIRST, again=False)
    cluster.answer(FIRST, "n1", b"nonsense")
    cluster.answer(FIRST, "n2", codec.encode(reply_to(FIRST)))
    assert network.listen(0).node == "n2"
    assert network.listen(0) is None
    assert network.undecodable == 1


def test_before_any_answer_the_latency_is_unknown_and_messages_must_fit_into_a_query(network):
    network.ask(FIRST, again=False)
    assert (network.answer_s, network.message_bytes) == (0, codec.QUERY_BYTES)


def test_an_announcement_is_sent_once_and_not_as_a_query(network, cluster):
    news = m.Announce(POLITY, 1, "leader", ZERO, VACANT)
    network.announce(news)
    assert network.listen(0) is None
    assert (cluster.announced, cluster.asked) == ([news], [])


def test_members_are_all_nodes_and_only_those_with_the_tag_of_this_namespace_vote(network, cluster):
    voter = cluster.nodes[0]._replace(addr="10.0.0.1", port=7946)
    cluster.nodes = [voter, voter._replace(name="n2", status="failed", tags={"other": "voter"})]
    assert network.members() == (
        Node("n1", "alive", True, "10.0.0.1:7946"),
        Node("n2", "failed", False, "10.0.0.1:7946"),
    )
