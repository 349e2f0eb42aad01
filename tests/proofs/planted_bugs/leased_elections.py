"""Injected bugs in `polity elect --lease`."""

from collections.abc import Callable
from dataclasses import dataclass
from functools import cache
from typing import ClassVar

from polity_cli.core.client.leases import Leases
from polity_cli.core.client.session import Session
from polity_cli.core.consensus.messages import Leased
from polity_cli.core.election import attempt, leased_election, leases
from polity_cli.core.election.leased_election import LeasedElection
from polity_cli.core.election.take_over import TakeOver
from polity_cli.core.operations import holder_kinds
from polity_cli.services.maintenance import election_leases
from polity_cli.services.maintenance.election_leases import ElectionLeases
from polity_cli.system.clock import Deadline
from tests.proofs.checkers.operation import Violation
from tests.proofs.planted_bugs.checks import Finding
from tests.proofs.planted_bugs.registry import bug
from tests.proofs.simulation import leased_elections as cron


@dataclass(frozen=True)
class LeasedElections:
    """Runs a scenario of `simulation/leased_elections.py` until it fails."""

    breaks: str
    scenario: Callable = cron.anything_happens
    name: ClassVar = "elections with a lease"

    def run(self, *, with_trace=True):
        seeds = cron.SCENARIOS[self.scenario]
        for seed in seeds:
            try:
                cron.simulate(self.scenario, seed)
            except Violation as violation:
                return Finding(f"seed {seed}", str(violation))
        return Finding(f"{len(seeds)} schedules")


@bug(LeasedElections("E17"))
def a_new_holder_ignores_the_previous_lease(patch):
    patch.setattr(leases, "_earlier_promise", lambda *_: None)


@bug(LeasedElections("E17"))
def a_renewal_is_not_confirmed(patch):
    patch.setattr(leases, "_is_current", lambda *_: True)


@bug(LeasedElections("E17"))
def a_slow_renewal_counts(patch):
    patch.setattr(leases, "boottime_s", lambda: 0.0)


@bug(LeasedElections("E17", cron.the_holder_wins_again_with_a_shorter_lease))
def a_new_term_shortens_the_same_nodes_lease(patch):
    shipped = leases.read_lease

    def read_lease(session, *arguments):
        lease = shipped(session, *arguments)
        return lease._replace(left_s=0) if lease.node == session.node else lease

    patch.setattr(leases, "read_lease", read_lease)


@bug(LeasedElections("E17"))
def a_take_over_checks_the_lease_only_before_its_transfer(patch):
    patch.setattr(TakeOver, "may_act", lambda *_: True)


@bug(LeasedElections("E18", cron.the_holder_stops_asking))
def an_election_is_not_recorded(patch):
    patch.setattr(LeasedElection, "_record_use", lambda *_: None)


@bug(LeasedElections("E18", cron.the_holder_is_no_longer_eligible))
def a_holder_renews_although_its_only_if_fails(patch):
    patch.setattr(leased_election, "check_may_renew", lambda *_: "")


@bug(LeasedElections("E19", cron.the_lease_expires_between_two_runs))
def a_live_holder_gets_no_head_start(patch):
    patch.setattr(leased_election, "HEAD_START_S", 0.0)


@bug(LeasedElections("E19", cron.the_holder_renews_after_a_candidates_turn))
def the_lease_is_not_read_again_before_the_transfer(patch):
    patch.setattr(LeasedElection, "_has_lapsed", cache(LeasedElection._has_lapsed))


@bug(LeasedElections("E19", cron.the_role_is_transferred))
def a_waiting_holder_looks_as_if_it_had_stopped_asking(patch):
    shipped = Leases.renew

    def renew(self, name, *arguments, **options):
        if name != leases.lease_name(cron.ROLE, "waiting"):
            shipped(self, name, *arguments, **options)

    patch.setattr(Leases, "renew", renew)


@bug(LeasedElections("E19", cron.the_new_holder_never_asks))
def a_holder_without_a_lease_is_replaced_at_once(patch):
    patch.setattr(Session, "tenures", lambda *_, **__: [])


@bug(LeasedElections("E20", cron.the_holder_needs_no_lease))
def any_holder_has_to_keep_asking(patch):
    patch.setattr(leased_election, "must_keep_asking", lambda *_: True)


@bug(LeasedElections("E20", cron.the_holder_needs_no_lease))
def a_kept_lock_has_to_keep_asking(patch):
    patch.setattr(holder_kinds, "was_acquired_by_run", lambda *_: False)


@bug(LeasedElections("E21", cron.serf_loses_the_holder))
def a_take_over_replaces_a_holder_during_its_lease(patch):
    patch.setattr(attempt, "read_lease", lambda *_: Leased())


@bug(LeasedElections("E21", cron.an_agent_fails_over))
def an_agent_replaces_a_holder_during_its_lease(patch):
    patch.setattr(attempt, "read_lease", lambda *_: Leased())


@bug(LeasedElections("E20", cron.a_holder_without_a_lease_is_drained))
def a_drain_recalls_any_elected_role(patch):
    patch.setattr(election_leases, "must_keep_asking", lambda *_: True)


@bug(LeasedElections("E22", cron.the_holder_is_drained))
def a_drain_does_not_wait_for_the_lease(patch):
    patch.setattr(ElectionLeases, "poll", lambda *_: None)


@bug(LeasedElections("E22", cron.the_holder_is_drained))
def a_drain_reads_the_lease_only_before_its_recall(patch):
    shipped = ElectionLeases._longest_lease

    @cache
    def first_reading(self, session):
        left_s, seat = shipped(self, session)
        return Deadline(left_s), seat

    def longest_lease(self, session):
        expiry, seat = first_reading(self, session)
        return expiry.left_s(), seat

    patch.setattr(ElectionLeases, "_longest_lease", longest_lease)


@bug(LeasedElections("E22", cron.the_drain_is_repeated))
def a_repeated_drain_forgets_a_recalled_seat(patch):
    patch.setattr(ElectionLeases, "track_earlier_leases", lambda *_, **__: None)
