"""Voters spread over zones, a group of one grows and shrinks, and the simulation finds injected bugs."""

import pytest

from polity_cli.core.membership import policy
from polity_cli.core.membership.placement import VoterPlacement
from polity_cli.core.membership.policy import next_change
from tests.proofs.simulation import voter_placement as scenarios
from tests.proofs.simulation.voter_list import simulate, with_facts

pytestmark = pytest.mark.slow
SEEDS = range(40)


@pytest.mark.parametrize("scenario", scenarios.SCENARIOS)
def test_the_voters_settle_in_the_right_places(scenario):
    simulate(scenario, SEEDS)


def all_replaceable(facts, settings):
    return next_change(facts._replace(replaceable=frozenset(facts.responding)), settings)


def swap_blindly(placement, voters, movable, spares):
    if not (spares and movable and placement.critical_zones(voters)):
        return voters
    return voters - {placement.most_crowded(movable, voters)} | {placement.best_spare(spares, voters)}


def add_every_spare(size, spares, max_voters):
    return max(size, min(size + spares, max_voters))


BUGS = {
    "never spreads": (policy, "_spread_over_zones", lambda facts, _: facts.voters, "zone_outages", "N6"),
    "swaps without a gain": (VoterPlacement, "spread", swap_blindly, "zones_start_in_turn", "N3"),
    "moves permanent voters": (policy, "next_change", all_replaceable, "zones_start_in_turn", "N3"),
    "moves drained voters": (policy, "next_change", with_facts(drained=set()), "zones_start_in_turn", "N3"),
    "trusts a zone at once": (policy, "STEADY_AFTER_S", 0, "flapping_zone", "N2"),
    "trims by name": (VoterPlacement, "most_crowded", lambda _, n, v: max(n), "subnets_without_zones", "N6"),
    "adds by name": (VoterPlacement, "best_spare", lambda _, n, v: min(n), "subnets_without_zones", "N6"),
    "adds a second voter": (policy, "size_with_spares", add_every_spare, "group_of_one", "N7"),
    "never shrinks to one": (policy, "_shrink_to_one", lambda voters, _: voters, "group_of_one", "N7"),
    "shrinks at once": (policy, "next_change", with_facts(may_shrink_to_one=True), "group_of_one", "N[34]"),
}


@pytest.mark.parametrize("bug", BUGS)
def test_an_injected_bug_is_found(bug, monkeypatch):
    target, name, replacement, scenario, violated = BUGS[bug]
    monkeypatch.setattr(target, name, replacement)
    with pytest.raises(AssertionError, match=violated):
        simulate(getattr(scenarios, scenario), SEEDS)
