"""Injected bugs in the copy of the roles' logs to new voters."""

from dataclasses import dataclass
from typing import ClassVar

from polity_cli.core.consensus import log_copy as rules
from polity_cli.core.operations import log_copy
from tests.proofs.checkers.operation import Violation
from tests.proofs.planted_bugs.checks import Finding
from tests.proofs.planted_bugs.registry import bug
from tests.proofs.simulation import log_copies


@dataclass(frozen=True)
class ReplacedVoters:
    """Runs the schedules of `simulation/log_copies.py` until one fails."""

    breaks: str
    name: ClassVar = "replaced voters"

    def run(self, *, with_trace=True):
        for seed in log_copies.SEEDS:
            try:
                log_copies.simulate(seed)
            except Violation as violation:
                return Finding(f"seed {seed}", str(violation))
        return Finding(f"{len(log_copies.SEEDS)} schedules")


@bug(ReplacedVoters("LC1"))
def a_new_voter_copies_no_logs(patch):
    patch.setattr(rules, "last_gap", lambda *_: 0)


@bug(ReplacedVoters("LC1"))
def a_leaving_voter_does_not_wait_for_the_copies(patch):
    patch.setattr(log_copy, "LOG_COPY_S", 0.01)


@bug(ReplacedVoters("LC1"))
def a_new_voter_keeps_the_time_of_the_voter_change(patch):
    shipped = rules._updated
    patch.setattr(rules, "_updated", lambda own, copied: shipped(own, copied)._replace(at=own.at))


@bug(ReplacedVoters("LC1"))
def a_new_voter_copies_nothing_from_hooks(patch):
    patch.setattr(log_copy, "_copy_from_quorum", lambda *_: None)


@bug(ReplacedVoters("LC2"))
def a_new_voter_copies_only_the_latest_failures(patch):
    patch.setattr(rules, "worth_copying", lambda log: log[: rules.COPIED_TERMS])
