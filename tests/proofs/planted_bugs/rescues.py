"""Injected bugs in the rescue of replaceable voters."""

from collections.abc import Callable
from dataclasses import dataclass
from math import inf
from typing import ClassVar

from polity_cli.core.consensus import group_rescue, history, rescue
from polity_cli.core.consensus.group_rescue import Census
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.core.consensus.term_floor import floor_of
from polity_cli.core.membership.group_rescue import coordinator, notes
from polity_cli.core.membership.group_rescue.coordinator import RescueCoordinator
from polity_cli.core.membership.group_rescue.survey import Surveyor
from polity_cli.core.operations import rescue_wait
from tests.proofs.checkers.operation import Violation
from tests.proofs.planted_bugs.checks import Finding
from tests.proofs.planted_bugs.registry import bug
from tests.proofs.simulation import rescues


@dataclass(frozen=True)
class Rescues:
    """Runs the schedules of one scenario of `simulation/rescues.py` until one fails."""

    breaks: str
    scenario: Callable
    name: ClassVar = "rescues"

    def run(self, *, with_trace=True):
        for seed in range(rescues.SEEDS[self.scenario]):
            try:
                rescues.simulate(self.scenario, seed)
            except Violation as violation:
                return Finding(f"seed {seed}", str(violation))
        return Finding(f"{rescues.SEEDS[self.scenario]} schedules")


def _alter_result(patch, owner, name, alter):
    shipped = getattr(owner, name)
    patch.setattr(owner, name, lambda *arguments, **options: alter(shipped(*arguments, **options)))


def _follow_despite(patch, reason):
    shipped = group_rescue.successor_to_follow

    def decide(census, node):
        decision = shipped(census, node)
        successors = group_rescue.current_successors(census, census.survivors[node].polity)
        return successors[0] if decision is reason else decision

    patch.setattr(group_rescue, "successor_to_follow", decide)


@bug(Rescues("Q1", rescues.concurrent))
def a_rescue_reserves_only_its_own_node(patch):
    shipped = RescueCoordinator._reserve
    patch.setattr(
        RescueCoordinator, "_reserve", lambda self, _, attempt: shipped(self, [self._node], attempt)
    )
    patch.setattr(group_rescue, "has_agreed", lambda *_: True)


@bug(Rescues("Q1", rescues.stalled))
def a_rescue_commits_after_it_has_lost_its_reservation(patch):
    patch.setattr(RescueCoordinator, "_check_still_reserved", lambda *_: None)


@bug(Rescues("Q1", rescues.stalled))
def a_rescue_overlooks_an_announcement_after_its_survey(patch):
    patch.setattr(group_rescue, "has_agreed", lambda _, now, attempt, __: now.attempt == attempt)


@bug(Rescues("Q1", rescues.overtaken_survey))
def a_rescue_overlooks_a_commit_after_its_survey(patch):
    patch.setattr(RescueCoordinator, "_check_unchanged", lambda *_: None)


@bug(Rescues("Q1", rescues.concurrent), Rescues("Q1", rescues.healthy))
def a_rescue_takes_a_silent_node_for_dead(patch):
    patch.setattr(group_rescue, "awaited_nodes", lambda census: [])


@bug(Rescues("Q1", rescues.healthy))
def a_rescue_ignores_a_quorum_that_another_agent_hears(patch):
    def has_quorum(census, cluster_id):
        return census.clusters[cluster_id].is_quorum(census.responding(census.clusters[cluster_id]))

    patch.setattr(Census, "has_quorum", has_quorum)


@bug(Rescues("Q1", rescues.new_addresses))
def a_rescue_takes_voters_with_new_addresses_for_dead(patch):
    patch.setattr(Surveyor, "hears_quorum", lambda *_: False)


@bug(Rescues("Q2", rescues.concurrent))
def unknown_roles_start_again_after_a_rescue(patch):
    patch.setattr(rescue, "floor_of", lambda cluster_id: 0)


@bug(Rescues("Q2", rescues.twice))
def a_second_rescue_jumps_from_zero(patch):
    patch.setattr(group_rescue, "highest_floor", lambda census: 0)


@bug(Rescues("Q2", rescues.crashed))
def a_rescue_reuses_the_terms_of_an_announced_cluster(patch):
    patch.setattr(group_rescue, "highest_floor", lambda census: max(map(floor_of, census.clusters)))


@bug(Rescues("Q3", rescues.inheritance))
def a_rescue_prefers_its_own_registers(patch):
    patch.setattr(rescue, "_merge", lambda role, one, other: one)


@bug(Rescues("Q3", rescues.inheritance))
def a_rescue_drops_the_leases_of_other_survivors(patch):
    _alter_result(patch, Surveyor, "extract", lambda extract: extract._replace(leases=()))


@bug(Rescues("Q3", rescues.inheritance))
def a_rescue_ignores_work_without_a_known_lease(patch):
    patch.setattr(coordinator, "_check_work_is_known", lambda *_: None)


@bug(Rescues("Q4", rescues.returning_voters))
def a_node_leaves_a_cluster_with_a_quorum(patch):
    _follow_despite(patch, group_rescue.ReasonToStay.OLD_QUORUM)


@bug(Rescues("Q4", rescues.returning_voters))
def a_node_follows_with_running_work(patch):
    _follow_despite(patch, group_rescue.ReasonToStay.WORK)


@bug(Rescues("Q4", rescues.returning_voters))
def a_node_follows_with_a_pin(patch):
    _follow_despite(patch, group_rescue.ReasonToStay.PIN)


@bug(Rescues("Q4", rescues.two_successors))
def a_node_follows_one_of_two_successors(patch):
    _follow_despite(patch, group_rescue.ReasonToStay.TWO_SUCCESSORS)


@bug(Rescues("Q4", rescues.twice))
def a_node_follows_a_lost_successor(patch):
    _follow_despite(patch, group_rescue.ReasonToStay.NO_NEW_QUORUM)


@bug(Rescues("Q5", rescues.crashed))
def the_reservation_of_a_killed_rescue_never_expires(patch):
    patch.setattr(notes, "RESERVATION_S", inf)


@bug(Rescues("Q5", rescues.twice))
def a_rescue_forgets_the_old_quorum_rule(patch):
    _alter_result(patch, group_rescue, "new_rescue", lambda new: new._replace(rule=None))


@bug(Rescues("Q6", rescues.returning_voters))
def the_old_quorum_rule_is_restored_again_and_again(patch):
    patch.setattr(group_rescue, "remaining_steps", lambda steps, voters: steps)


@bug(Rescues("Q7", rescues.permanent_voter))
def a_forgotten_voter_counts_as_replaceable(patch):
    patch.setattr(Census, "permanent_voters", lambda *_: [])


@bug(Rescues("Q8", rescues.job_results))
def a_rescue_drops_the_logs_of_other_survivors(patch):
    patch.setattr(Surveyor, "logs", lambda *_: {})


@bug(Rescues("Q8", rescues.job_results))
def a_rescue_keeps_vacancies_without_a_reason(patch):
    patch.setattr(rescue, "job_log", lambda logs, register: history.merged(logs))


@bug(Rescues("Q8", rescues.job_results))
def a_rescue_drops_exit_codes(patch):
    patch.setattr(rescue, "exited_claim", lambda claim, code: claim)


@bug(Rescues("Q9", rescues.failed_releases))
def a_release_misses_its_rescued_tenure(patch):
    patch.setattr(Tenure, "is_rescued_from", lambda *_: False)


@bug(Rescues("Q9", rescues.failed_releases))
def a_release_ends_any_rescued_tenure(patch):
    patch.setattr(Tenure, "is_rescued_from", lambda tenure, term: tenure.is_rescued)


@bug(Rescues("Q10", rescues.waiters))
def a_rescue_ends_the_waiters(patch):
    patch.setattr(rescue_wait, "_is_due_to_rescue", lambda *_, **__: False)


@bug(Rescues("Q10", rescues.waiter_between_clusters))
def a_waiter_takes_any_second_cluster_for_a_rescue(patch):
    patch.setattr(rescue_wait, "_is_due_to_rescue", lambda *_, **__: True)


@bug(Rescues("Q10", rescues.waiter_without_ledger))
def a_waiter_starts_before_its_node_has_joined(patch):
    patch.setattr(rescue_wait, "first_pages", lambda *_: ())


@bug(Rescues("Q11", rescues.unknown_default_lease))
def a_rescue_takes_an_unknown_lease_for_none(patch):
    patch.setattr(coordinator, "DEFAULT_LEASE_S", 0)


@bug(Rescues("Q11", rescues.unknown_long_lease))
def a_waiter_relies_on_the_lease_that_a_rescue_has_assumed(patch):
    patch.setattr(rescue_wait.RescueWatch, "observe", lambda *_: None)


@bug(Rescues("Q1", rescues.permanent_quorum))
def a_rescue_ignores_a_quorum_of_permanent_voters(patch):
    shipped = RescueCoordinator._check_is_lost
    patch.setattr(
        RescueCoordinator,
        "_check_is_lost",
        lambda self, census, old: census.permanent_voters(old) or shipped(self, census, old),
    )


@bug(Rescues("Q12", rescues.unnoticed_holder))
def a_rescue_takes_a_dead_holder_for_a_survivor(patch):
    patch.setattr(Surveyor, "is_unreachable", lambda *_: False)


@bug(Rescues("Q12", rescues.unnoticed_holder))
def a_rescue_waits_for_a_live_holder_without_an_agent(patch):
    patch.setattr(Surveyor, "is_unreachable", lambda *_: True)


@bug(Rescues("Q13", rescues.rolled_back_voters), Rescues("Q13", rescues.rollback_beside_slow_voter))
def a_rescue_waits_for_rolled_back_voters(patch):
    patch.setattr(Surveyor, "_rolled_back", lambda *_: frozenset())


@bug(Rescues("Q13", rescues.rolled_back_voters))
def a_rescue_starts_from_a_rolled_back_ledger_beside_an_intact_one(patch):
    patch.setattr(Census, "decisive_rollbacks", lambda *_: [])
