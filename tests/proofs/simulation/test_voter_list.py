"""The policy for the voter list keeps its promises, and the simulation finds injected bugs."""

import pytest

from polity_cli.core.membership import policy, readiness
from polity_cli.core.membership.policy import _use_spares, next_change
from tests.proofs.simulation import voter_list as simulation
from tests.proofs.simulation.voter_list import with_facts

SEEDS = range(40)


@pytest.mark.parametrize("scenario", simulation.SCENARIOS)
def test_the_voter_list_converges_and_keeps_its_quorum(scenario):
    simulation.simulate(scenario, SEEDS)


def with_settings(**changed):
    return lambda facts, settings: next_change(facts, settings._replace(**changed))


def only_adds(voters, nodes, *arguments, **options):
    return _use_spares(voters, [], *arguments, **options)


BUGS = {
    "permanent in a refresh": (policy, "next_change", simulation.permanent_policy, "refresh", "N2"),
    "permanent in a scale-in": (policy, "next_change", simulation.permanent_policy, "scaling", "N2"),
    "no limit": (policy, "next_change", with_settings(max_voters=100), "refresh", "N2"),
    "no grace period": (policy, "next_change", with_settings(leave_grace_s=10), "staged_shutdown", "N5"),
    "ignores drains": (policy, "next_change", with_facts(drained=frozenset()), "flapping", "N3"),
    "drains never lapse": (policy, "_lapsed_drains", lambda facts: set(), "terminated_while_drained", "N2"),
    "drains lapse only at risk": (policy, "DRAINED_GRACE_S", 1e9, "terminated_while_drained", "N2"),
    "drains lapse early": (policy, "DRAINED_GRACE_S", 60, "terminated_while_drained", "N3"),
    "ignores reboots": (policy, "next_change", with_facts(rebooting=frozenset()), "rolling_reboot", "N3"),
    "ignores leaves": (policy, "next_change", with_facts(leaving=frozenset()), "simultaneous_leaves", "N2"),
    "always trims": (policy, "next_change", with_facts(may_trim=True), "chosen_list", "N3"),
    "never trims": (policy, "next_change", with_facts(may_trim=False), "refresh", "N2"),
    "never swaps": (policy, "_use_spares", only_adds, "refresh", "N2"),
    "keeps the dead": (policy, "_remove_dead", lambda voters, dead: voters, "scaling", "N2"),
    "shrinks to two": (policy, "can_shrink", lambda voters: voters.n > 2, "simultaneous_leaves", "N4"),
    "forgets tags": (simulation.World, "share_memory", lambda *arguments: None, "forgotten_voter", "N2"),
    "always ready": (readiness, "why_not_ready", lambda *arguments: "", "scaling", "N1"),
}


@pytest.mark.parametrize("bug", BUGS)
def test_an_injected_bug_is_found(bug, monkeypatch):
    module, name, replacement, scenario, violated = BUGS[bug]
    monkeypatch.setattr(module, name, replacement)
    with pytest.raises(AssertionError, match=violated):
        simulation.simulate(getattr(simulation, scenario), SEEDS)
