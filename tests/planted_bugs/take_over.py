"""Injected bugs in `polity elect --take-over`."""

from dataclasses import dataclass
from typing import ClassVar

from polity_cli.client.session import Session
from polity_cli.failover import election
from tests.judges.operation import Violation
from tests.planted_bugs.checks import Finding
from tests.planted_bugs.registry import bug
from tests.simulation import take_over


@dataclass(frozen=True)
class SimultaneousTakeOvers:
    """Runs the schedules of `simulation/take_over.py` until one fails."""

    breaks: str
    name: ClassVar = "simultaneous take-overs"

    def run(self, *, with_trace=True):
        for seed in take_over.SEEDS:
            try:
                take_over.simulate(seed)
            except Violation as violation:
                return Finding(f"seed {seed}", str(violation))
        return Finding(f"{len(take_over.SEEDS)} schedules")


def _drop_guards(patch, **guards):
    shipped = Session.transfer

    def transfer(session, role, to, **options):
        is_operator = options.get("anew")
        return shipped(session, role, to, **(options if is_operator else options | guards))

    patch.setattr(Session, "transfer", transfer)


@bug(SimultaneousTakeOvers("E1"))
def an_election_takes_over_without_guards(patch):
    _drop_guards(patch, holder=None, term=None)


@bug(SimultaneousTakeOvers("E1"))
def an_election_takes_over_from_any_term_of_the_holder(patch):
    _drop_guards(patch, term=None)


@bug(SimultaneousTakeOvers("E2"))
def an_election_checks_for_a_drain_only_before_it_takes_over(patch):
    patch.setattr(election, "_release_if_drained", lambda *_: None)


@bug(SimultaneousTakeOvers("E3"))
def an_election_takes_silence_for_an_answer(patch):
    patch.setattr(election, "_answers", lambda *_: True)
