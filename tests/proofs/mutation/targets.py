"""Lists the code that decides who wins an election, and the tests that run against its mutants."""

_MODULES = {
    "the kernel": """
        consensus/ballot consensus/quorum consensus/tenure consensus/voter_list consensus/acceptor
        consensus/tally consensus/recovery consensus/operation consensus/verdicts consensus/proposer
    """,
    "the voter": "voter/handler",
    "reconfiguration and horizons": """
        consensus/reconfiguration consensus/reconfiguration_state consensus/reconfiguration_steps
        consensus/next_record consensus/inventory consensus/carry_over consensus/epochs consensus/horizon
    """,
    "the observation of voters": "membership/observation membership/voter_health",
    "the checks against a second cluster": """
        client/cluster_choice operations/existing_cluster client/large_groups client/stale_nodes
        membership/auto_bootstrap operations/census
    """,
    "the take-over": """
        client/sightings transport/sightings election/take_over election/leases election/leased_election
        election/attempt operations/holder_kinds
    """,
    "drains": """
        consensus/drain_marks operations/drains election/eligibility client/vacancy_probe
        election/steps election/proposals
    """,
    "the bootstrap": """
        consensus/bootstrap operations/bootstrap operations/unfinished_bootstrap membership/bootstrap
    """,
}
FILES = [f"polity_cli/core/{module}.py" for modules in _MODULES.values() for module in modules.split()]

TESTED_PACKAGES = {
    "cli",
    "core/client",
    "core/consensus",
    "core/election",
    "core/membership",
    "core/operations",
    "core/voter",
    "roles/failover",
    "services/maintenance",
}
"""Their quick tests always run, together with the quick simulations and the tests of each mutated package."""
