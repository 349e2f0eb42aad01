"""Injected bugs in the automatic bootstrap, and in the rule for stale nodes."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import ClassVar

from polity_cli.core.client import cluster_choice, records, stale_nodes
from polity_cli.core.membership import auto_bootstrap, bootstrap, bootstrapper, quorum_probe
from polity_cli.core.operations import bootstrap as client_bootstrap
from polity_cli.core.operations import existing_cluster
from polity_cli.roles.run.running_work import RunningWork
from tests.proofs.checkers.operation import Violation
from tests.proofs.planted_bugs.checks import Finding
from tests.proofs.planted_bugs.registry import bug
from tests.proofs.simulation import other_clusters as simulation


@dataclass(frozen=True)
class OtherClusters:
    """Runs a scenario of `simulation/other_clusters.py` until a schedule fails."""

    breaks: str
    scenario: Callable
    name: ClassVar = "other clusters"

    def run(self, *, with_trace=True):
        for seed in simulation.SEEDS:
            try:
                simulation.simulate(self.scenario, seed)
            except Violation as violation:
                return Finding(f"seed {seed}", str(violation))
        return Finding(f"{len(simulation.SEEDS)} schedules")


@bug(OtherClusters("Y1", simulation.expected_agents))
def an_election_ignores_the_expected_number(patch):
    patch.setattr(bootstrap, "expected_voters", lambda members: 0)


@bug(OtherClusters("Y2", simulation.expected_agents))
def expect_counts_as_a_plan_of_init(patch):
    patch.setattr(bootstrap, "has_plan", bootstrap.expected_voters)


@bug(OtherClusters("Y3", simulation.replacements))
def a_bootstrap_asks_no_non_voter(patch):
    patch.setattr(auto_bootstrap, "find_existing_cluster", lambda *_: None)


@bug(OtherClusters("Y3", simulation.replacements))
def a_bootstrap_overlooks_a_non_voter_behind_a_firewall(patch):
    patch.setattr(existing_cluster, "_ask_through_serf", lambda *_: None)


@bug(OtherClusters("Y3", simulation.replacements))
def an_agent_retries_until_the_non_voter_is_silent(patch):
    patch.setattr(bootstrapper, "SecondClusterRefused", ())


@bug(OtherClusters("Y4", simulation.replacements))
def a_silent_agent_counts_as_knowing_a_cluster(patch):
    patch.setattr(existing_cluster, "_ask_through_serf", lambda _, nodes, __: min(nodes, default=None))


@bug(OtherClusters("Y5", simulation.dead_node))
def candidates_blame_each_other_for_a_dead_node(patch):
    patch.setattr(client_bootstrap, "_missing_nodes", lambda *_: ())


@bug(OtherClusters("Y6", simulation.stale_nodes))
def an_abandoned_run_file_counts_as_work(patch):
    patch.setattr(RunningWork, "exists", lambda work: bool(work._recorded_terms()))


def _assume(patch, **fields):
    shipped = stale_nodes.is_stale
    patch.setattr(stale_nodes, "is_stale", lambda answer: shipped(answer and answer._replace(**fields)))


@bug(OtherClusters("Y7", simulation.active_nodes))
def a_permanent_voter_can_be_stale(patch):
    _assume(patch, is_replaceable=True)


@bug(OtherClusters("Y7", simulation.active_nodes), OtherClusters("Y8", simulation.stale_nodes))
def a_node_with_a_quorum_can_be_stale(patch):
    _assume(patch, has_quorum=False)


@bug(OtherClusters("Y7", simulation.active_nodes))
def a_node_with_running_work_can_be_stale(patch):
    _assume(patch, has_work=False)


@bug(OtherClusters("Y7", simulation.active_nodes))
def a_node_with_a_pin_can_be_stale(patch):
    _assume(patch, has_pin=False)


@bug(OtherClusters("Y7", simulation.active_nodes))
def a_silent_node_is_stale(patch):
    shipped = stale_nodes.is_stale
    patch.setattr(stale_nodes, "is_stale", lambda answer: answer is None or shipped(answer))


@bug(OtherClusters("Y7", simulation.active_nodes))
def one_stale_node_vouches_for_its_cluster(patch):
    patch.setattr(stale_nodes, "tagged_for_other_clusters", lambda *_: set())


@bug(OtherClusters("Y7", simulation.active_nodes))
def an_agent_overlooks_a_quorum_that_needs_serf(patch):
    patch.setattr(quorum_probe, "_ask_through_serf", lambda *_: {})


@bug(OtherClusters("Y9", simulation.stale_nodes))
def a_new_node_joins_the_cluster_that_answers_first(patch):
    patch.setattr(records, "choose_cluster", lambda voters, fetched: fetched)


@bug(OtherClusters("Y9", simulation.stale_nodes))
def a_new_node_does_not_wait_for_a_slow_cluster(patch):
    patch.setattr(cluster_choice, "tagged_for_other_clusters", lambda *_: set())


@bug(OtherClusters("Y10", simulation.renamed_hosts))
def a_bootstrap_ignores_the_ledger_of_the_previous_host_name(patch):
    patch.setattr(auto_bootstrap, "renamed_host_error", lambda session: None)
