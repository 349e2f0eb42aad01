"""Injected bugs in the start of a large group."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import ClassVar

from polity_cli.core.client import large_groups, records
from polity_cli.core.election import steps
from polity_cli.core.membership import bootstrapper, reconcile
from polity_cli.core.membership.member_watch import MemberWatch
from polity_cli.core.operations import census
from tests.proofs.checkers.operation import Violation
from tests.proofs.planted_bugs import bootstraps
from tests.proofs.planted_bugs.checks import Finding
from tests.proofs.planted_bugs.registry import bug
from tests.proofs.simulation import group_start as simulation


@dataclass(frozen=True)
class GroupStart:
    """Runs a scenario of `simulation/group_start.py` until a schedule fails."""

    breaks: str
    scenario: Callable
    name: ClassVar = "group start"

    def run(self, *, with_trace=True):
        for seed in simulation.SEEDS:
            try:
                simulation.simulate(self.scenario, seed)
            except Violation as violation:
                return Finding(f"seed {seed}", str(violation))
        return Finding(f"{len(simulation.SEEDS)} schedules")


@bug(GroupStart("GS1", simulation.failed_coordinator))
def only_the_first_agent_may_bootstrap(patch):
    patch.setattr(bootstrapper, "_COORDINATORS", 1)


@bug(GroupStart("GS1", simulation.latecomers))
def a_bootstrap_also_goes_to_late_nodes(patch):
    shipped = records.VoterListRecords.choose_nodes
    patch.setattr(
        records.VoterListRecords,
        "choose_nodes",
        lambda self, members: self.current and shipped(self, members),
    )


@bug(GroupStart("GS1", simulation.interrupted))
def late_nodes_block_an_interrupted_bootstrap(patch):
    bootstraps.finishing_needs_the_same_nodes(patch)


@bug(GroupStart("GS2", simulation.failed_coordinator))
def an_agent_overlooks_a_bootstrap_in_progress(patch):
    patch.setattr(bootstrapper, "bootstrap_ballot", lambda session: None)


@bug(GroupStart("GS2", simulation.together))
def all_agents_trim_the_list_at_once(patch):
    patch.setattr(reconcile, "_TRIM_TURN_S", 0)


@bug(GroupStart("GS2", simulation.cron_meanwhile))
def elections_do_not_wait_for_the_agents(patch):
    patch.setattr(steps, "wait_for_group_start", lambda *_: None)


@bug(GroupStart("GS2", simulation.scale_out))
def a_new_node_asks_all_others_for_the_list(patch):
    patch.setattr(records, "sample_voter_list", lambda *_: large_groups.NoList.ASK_ALL)


@bug(GroupStart("GS2", simulation.scale_out))
def new_nodes_send_their_elections_to_one_another(patch):
    patch.setattr(records, "skipped_newcomers", lambda *_: set())


@bug(GroupStart("GS4", simulation.second_cluster))
def a_sample_is_trusted_despite_the_tags(patch):
    patch.setattr(large_groups, "may_be_from_stale_node", lambda *_: False)


@bug(GroupStart("GS4", simulation.second_cluster))
def the_voters_skip_the_newcomers_too(patch):
    patch.setattr(records, "skipped_newcomers", lambda _, *rest: large_groups.skipped_newcomers("", *rest))


@bug(GroupStart("GS5", simulation.partitioned))
def a_bootstrap_ignores_failed_members(patch):
    patch.setattr(census, "_counted", lambda members: [node for node in members if node.status == "alive"])
    an_agent_reports_only_its_live_members(patch)


@bug(GroupStart("GS5", simulation.partitioned))
def half_of_the_members_may_bootstrap(patch):
    shipped = census.MemberCensus._total
    patch.setattr(census.MemberCensus, "_total", lambda self, members: shipped(self, members) - 1)


@bug(GroupStart("GS5", simulation.restarts_behind_a_partition))
def a_bootstrap_goes_by_its_own_member_list(patch):
    patch.setattr(census.MemberCensus, "_ask_participants", lambda *_: None)


@bug(GroupStart("GS5", simulation.restarts_behind_a_partition))
def an_agent_reports_only_its_live_members(patch):
    def count_alive(watch, request):
        return {"count": sum(member.status == "alive" for member in watch._members.values())}

    patch.setattr(MemberWatch, "_answer_count", count_alive)


@bug(GroupStart("GS5", simulation.late_tags))
def a_bootstrap_trusts_the_tags_in_the_member_list(patch):
    def take(self, deadline):
        self.untagged = {node.name for node in self._session.members() if node.status == "alive"}

    patch.setattr(census.MemberCensus, "take", take)


@bug(GroupStart("GS6", simulation.three_agents))
def only_tagged_members_count_for_a_bootstrap(patch):
    patch.setattr(census, "_PINGS_S", ())
