"""With this node's agent, a Serf agent that fails only loses messages."""

from unittest.mock import Mock

import pytest

from polity_cli.core.transport.serf_fallback import SerfFallback
from polity_cli.errors import SerfTimeout
from tests.core.transport.fakes import READ
from tests.core.transport.serf_agent import Agent

CALLS = {
    "members": lambda network: network.members(),
    "query": lambda network: network.ask(READ, again=False),
    "wait_any": lambda network: network.listen(0),
}


def failing(call, *, has_agent, is_for_holder=True):
    serf = Agent("n1")
    setattr(serf, call, Mock(side_effect=SerfTimeout("it hangs")))
    network = SerfFallback(serf, "polity", lambda: has_agent)
    network.is_for_holder = is_for_holder
    network.assume_members(["n1", "n2"])
    return serf, network


@pytest.mark.parametrize("call", CALLS)
def test_only_a_holder_continues_without_serf(call):
    with pytest.raises(SerfTimeout):
        CALLS[call](failing(call, has_agent=True, is_for_holder=False)[1])


@pytest.mark.parametrize("call", CALLS)
def test_without_the_agent_a_failure_is_an_error(call):
    with pytest.raises(SerfTimeout):
        CALLS[call](failing(call, has_agent=False)[1])


@pytest.mark.parametrize("call", CALLS)
def test_after_a_failure_only_a_repeated_message_tries_serf(call):
    serf, network = failing(call, has_agent=True)
    CALLS[call](network)
    delattr(serf, call)
    network.ask(READ, again=False)
    assert ([node.name for node in network.members()], serf.asked) == (["n1", "n2"], [])
    network.ask(READ, again=True)
    network.ask(READ, again=False)
    assert ([node.name for node in network.members()], len(serf.asked)) == (["n1"], 2)


@pytest.mark.parametrize(
    ("nodes", "queued", "has_room"),
    [(3, 30, True), (3, 31, False), (11, 8, True), (11, 9, False), (1, 99, True)],
)
def test_only_holders_and_lone_nodes_add_queries_to_a_long_serf_queue(nodes, queued, has_room):
    serf = Agent(*(f"n{number}" for number in range(nodes)))
    serf.queued = queued
    network = SerfFallback(serf, "polity", lambda: True)
    assert network.has_room() == has_room
    network.is_for_holder = True
    assert network.has_room()
