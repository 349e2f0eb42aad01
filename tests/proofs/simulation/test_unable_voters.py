"""Spares replace the voters that cannot vote, and the simulation finds injected bugs."""

from math import inf

import pytest

from polity_cli.core.membership import policy, voter_health
from polity_cli.core.membership.policy import Absence, next_change
from polity_cli.core.membership.voter_health import ObservedHealth
from tests.proofs.simulation import unable_voters as scenarios
from tests.proofs.simulation.voter_list import simulate, with_facts

pytestmark = pytest.mark.slow
SEEDS = range(10)
_after_check = ObservedHealth.after_check


@pytest.mark.parametrize("scenario", scenarios.SCENARIOS)
def test_only_a_lasting_fault_moves_a_vote(scenario):
    simulate(scenario, SEEDS)


def treat_as_gone(facts, settings):
    absent = {node: Absence("failed", seconds) for node, seconds in facts.unable.items() if seconds >= 120}
    return next_change(facts._replace(absent=absent), settings)


def all_replaceable(facts, settings):
    return next_change(facts._replace(replaceable=frozenset(facts.positions)), settings)


def ignore_settings(facts, settings):
    return next_change(facts, settings._replace(explicit=frozenset()))


def add_up_faults(health, *arguments, **options):
    after = _after_check(health, *arguments, **options)
    return after._replace(unable={**health.unable, **after.unable})


BUGS = {
    "trusts Serf": (policy, "next_change", with_facts(unable={}), "agents_die", "N8"),
    "swaps early": (policy, "UNABLE_GRACE_S", 60, "short_faults", "N8"),
    "adds up faults": (ObservedHealth, "after_check", add_up_faults, "short_faults", "N8"),
    "counts unobserved time": (voter_health, "_LONGEST_STEP_S", inf, "suspended_observer", "N8"),
    "shrinks": (policy, "next_change", treat_as_gone, "no_spare", "N8: the list shrank"),
    "trusts one link": (policy, "next_change", with_facts(heard=frozenset()), "broken_link", "N3"),
    "ignores drains": (policy, "next_change", with_facts(drained=frozenset()), "protected_voters", "N3"),
    "swaps permanent voters": (policy, "next_change", all_replaceable, "protected_voters", "N3"),
    "ignores settings": (policy, "next_change", ignore_settings, "explicit_setting", "N8"),
    "no probation": (policy, "next_change", with_facts(on_probation=frozenset()), "relapses", "N9"),
    "endless probation": (voter_health, "PROBATION_S", inf, "relapses", "N6"),
}


@pytest.mark.parametrize("bug", BUGS)
def test_an_injected_bug_is_found(bug, monkeypatch):
    target, name, replacement, scenario, violated = BUGS[bug]
    monkeypatch.setattr(target, name, replacement)
    with pytest.raises(AssertionError, match=violated):
        simulate(getattr(scenarios, scenario), SEEDS)
