"""`NodeAgent` on a real ledger, with a stand-in for Serf. Its threads are recorded, and not started."""

import sys
import threading
from types import SimpleNamespace
from unittest.mock import Mock, create_autospec

import pytest

from polity_cli.agent import node_agent
from polity_cli.agent.features import AgentFeatures
from polity_cli.agent.launch import AgentLaunch
from polity_cli.agent.node_agent import AgentParts, NodeAgent, open_checked_ledger
from polity_cli.agent.voter_state import VoterState
from polity_cli.core.client.client import Client
from polity_cli.core.config.settings import Settings
from polity_cli.core.consensus.ballot import ID_BYTES
from polity_cli.core.consensus.messages import Fetch
from polity_cli.core.transport.serf_queries import VOTER_TAG
from polity_cli.core.wire import codec
from polity_cli.errors import LedgerError, SerfUnreachable
from polity_cli.serf.types import QueryEvent
from polity_cli.system.stop import Stop
from tests.support.commands import NO_AGENT

QUERY = QueryEvent(7, "polity", 1, codec.encode(Fetch(bytes(ID_BYTES), b"", 0)))
THREADS = [
    "beats",
    "bootstrap",
    "exchange",
    "logs",
    "members",
    "record",
    "rejoin",
    "rescue",
    "tags",
    "voter-watch",
]


class FakeSerf:
    def __init__(self, name="n1", *, has_tag=True):
        self.name = name
        self.tags = {"polity": VOTER_TAG} if has_tag else {}
        self.answered = []

    def stats(self):
        return {"agent": {"name": self.name}, "serf": {"encrypted": "true"}}

    def members_filtered(self, *, name):
        return [SimpleNamespace(name=self.name, tags=self.tags)]

    def respond(self, query_id, reply):
        self.answered.append(query_id)

    def __enter__(self):
        return self

    def __exit__(self, *error):
        pass


@pytest.fixture
def threads(monkeypatch):
    names = []

    def record(name, *_):
        if name != "ready":  # one for each connection
            names.append(name)
        return Mock()

    monkeypatch.setattr(node_agent, "start_thread", record)
    monkeypatch.setattr(sys, "setswitchinterval", lambda _: None)
    return names


@pytest.fixture
def parts(tmp_path):
    stopping = Stop()
    return AgentParts(
        client=Client(Settings(NO_AGENT, None, str(tmp_path), "polity", None)),
        features=create_autospec(AgentFeatures, instance=True),
        maintainer=Mock(),
        state=VoterState(),
        served_serf=Mock(),
        launch=AgentLaunch(),
        reloading=threading.RLock(),
        leaving=Stop(stopping),
        stopping=stopping,
        sets_voter_tag=False,
        expect=0,
    )


@pytest.fixture
def agent(parts, threads):
    made = NodeAgent(parts, "n1", open_checked_ledger(parts.client.settings, "n1"))
    assert threads == []
    made.start()
    yield made
    made.close()


def test_it_answers_on_each_connection_and_starts_its_threads_once(agent, parts, threads):
    for serf in (FakeSerf(), FakeSerf()):
        agent.handle_event(serf, None)
        agent.handle_event(serf, QUERY)
        assert serf.answered == [QUERY.id]
        assert agent.voting_connection is serf
    assert sorted(threads) == THREADS
    assert parts.features.on_connected.call_count == 2


def test_a_node_without_the_tag_is_no_voter_until_serf_returns_with_it(agent, parts):
    agent.handle_event(FakeSerf(has_tag=False), None)
    assert not parts.state.is_voter
    agent.handle_event(FakeSerf(), None)
    assert parts.state.is_voter


@pytest.mark.parametrize("step", ["check_same_serf", "tags_of", "warn_about_unused_key"])
def test_the_next_connection_completes_a_start_that_serf_has_interrupted(agent, threads, monkeypatch, step):
    with monkeypatch.context() as patch:
        patch.setattr(node_agent, step, Mock(side_effect=SerfUnreachable("gone")))
        with pytest.raises(SerfUnreachable):
            agent.handle_event(FakeSerf(), None)
    assert agent.voting_connection is None
    agent.handle_event(serf := FakeSerf(), QUERY)
    assert serf.answered == [QUERY.id]
    assert sorted(threads) == THREADS


def test_it_never_votes_again_once_serf_has_had_another_name(agent, parts):
    agent.handle_event(FakeSerf(), None)
    for serf in (FakeSerf("n2"), FakeSerf()):
        agent.handle_event(serf, QUERY)
        assert serf.answered == []
    assert parts.stopping.is_set()


def test_a_new_name_that_the_exchange_notices_stops_the_voter_too(agent, parts, monkeypatch):
    agent.handle_event(serf := FakeSerf(), None)
    monkeypatch.setattr(node_agent, "open_client", lambda *_: FakeSerf("n2"))
    with pytest.raises(SerfUnreachable, match="no longer n1"):
        agent.connect_for_exchange()
    parts.features.set_serf_reachable.assert_called_once_with(False)
    agent.handle_event(serf, QUERY)
    assert serf.answered == []


def test_a_reload_before_the_first_event_starts_no_thread(agent, threads):
    agent.apply_zone()
    agent.apply_direct_settings()
    assert threads == ["beats"]


def test_a_ledger_that_fails_its_check_is_closed(parts, monkeypatch):
    ledger = Mock(check=lambda: ["page 2 is never used"])
    monkeypatch.setattr(node_agent.Ledger, "open", lambda *_: ledger)
    with pytest.raises(LedgerError, match="is damaged"):
        open_checked_ledger(parts.client.settings, "n1")
    ledger.close.assert_called_once()
