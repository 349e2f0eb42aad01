"""Subscriptions to a scripted agent; `tests/real/cluster/test_voter_processes.py` disconnects from real
ones.
"""

from types import SimpleNamespace

import pytest

from polity_cli.core.transport.subscription import DISCONNECT_TIMEOUT_S, SafeDisconnect, subscribe
from polity_cli.errors import SerfRequestError, SerfTimeout, SerfUnreachable
from polity_cli.serf.types import QueryEvent
from polity_cli.system.stop import Stop
from tests.proofs.simulator.source import replace_source


class Agent:
    """An agent and its client in one. Queries come back as events; a script may answer them first."""

    def __init__(self, events=(), *, scripts=True):
        self.asked = []
        self.scripts_come_first = False
        self.streams = 0
        self.is_closed = False
        self.hangs = False
        self._events = list(events)
        self._scripts = {"query:polity": "polity-hook"} if scripts else {}

    def __enter__(self):
        return self

    def __exit__(self, *error):
        self.is_closed = True

    def stats(self, *, timeout_s):
        if self.hangs:
            raise SerfTimeout(f"no answer for {timeout_s} s")
        return {"agent": {"name": "n1"}, "event_handlers": self._scripts}

    def query(self, name, payload, **_):
        self.asked.append(payload)
        self._events.append(query(payload))

    def respond(self, query_id, payload):
        if self.scripts_come_first:
            raise SerfRequestError("No pending queries matching ID")

    def stream(self, events):
        self.streams += 1
        return SimpleNamespace(stop=lambda: None, next=self._next)

    def _next(self, timeout_s):
        event = self._events.pop(0) if self._events else None
        if isinstance(event, Exception):
            raise event
        return event


def query(payload):
    return QueryEvent(7, "polity", 1, payload)


@pytest.fixture
def now(monkeypatch):
    time_s = [100.0]
    replace_source(monkeypatch, monotonic=lambda: time_s[0])
    return time_s


def received(agents, *, stop_after, votes=True):
    """The payloads that a subscription to one agent after the other handles; stops after so many."""
    stop = Stop()
    payloads = []

    def handle(client, event):
        if event is not None:
            payloads.append(event.payload)
        if len(payloads) >= stop_after:
            stop.set()

    subscribe(lambda: agents.pop(0), "polity", handle, stop=stop, votes=votes)
    return payloads


def test_events_arrive_through_a_restart_of_the_agent_and_during_the_disconnect():
    first = Agent([query(b"1"), SerfUnreachable("gone")])
    second = Agent([query(b"2"), query(b"3")])
    assert received([first, second], stop_after=2) == [b"1", b"2", b"3"]
    assert first.is_closed
    assert second.is_closed
    assert len(second.asked) == 1


def test_a_non_voting_client_disconnects_immediately_from_an_agent_without_scripts():
    agent = Agent([query(b"1")], scripts=False)
    assert received([agent], stop_after=1, votes=False) == [b"1"]
    assert agent.is_closed
    assert not agent.asked


@pytest.mark.parametrize("votes", [True, False])
def test_no_probe_reaches_the_handlers_of_a_node_without_polity_traffic(votes):
    agent = Agent()
    agent._scripts = {"*:": "update-load-balancer"}
    assert received([agent], stop_after=0, votes=votes) == []
    assert agent.is_closed
    assert not agent.asked


def test_probes_do_not_pile_up_behind_a_handler_that_is_not_a_hook(now):
    agent = Agent()
    disconnect = SafeDisconnect(agent, "polity", "n1", repeats=False)
    for now[0] in (100.0, 101.5, 103.0):
        assert not disconnect.is_safe(None)
    assert len(agent.asked) == 1


def test_a_client_disconnects_immediately_from_a_hung_agent():
    agent = Agent([query(b"1")])
    agent.hangs = True
    assert received([agent], stop_after=1) == [b"1"]
    assert agent.is_closed
    assert not agent.asked


def test_a_client_ordered_before_the_scripts_disconnects_when_its_query_arrives(now):
    agent = Agent()
    disconnect = SafeDisconnect(agent, "polity", "n1")
    assert not disconnect.is_safe(None)
    assert not disconnect.is_safe(query(b"another client's"))
    assert disconnect.is_safe(query(agent.asked[0]))


def test_a_client_ordered_after_the_scripts_reshuffles_the_handlers_and_probes_again(now):
    agent = Agent()
    agent.scripts_come_first = True
    disconnect = SafeDisconnect(agent, "polity", "n1")
    assert not disconnect.is_safe(None)
    assert not disconnect.is_safe(query(agent.asked[0]))
    assert (len(agent.asked), agent.streams) == (2, 1)
    agent.scripts_come_first = False
    assert disconnect.is_safe(query(agent.asked[1]))


def test_the_delayed_arrival_of_an_earlier_probe_also_allows_the_disconnect(now):
    """With many queries under way, each waits until the scripts have handled the ones before it."""
    agent = Agent()
    disconnect = SafeDisconnect(agent, "polity", "n1")
    for now[0] in (100.0, 101.5, 103.0):
        assert not disconnect.is_safe(None)
    assert len(set(agent.asked)) == 3
    assert disconnect.is_safe(query(agent.asked[0]))


def test_the_disconnect_has_a_time_limit(now):
    disconnect = SafeDisconnect(Agent(), "polity", "n1")
    assert not disconnect.is_safe(None)
    now[0] += DISCONNECT_TIMEOUT_S
    assert disconnect.is_safe(None)
