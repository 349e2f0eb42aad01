"""The bootstrap that `polity init` plans."""

from contextlib import contextmanager

import pytest

from polity_cli.core.membership.auto_bootstrap import bootstrap_if_planned
from polity_cli.core.membership.bootstrap import rule_for
from polity_cli.devcluster import wait_for
from polity_cli.errors import FoundingRefused
from polity_cli.system.clock import Deadline
from tests.proofs.simulator.elections import elect_role
from tests.support.sessions import session_on


@contextmanager
def expecting(node, voters):
    """A new session after the tag is set, because a session keeps its list of members for a moment."""
    with node.serf() as serf:
        # Serf loses one of two changes of tags that overlap, so the agents set their tags first.
        wait_for(lambda: all("polity-direct" in member.tags for member in serf.members()), 20, "the agents")
        serf.tags({"polity-expect": str(voters)})
        with session_on(node) as session:
            yield session


@pytest.mark.parametrize("voters", range(1, 10))
def test_a_minority_of_the_expected_voters_may_fail(voters):
    assert rule_for(voters)(voters) == voters // 2 + 1
    assert rule_for(voters).min_votes == (1 if voters == 1 else 2)


@pytest.mark.slow
def test_an_election_bootstraps_the_cluster_only_with_the_expected_number_of_voters(cluster):
    nodes = cluster(3, voters="agent").nodes
    with expecting(nodes[0], 4) as session:
        assert bootstrap_if_planned(session, deadline=Deadline(15)) is None
        with pytest.raises(FoundingRefused, match="at least 4 voters"):
            elect_role(session, "a", deadline=Deadline(15))
    with expecting(nodes[0], 3) as session:
        elect_role(session, "a", deadline=Deadline(15))
        assert session.bootstrapped.current.q == 2


@pytest.mark.slow
def test_a_lone_node_does_not_bootstrap_a_cluster_automatically(cluster):
    (node,) = cluster(1, voters="agent").nodes
    with expecting(node, 1) as session:
        assert bootstrap_if_planned(session, deadline=Deadline(15)) is None
        with pytest.raises(FoundingRefused, match="at least 3 voters"):
            elect_role(session, "a", deadline=Deadline(15))
