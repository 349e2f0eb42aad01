"""What a session adds to an operation: the voter set, the local ledger, and argument checks."""

import pytest

from polity_cli.core.consensus.operation import Verdict
from polity_cli.errors import BadInput, NotFounded
from polity_cli.system.clock import Deadline
from tests.proofs.simulator.elections import elect_role


def test_only_an_election_bootstraps_a_cluster(simulated):
    session = simulated(0, 3).session("n1")
    for operation in (session.who, session.recall, session.forget, session.elect):
        with pytest.raises(NotFounded):
            operation("job")
    assert elect_role(session, "job", deadline=Deadline(15)).verdict is Verdict.WON
    assert [voter.node for voter in session.bootstrapped.voters] == ["n1", "n2", "n3"]


def test_the_local_ledger_saves_a_round_trip_but_only_on_a_voter(simulated):
    cluster = simulated(3, 4)
    cluster.enter(cluster.record, "n4")
    assert [cluster.session(node).elect(f"job of {node}").round_trips for node in ("n1", "n4")] == [1, 2]


def test_a_quorum_function_may_ask_for_all_votes_but_not_for_more(simulated):
    session = simulated(5).session("n1")
    with pytest.raises(BadInput, match="asks for 6 of 5 votes"):
        session.elect("job", quorum_func=lambda voters: voters + 1)
    assert session.elect("job", quorum_func=lambda voters: voters).required == 5


def test_a_role_is_transferred_only_to_a_node_that_serf_shows_alive(simulated):
    cluster = simulated(3)
    session = cluster.session("n1")
    session.elect("job")
    cluster.status |= {"n1": "leaving", "n3": "failed"}
    with pytest.raises(BadInput, match="does not show n3 as alive") as caught:
        session.transfer("job", "n3")
    assert caught.value.hint == "these nodes are alive: n2"
    assert session.transfer("job", "n1", anew=True).tenure.term == 3
