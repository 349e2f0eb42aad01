"""Injected bugs in the handling of a node that returns with a new address."""

from dataclasses import dataclass
from math import inf
from typing import ClassVar

from polity_cli.core.election import take_over as election
from polity_cli.core.membership import readiness
from polity_cli.core.transport import sightings
from polity_cli.core.transport.exchange.greetings import Greeter
from polity_cli.core.transport.sightings import Sightings
from tests.proofs.checkers.operation import Violation
from tests.proofs.planted_bugs.checks import Finding
from tests.proofs.planted_bugs.registry import bug
from tests.proofs.simulation import new_address


@dataclass(frozen=True)
class NewAddresses:
    """Runs the schedules of `simulation/new_address.py` until one fails."""

    breaks: str
    name: ClassVar = "new addresses"

    def run(self, *, with_trace=True):
        for seed in new_address.SEEDS:
            try:
                new_address.simulate(seed)
            except Violation as violation:
                return Finding(f"seed {seed}", str(violation))
        return Finding(f"{len(new_address.SEEDS)} schedules")


@bug(NewAddresses("E5"))
def an_agent_does_not_report_a_win(patch):
    patch.setattr(Greeter, "report_win", lambda _: None)


@bug(NewAddresses("E5"))
def a_win_just_before_the_candidates_start_does_not_count(patch):
    patch.setattr(election, "SAME_RUN_S", 0.0)


@bug(NewAddresses("E5"))
def the_failure_of_a_former_address_cancels_a_win(patch):
    patch.setattr(Sightings, "is_listed", lambda self, node, address: node in self.addresses)


@bug(NewAddresses("E6"))
def a_win_in_the_previous_cron_run_counts(patch):
    patch.setattr(election, "SAME_RUN_S", 60.0)


@bug(NewAddresses("E6"))
def a_win_counts_although_serf_saw_the_holder_go_afterwards(patch):
    patch.setattr(Sightings, "is_listed", lambda *_: False)


@bug(NewAddresses("E6"))
def a_voter_trusts_the_members_of_a_hung_serf(patch):
    patch.setattr(sightings, "_MEMBERS_VALID_S", inf)


@bug(NewAddresses("E7"))
def the_voters_are_ready_if_one_node_reaches_them(patch):
    patch.setattr(readiness, "unreachable_voters", lambda *_: {})


@bug(NewAddresses("E8"))
def the_advice_to_rescue_ignores_greetings(patch):
    patch.setattr(Sightings, "is_heard_despite_serf", lambda *_: False)


@bug(NewAddresses("E8"))
def an_old_greeting_hides_the_advice_to_rescue(patch):
    patch.setattr(sightings, "_HEARD_S", inf)
