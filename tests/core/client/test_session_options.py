"""A session keeps the options with which it was opened, and a `with` block deviates only while it lasts."""

from unittest.mock import Mock

import pytest

from polity_cli.core.client.client import Client
from polity_cli.core.client.connect import Dialer
from polity_cli.core.client.session import Session, SessionOptions
from polity_cli.core.consensus.rollback import NO_CHECK
from polity_cli.core.operations.direct_reads import avoiding_serf, not_waiting_for_agent
from polity_cli.core.operations.own_voter import ignoring_ledger
from polity_cli.errors import NoQuorum
from polity_cli.system.clock import Deadline


def modes(session):
    network = session.connections.network
    return {
        "waits": session.voters.waits_for_agent,
        "ignores other clusters": session.voters.ignores_other_clusters,
        "suppresses checks": NO_CHECK in network.addressing.serial_entries(),
        "avoids serf": network.avoids_serf,
        "ignores ledger": session.ledger is None,
    }


def test_options_apply_to_one_session_only(simulated):
    options = SessionOptions(waits_for_agent=True, suppresses_hook_checks=True, keeps_to_own_cluster=True)
    with simulated(3).client("n1") as client:
        with client.session(options=options) as session:
            active = {name for name, is_on in modes(session).items() if is_on}
            assert active == {"waits", "ignores other clusters", "suppresses checks"}
            with pytest.raises(AttributeError):
                session.options = SessionOptions()
        with client.session() as session:
            assert not any(modes(session).values())


def test_a_node_without_a_cluster_has_none_to_keep_to(simulated):
    session = simulated(0, 3).session("n1", options=SessionOptions(keeps_to_own_cluster=True))
    assert not session.voters.ignores_other_clusters


@pytest.mark.parametrize(
    "deviation", [avoiding_serf, not_waiting_for_agent, ignoring_ledger, Session.ignoring_other_clusters]
)
def test_a_deviation_ends_with_its_block_even_after_an_error(simulated, deviation):
    session = simulated(3).session("n1", options=SessionOptions(waits_for_agent=True))
    before = modes(session)

    def fail():
        with deviation(session):
            assert modes(session) != before
            raise NoQuorum("no answer")

    with pytest.raises(NoQuorum):
        fail()
    assert modes(session) == before


def test_asking_for_the_own_voter_leaves_the_routing_alone(simulated, monkeypatch):
    monkeypatch.setattr(Session, "has_agent", True)
    session = simulated(3).session("n1")
    session.voter_list()
    before = dict(vars(session.connections.network))
    assert session.has_own_voter(Deadline(5))
    assert vars(session.connections.network) == before


def test_a_given_dialer_serves_only_its_client(simulated):
    cluster, dialer = simulated(1), Mock(Dialer)
    assert Client(cluster.settings("n1"), dialer=dialer).serf() is dialer.serf.return_value
    assert cluster.client("n1").dialer is not dialer
