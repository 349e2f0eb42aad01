"""What a node knows without asking other nodes."""

from types import SimpleNamespace

import pytest

from polity_cli.core.client.local import known_history, known_tenure, node_name, open_ledger, voter_nodes
from polity_cli.errors import SerfProtocolError, Unfit
from tests.proofs.simulator.calls import elect
from tests.proofs.simulator.cluster import bootstrapped
from tests.proofs.simulator.faults import Drop, Only, Way
from tests.proofs.simulator.voter_lists import ROLE


@pytest.mark.parametrize(("name", "error"), [("", SerfProtocolError), ("n" * 200, Unfit)])
def test_a_node_name_must_be_valid_for_a_ledger(name, error):
    with pytest.raises(error):
        node_name(SimpleNamespace(stats=lambda: {"agent": {"name": name}}))


def test_no_ledger_is_made_for_a_node_without_one(tmp_path):
    with pytest.raises(Unfit, match="n1 has no ledger"):
        open_ledger(str(tmp_path), "polity", "n1")
    assert list(tmp_path.iterdir()) == []


def test_a_fast_vote_is_not_reported_as_the_holder_until_it_is_announced():
    cluster, record = bootstrapped(3)
    cluster.faults = [Only(Way.NEWS, Drop(1.0))]
    elect(cluster, record, "n1", hint=True)
    ledger = cluster.ledger("n2")
    assert (known_tenure(ledger, ROLE).holder, known_history(ledger, ROLE, limit=9)) == (None, [])
    cluster.send_query("n2", cluster.news[0])
    assert known_tenure(ledger, ROLE).holder == known_history(ledger, ROLE, limit=9)[0].holder == "n1"


def test_a_node_knows_the_voters_only_after_it_has_stored_a_voter_list(simulated):
    simulated(3, 4)
    assert [voter_nodes("", node) for node in ("n1", "n4")] == [{"n1", "n2", "n3"}, None]
