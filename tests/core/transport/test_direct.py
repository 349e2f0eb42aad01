"""A message goes to the agent, and by Serf if that is not enough."""

import select
import socket
from contextlib import ExitStack
from types import SimpleNamespace

import pytest

from polity_cli.core.client.broadcast import Broadcaster
from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.ballot import ZERO, Ballot
from polity_cli.core.consensus.tenure import VACANT
from polity_cli.core.transport import agent_link, direct
from polity_cli.core.transport.access import AgentAddress
from polity_cli.core.transport.agent_link import NOTICE, QUERY_AFTER_S
from polity_cli.core.transport.direct import DirectNetwork, connect
from polity_cli.core.transport.port import Node, Received
from polity_cli.core.wire import codec
from polity_cli.system.clock import Deadline
from tests.core.transport.fakes import READ, Link, Serf, answer
from tests.core.transport.serf_agent import Agent
from tests.proofs.simulator.source import replace_source


@pytest.fixture
def link():
    return Link()


@pytest.fixture
def serf():
    return Serf("n1", "n2", "n3")


@pytest.fixture
def clock():
    return SimpleNamespace(now_s=0.0)


@pytest.fixture
def network(link, serf, clock, monkeypatch):
    """A network whose time passes only while it waits."""

    def poll(timeout_ms):
        clock.now_s += timeout_ms / 1000

    readable = SimpleNamespace(register=select.poll().register, poll=poll)
    monkeypatch.setattr(direct, "select", SimpleNamespace(POLLIN=select.POLLIN, poll=lambda: readable))
    replace_source(monkeypatch, monotonic=lambda: clock.now_s)
    return DirectNetwork(link, serf)


def test_an_answer_from_the_agent_needs_no_serf_query(network, link, serf, clock):
    network.ask(READ, again=False)
    clock.now_s += 0.01
    assert link.asked == [(READ, [])]
    link.answers += [(1, node, codec.encode(answer(node))) for node in ("n1", "n2", "n3")]
    heard = [network.listen(1.0) for _ in range(3)]
    assert heard == [Received(node, answer(node)) for node in ("n1", "n2", "n3")]
    assert network.answer_s == 0.01
    assert network.listen(2 * QUERY_AFTER_S) is None
    assert serf.asked == []


def test_the_agent_answers_although_the_connection_to_serf_is_lost(network, link, serf):
    serf.fileno = lambda: -1
    network.ask(READ, again=False)
    assert network.listen(0.01) is None
    link.answers += [(1, "n2", codec.encode(answer("n2")))]
    assert network.listen(1.0) == Received("n2", answer("n2"))


def test_the_answer_time_is_that_of_serf_unless_most_voters_answer_directly(network, link):
    network.ask(READ, again=False)
    link.answers += [(1, "n1", codec.encode(answer("n1")))]
    network.listen(0)
    assert network.answer_s == Serf.answer_s
    link.answers += [(1, "n2", codec.encode(answer("n2")))]
    network.listen(0)
    assert network.answer_s == 0


def test_a_non_urgent_request_sends_no_serf_query(network, serf):
    network.avoids_serf = True
    for again in (False, True):
        network.ask(READ, again=again)
        assert network.listen(2 * QUERY_AFTER_S) is None
    assert serf.asked == []


def test_only_one_operation_asks_the_own_voter_first(network, link):
    query = m.AskQueue(READ.attempt, READ.polity, "job")
    network.own_voter, network.listed_voters = "n1", {"n1", "n2"}
    network.ask(query, again=False)
    network.forget()
    assert not network.listed_voters
    network.ask(query, again=False)
    assert link.asked == [(query, ["n1"]), (query, [])]


def test_no_serf_query_is_sent_after_the_operation_has_ended(network, serf):
    network.ask(READ, again=False)
    network.forget()
    assert network.listen(2 * QUERY_AFTER_S) is None
    assert serf.asked == []


def test_a_serf_query_is_sent_if_a_voter_does_not_answer(network, link, serf):
    network.ask(READ, again=False)
    link.answers.append((1, "n1", codec.encode(answer("n1"))))
    assert network.listen(1.0).node == "n1"
    assert serf.asked == []
    assert network.listen(0.9 * QUERY_AFTER_S) is None
    assert serf.asked == []
    assert network.listen(0.2 * QUERY_AFTER_S) is None
    assert serf.asked == [(READ, False)]
    serf.answers.append(Received("n2", answer("n2")))
    assert network.listen(1.0).node == "n2"


def test_a_serf_query_is_sent_immediately_without_a_direct_majority(network, link, serf):
    network.ask(READ, again=False)
    link.answers += [(1, "n2", None)]
    network.listen(0)
    assert serf.asked == []
    link.answers += [(1, "n3", None)]
    network.listen(0)
    assert serf.asked == [(READ, False)]


@pytest.mark.parametrize("last", [None, b""], ids=["unreachable", "not understood"])
def test_a_serf_query_is_sent_as_soon_as_no_direct_answer_can_come(network, link, serf, last):
    network.ask(READ, again=False)
    link.answers += [(1, node, codec.encode(answer(node))) for node in ("n1", "n2")] + [(1, "n3", last)]
    for node in ("n1", "n2"):
        assert network.listen(1.0).node == node
        assert serf.asked == [], "the answer may be enough"
    for timeout_s in (0, 2 * QUERY_AFTER_S):
        assert network.listen(timeout_s) is None
        assert serf.asked == [(READ, False)]
    assert network.undecodable == 0


def hear_all(network):
    while network.listen(0) is not None:
        pass


def test_a_repeat_that_is_answered_directly_needs_no_query(network, link, serf):
    network.ask(READ, again=True)
    network.listen(0)
    link.answers += [(1, node, codec.encode(answer(node))) for node in ("n1", "n2", "n3")]
    hear_all(network)
    assert serf.asked == []


@pytest.mark.parametrize(
    ("answering", "absent", "filters"),
    [("n1 n2", "", [{"n3"}]), ("n1 n2", "n3", []), ("n1", "n2 n3", [set()])],
    ids=["only the missing voter", "not a stopped agent", "all nodes without a quorum"],
)
def test_a_serf_query_goes_to_the_expected_recipients(network, link, serf, answering, absent, filters):
    network.ask(READ, again=False)
    link.answers += [(NOTICE, node, agent_link.ABSENT) for node in absent.split()]
    for node in ("n1", "n2", "n3"):
        link.answers.append((1, node, codec.encode(answer(node)) if node in answering else None))
    hear_all(network)
    assert serf.filters == filters


def test_a_repeat_includes_listed_voters_without_the_tag(network, link, serf):
    serf.last_members += (Node("n4", "alive", False), Node("n5", "alive", False))
    network.addressing.known_voters = lambda: {"n1", "n4"}
    network.ask(READ, again=True)
    assert link.asked == [(READ, ["n1", "n2", "n3", "n4"])]


def test_a_repeat_uses_both_transports_at_once_if_serf_shows_no_quorum(network, link, serf):
    network.addressing.is_quorum = lambda nodes: False
    network.ask(READ, again=True)
    network.listen(0)
    assert (link.asked, serf.asked) == ([(READ, [])], [(READ, True)])


@pytest.mark.parametrize("again", [False, True])
def test_a_message_about_many_roles_gets_a_query_at_once_only_without_a_majority(network, link, serf, again):
    query = m.ListRegisters(READ.attempt, READ.polity, READ.epoch, "")
    network.ask(query, again=again)
    assert network.listen(2 * QUERY_AFTER_S) is None
    assert serf.asked == []
    link.answers += [(1, "n2", None), (1, "n3", None)]
    network.listen(0)
    assert serf.asked == [(query, again)]


def test_each_of_several_messages_gets_a_query(network, serf):
    other = READ._replace(role="backup")
    network.ask(READ, again=False)
    network.ask(other, again=False)
    network.listen(2 * QUERY_AFTER_S)
    assert serf.asked == [(READ, False), (other, False)]


def test_unresponsive_voters_no_longer_affect_the_answer_time_estimate(network, link, serf):
    for answered in (("n1", "n2"), ("n1",)):
        network.forget()
        network.ask(READ, again=False)
        link.answers += [(len(link.asked), node, codec.encode(answer(node))) for node in answered]
        assert [network.listen(1.0).node for _ in answered] == list(answered)
    network.forget()
    assert network.answer_s == serf.answer_s


def test_without_the_agent_everything_goes_by_serf(network, link, serf):
    link.is_open = False
    news = m.Announce(b"polity-1", 1, "leader", ZERO, VACANT)
    network.ask(READ, again=False)
    network.announce(news)
    assert (link.asked, serf.asked, serf.announced) == ([], [(READ, False)], [news])


def test_a_request_for_one_node_goes_to_that_node(network, link):
    question = m.AskEnd(b"attempt1", "n2", "leader")
    network.ask(question, again=False)
    assert link.asked == [(question, ["n2"])]


def test_messages_may_be_long_once_all_living_voters_have_answered_directly(network, link, serf):
    serf.last_members = (*serf.last_members[:2], Node("n3", "failed", True))
    for node in ("n1", "n2"):
        assert network.message_bytes == codec.QUERY_BYTES
        link.answers.append((1, node, codec.encode(answer(node))))
        assert network.listen(0).node == node
    assert network.message_bytes > 100_000
    link.is_open = False
    assert network.message_bytes == codec.QUERY_BYTES


def test_a_message_that_is_too_long_for_serf_goes_only_directly(network, link, serf):
    roles = tuple(f"customer {number:04}" for number in range(64))
    many = m.PrepareMany(b"attempt1", b"polity-1", 2, Ballot(1, b"attempt1"), roles)
    network.ask(many, again=False)
    network.ask(READ, again=False)
    network.listen(2 * QUERY_AFTER_S)
    assert link.asked == [(many, []), (READ, [])]
    assert serf.asked == [(READ, False)]


@pytest.mark.parametrize(
    "message", [m.ListLeases(b"attempt1", b"polity-1", 2), m.RenewMany(b"attempt1", b"polity-1", 2, ())]
)
def test_lists_of_leases_count_as_messages_about_many_roles(network, serf, message):
    network.ask(message, again=False)
    network.listen(2 * QUERY_AFTER_S)
    assert serf.asked == []
    assert codec.is_about_many(codec.encode(message))


def test_without_an_agent_socket_a_request_is_sent_as_a_serf_query(tmp_path):
    serf = Agent("n1")
    connect(serf, "polity", AgentAddress(str(tmp_path / "none"))).ask(READ, again=False)
    assert len(serf.asked) == 1


def test_an_agent_that_hangs_does_not_stop_commands(tmp_path):
    path = str(tmp_path / "socket")
    with socket.socket(socket.AF_UNIX) as agent, ExitStack() as earlier:
        agent.bind(path)
        agent.listen(0)
        networks = [connect(None, "polity", AgentAddress(path)) for _ in range(5)]
        for network in networks:
            earlier.callback(network.close)
        assert {network.has_agent for network in networks} == {True, False}


def test_no_serf_query_is_added_to_a_long_queue(network, serf):
    serf.has_room = lambda: False
    network.ask(READ, again=False)
    network.listen(30)
    assert serf.asked == []
    serf.has_room = lambda: True
    network.listen(1.1)
    assert len(serf.asked) == 1


@pytest.mark.parametrize("message", [READ, m.ListRegisters(READ.attempt, READ.polity, READ.epoch, "")])
def test_slow_voters_get_neither_a_repeat_nor_a_query(network, link, serf, message):
    for number in range(20):
        network.ask(message, again=number > 0)
        link.answers.append((NOTICE, "", None))
        network.listen(0.2)
    assert (link.asked, serf.asked) == ([(message, [])], [])


def test_a_message_is_resent_only_to_voters_with_no_answer_pending(network, link, serf):
    network.ask(READ, again=False)
    link.answers += [(1, "n2", None), (1, "n1", codec.encode(answer("n1")))]
    network.listen(0)
    network.ask(READ, again=True)
    link.answers.append((2, "n2", None))
    network.listen(0)
    assert (link.asked[1:], serf.asked) == ([(READ, ["n1", "n2"])], [])


@pytest.mark.parametrize(("is_holder", "queries"), [(True, 1), (False, 0)])
def test_only_a_holder_treats_a_slow_agent_as_hung(network, serf, is_holder, queries):
    network._wait_limit_s = direct.AGENT_WAIT_LIMIT_S
    serf.is_for_holder = is_holder
    network.ask(READ, again=False)
    network.listen(0.8)
    assert len(serf.asked) == queries


def test_a_request_that_is_sent_only_once_bypasses_a_hung_agent(network, serf, clock):
    network._wait_limit_s = direct.AGENT_WAIT_LIMIT_S
    voters = Broadcaster(network)
    list(voters.answers(READ, Deadline(5), lambda asks: asks >= 1))
    assert serf.asked == [(READ, False)]
