"""Injected bugs in the rules that keep load off slow voters."""

from collections.abc import Callable
from dataclasses import dataclass
from math import inf
from typing import ClassVar

from polity_cli.core.client import session as session_module
from polity_cli.core.election import crowd, eligibility, leased_election, steps, take_over
from polity_cli.core.election.leased_election import LeasedElection
from polity_cli.core.election.take_over import TakeOver
from polity_cli.core.transport import direct
from polity_cli.core.transport.direct import DirectNetwork
from polity_cli.core.transport.exchange import answering, silence
from polity_cli.roles.run.waiting import head_start
from tests.proofs.checkers.operation import Violation
from tests.proofs.planted_bugs.checks import Finding
from tests.proofs.planted_bugs.registry import bug
from tests.proofs.planted_bugs.slow_agents import _edit
from tests.proofs.simulation import overload as scenarios


@dataclass(frozen=True)
class Overload:
    """Runs a scenario of `simulation/overload.py`."""

    breaks: str
    scenario: Callable
    name: ClassVar = "overload"

    def run(self, *, with_trace=True):
        try:
            scenarios.simulate(self.scenario)
        except Violation as violation:
            return Finding("one scenario", str(violation))
        return Finding("one scenario")


@bug(Overload("OL1", scenarios.a_role_is_vacant))
def everyone_competes_for_a_vacancy(patch):
    patch.setattr(eligibility, "give_way_if_busy", lambda *_: False)


@bug(Overload("OL1", scenarios.the_holder_has_stopped_asking))
def everyone_checks_an_expired_lease(patch):
    patch.setattr(leased_election, "give_way_if_busy", lambda *_: False)


@bug(Overload("OL1", scenarios.a_job_is_due))
def everyone_competes_for_a_slot(patch):
    patch.setattr(head_start, "give_way_if_busy", lambda *_: False)


@bug(Overload("OL2", scenarios.the_queues_outlast_a_hang))
def a_voter_drops_a_read_only_after_it_seems_hung(patch):
    patch.setattr(answering, "LONGEST_QUEUE_S", silence.HUNG_S)


@bug(Overload("OL2", scenarios.the_queues_outlast_a_hang))
def a_voter_delivers_only_whole_batches(patch):
    patch.setattr(answering, "_DELIVER_EVERY_S", inf)


@bug(Overload("OL2", scenarios.the_queues_outlast_a_hang))
def a_dropped_read_goes_through_serf(patch):
    patch.setattr(direct, "LONGEST_QUEUE_S", inf)


@bug(Overload("OL2", scenarios.the_queues_outlast_a_hang))
def a_voter_that_has_answered_is_asked_again(patch):
    _edit(patch, DirectNetwork, "ask", " - skipped", "")


@bug(Overload("OL3", scenarios.the_first_turns_go_ahead))
def a_late_turn_reads_before_it_waits(patch):
    patch.setattr(TakeOver, "await_late_turn", lambda *_: False)


@bug(Overload("OL3", scenarios.the_first_turns_go_ahead))
def the_late_turns_of_a_crowd_start_as_early_as_in_a_small_cluster(patch):
    patch.setattr(take_over, "CROWD_DELAY_S", 0.0)


@bug(Overload("OL3", scenarios.the_late_turns_accept_the_news))
def a_late_turn_examines_the_new_holder(patch):
    shipped = TakeOver.await_late_turn
    patch.setattr(TakeOver, "await_late_turn", lambda *arguments: shipped(*arguments) and False)


@bug(Overload("OL4", scenarios.only_a_late_turn_competes))
def a_late_turn_is_awaited_twice(patch):
    _edit(patch, TakeOver, "turn_delay_s", "return 0.0", "pass")


@bug(Overload("OL4", scenarios.only_a_late_turn_finds_the_voters_busy))
def a_late_turn_gives_way_until_its_deadline(patch):
    shipped = crowd.give_way_if_busy
    patch.setattr(
        eligibility,
        "give_way_if_busy",
        lambda session, seat, left_s, is_news: shipped(session, seat, 2 * left_s, is_news),
    )


@bug(Overload("OL4", scenarios.only_a_late_turn_takes_over_from_busy_voters))
def a_late_turn_gives_way_twice(patch):
    _edit(patch, LeasedElection, "_gives_way_until_replaced", "in self.past_turns", "in ()")


@bug(Overload("OL5", scenarios.a_ledger_has_missed_the_take_over))
def an_outdated_ledger_stays_outdated(patch):
    patch.setattr(steps, "store_missed_news", lambda *_: None)


@bug(Overload("OL5", scenarios.a_ledger_is_outdated_and_time_is_short))
def a_late_turn_waits_however_little_time_it_has(patch):
    _edit(patch, TakeOver, "await_late_turn", "2 * SETTLE_S", "0")


@bug(Overload("OL6", scenarios.most_voters_hang))
def a_hang_counts_as_a_queue(patch):
    patch.setattr(silence, "HUNG_S", 30.0)


@bug(Overload("OL7", scenarios.the_voters_are_quick))
def any_round_trip_counts_as_a_queue(patch):
    patch.setattr(session_module, "_DIRECT_ANSWER_S", 0.0)


@bug(Overload("OL7", scenarios.the_cluster_is_small))
def a_small_cluster_has_late_turns(patch):
    patch.setattr(crowd, "FEW_NODES", 0)


@bug(Overload("OL7", scenarios.the_quorum_is_lost))
def a_late_turn_waits_without_a_quorum(patch):
    _edit(
        patch,
        TakeOver,
        "await_late_turn",
        "gone_since_s(attempt.holder) is None",
        "is_present(attempt.holder)",
    )
