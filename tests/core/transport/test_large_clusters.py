"""Neither `doctor` nor an outage makes an agent of a large cluster talk to all nodes at once."""

import asyncio
from collections import Counter
from unittest.mock import Mock

import pytest

from polity_cli.core.client.client import Client
from polity_cli.core.consensus.messages import Fetch
from polity_cli.core.transport.endpoint import Peer
from polity_cli.core.transport.exchange import link
from polity_cli.core.transport.exchange.directory import ClusterView
from polity_cli.core.transport.exchange.server import Exchange
from polity_cli.core.transport.serf_queries import SerfNetwork
from polity_cli.core.transport.spares import cluster_label
from polity_cli.doctor import direct as doctor
from polity_cli.monitoring.status import survey
from polity_cli.monitoring.status.status import Status
from tests.proofs.simulator.source import replace_source

SPARES = [f"spare{number}" for number in range(20)]


@pytest.mark.parametrize("kind", ["link", "heartbeat_link"])
def test_connections_to_spares_start_one_by_one_and_never_delay_a_voter(monkeypatch, kind):
    iteration, started = 0, {}

    async def connect(host, *_):
        started[host] = iteration
        raise ConnectionRefusedError

    async def ask_all():
        nonlocal iteration
        exchange = Exchange(Mock(), node="n1", namespace="polity", path="", listen_on=("", 0))
        exchange._greeter = Mock()
        peers = {node: Peer(node, Mock()) for node in (*SPARES, "voter")}
        async with exchange._tasks:
            exchange._update_links(ClusterView("", peers, frozenset(), frozenset(SPARES)))
            for node in peers:
                getattr(exchange, kind)(node).ask(b"", lambda answer: None)
            while len(started) < len(peers):
                await asyncio.sleep(0)
                iteration += 1

    monkeypatch.setattr(link, "connect_to_peer", connect)
    asyncio.run(ask_all())
    assert started.pop("voter") <= min(started.values())
    assert max(Counter(started.values()).values()) == 1


def test_doctor_waits_for_as_long_as_answers_arrive(monkeypatch):
    waiting = list(SPARES)
    replace_source(monkeypatch, monotonic=lambda: 0.5 * (len(SPARES) - len(waiting)))
    agent = Mock(is_open=True, ask=lambda *_: 1, next=lambda: (1, waiting.pop(), b"page"))
    assert doctor._ask_directly(agent, b"", SPARES).keys() == set(SPARES)


@pytest.fixture
def outage(simulated, monkeypatch):
    """A group of 20 nodes in which only the first of three voters is left. Sessions are an agent's."""
    cluster = simulated(3, 20)
    cluster.kill("n2", "n3")
    members = tuple(node._replace(auto=cluster_label(cluster.record)) for node in cluster.members())
    monkeypatch.setattr(cluster, "members", lambda: members)
    monkeypatch.setattr(Client.dialer, "samples_spares", True)
    return cluster


def test_an_agent_limits_its_serf_queries_once_a_spare_has_answered(outage):
    session, serf = outage.session("n1"), Mock(addr="test")
    network = SerfNetwork(serf, "polity")
    network.addressing, network._nodes = session.voters.network.addressing, outage.members()
    sample = {node.name for node in session.members() if node.is_live_voter} - {"n1"}

    def recipients():
        network.ask(Fetch(bytes(8), b"", 0), again=True)
        return set(serf.query.call_args.kwargs["filter_nodes"])

    assert recipients() == set()  # the spares may be unreachable, and newer voters must be found
    session.voters.cluster_id_by_node[min(sample)] = outage.record.polity
    assert len(sample) == 3
    assert recipients() == {"n1", "n2", "n3", *sample}


@pytest.mark.parametrize(("is_constant", "count"), [(True, 4), (False, None)])
def test_only_notifications_skip_the_reports_of_most_nodes(outage, monkeypatch, is_constant, count):
    monkeypatch.setattr(survey, "read_reports", read_reports := Mock(return_value={}))
    assert Status(outage.settings("n1"), is_constant=is_constant).read().data["outcome"] == "no_quorum"
    _, nodes = read_reports.call_args.args
    assert (nodes and len(nodes)) == count
