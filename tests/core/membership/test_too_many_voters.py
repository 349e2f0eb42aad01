"""A new cluster with more nodes than a voter list can hold gets advice that fits, without a wait."""

import pytest

from polity_cli.core.client.setup_hints import missing_voters_hint
from polity_cli.core.membership.bootstrap import too_many_voters_error
from polity_cli.core.operations.group_start import wait_for_group_start
from polity_cli.system.clock import Deadline
from tests.proofs.simulator.groups import scripted_group as scripted_group


def with_members(group, count, **fields):
    """Make Serf list this many nodes like n1, and return them."""
    template = group.members()[0]._replace(**fields)
    members = tuple(template._replace(name=f"n{number + 1}") for number in range(count))
    group.members = lambda: members
    return members


@pytest.mark.parametrize(
    ("count", "expects", "waits"),
    [(255, 128, True), (256, 129, False), (300, 256, False), (1000, 501, False)],
)
def test_an_election_waits_only_for_agents_that_can_bootstrap(scripted_group, count, expects, waits):
    group = scripted_group(0, 3)
    members = with_members(group, count, expects=expects)
    began_s = group.now_s
    wait_for_group_start(group.session("n1"), Deadline(40), Deadline(60))
    assert (group.now_s - began_s >= 40) == waits
    assert ("are bootstrapping" in missing_voters_hint(members)) == waits
    assert (too_many_voters_error(members, "polity") is None) == waits


def test_the_hint_fits_the_namespace_and_the_kind_of_voter(scripted_group):
    group = scripted_group(0, 3)
    members = with_members(group, 256)
    assert "`polity leave --namespace shop`" in too_many_voters_error(members, "shop").hint
    assert "force-leave" not in too_many_voters_error(members, "shop").hint
    with_dead_node = [*members[:-1], members[-1]._replace(status="failed")]
    assert "such as n256" in too_many_voters_error(with_dead_node, "shop").hint
    permanent = with_members(group, 256, auto="")
    assert "remove the tag shop=voter" in too_many_voters_error(permanent, "shop").hint
