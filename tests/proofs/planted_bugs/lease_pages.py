"""Injected bugs in how a change of the voters passes on more leases than fit into one message."""

from dataclasses import dataclass
from typing import ClassVar

from polity_cli.core.consensus import lease_list, reconfiguration
from polity_cli.core.consensus.reconfiguration_state import ReconfigurationPhase as Phase
from polity_cli.core.consensus.tenure import VOTER_LIST
from tests.proofs.checkers.operation import Violation
from tests.proofs.planted_bugs.checks import Finding
from tests.proofs.planted_bugs.registry import bug
from tests.proofs.simulation.lease_pages import SEEDS, simulate


@dataclass(frozen=True)
class LeasePages:
    """Runs the schedules of `simulation/lease_pages.py` until one breaks this invariant."""

    breaks: str
    name: ClassVar = "pages of leases"

    def run(self, *, with_trace=True):
        for seed in SEEDS:
            try:
                simulate(seed)
            except Violation as violation:
                if str(violation).startswith(self.breaks):
                    return Finding(f"seed {seed}", str(violation))
        return Finding(f"{len(SEEDS)} schedules")


@bug(LeasePages("LP1"))
def only_the_first_page_is_sent(patch):
    shipped = lease_list.next_page
    patch.setattr(lease_list, "next_page", lambda *of: shipped(*of)._replace(is_last=True))


@bug(LeasePages("LP1"))
def an_inherited_shared_lease_misses_the_last_page(patch):
    shipped = lease_list.next_page

    def next_page(leases, recorded, message_bytes):
        kept = [lease for lease in leases if not recorded or lease.role != VOTER_LIST]
        return shipped(kept, recorded, message_bytes)

    patch.setattr(lease_list, "next_page", next_page)


@bug(LeasePages("LP3"))
def the_last_page_omits_the_commands_of_earlier_pages(patch):
    shipped = lease_list.next_page

    def next_page(leases, recorded, message_bytes):
        return shipped([lease for lease in leases if lease not in recorded], (), message_bytes)

    patch.setattr(lease_list, "next_page", next_page)


@bug(LeasePages("LP1"))
def a_late_reply_counts_for_a_lost_page(patch):
    shipped = reconfiguration._send_lease_page

    def send_page(change, *rest):
        step = shipped(change, *rest)
        if change.phase is not Phase.LEASE:
            return step
        send = tuple(message._replace(attempt=change.attempt) for message in step.send)
        return step._replace(state=step.state.with_asking(attempt=change.attempt), send=send)

    patch.setattr(reconfiguration, "_send_lease_page", send_page)


@bug(LeasePages("LP1"))
def replies_to_a_replaced_page_still_count(patch):
    shipped = reconfiguration._with_fitting_page
    patch.setattr(
        reconfiguration,
        "_with_fitting_page",
        lambda change, rng: shipped(change, rng)._replace(asking=change.asking),
    )


@bug(LeasePages("LP2"))
def long_leases_are_merged(patch):
    patch.setattr(lease_list, "_is_long", lambda lease: False)


@bug(LeasePages("LP2"))
def a_change_falls_back_to_a_long_shared_lease(patch):
    patch.setattr(reconfiguration, "_may_share_one_lease", lambda change: True)


@bug(LeasePages("LP2"))
def the_first_lists_are_used_even_if_they_are_merged(patch):
    patch.setattr(lease_list, "shared_s", lambda leases: 0)
