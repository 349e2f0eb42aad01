"""The bugs of the retries' model (`tests/proofs/model/retries/`) in the shipped code, each with a script for
it.
"""

from typing import TYPE_CHECKING

import pytest

from polity_cli.core.config.failover import FailoverPolicy
from polity_cli.core.consensus.endings import Cause, Ending
from polity_cli.roles.run.acquiring import earlier_work
from polity_cli.roles.run.handover import Wait
from polity_cli.roles.run.held_role import HeldRole
from polity_cli.roles.run.reasons import lease_over
from polity_cli.roles.run.slots import retries
from polity_cli.roles.run.slots.retries import Attempts, SlotProgress
from polity_cli.roles.run.slots.runs import SlotOutcome, SlotRun, slot_runs
from tests.proofs.checkers.operation import Violation
from tests.proofs.model.retries.space import Bug
from tests.proofs.simulation.runs.bugs import plan_of
from tests.proofs.simulation.runs.plan import Incident, Kind, Stall
from tests.proofs.simulation.runs.retries import Script, line_on, simulate
from tests.proofs.simulator.voter_lists import ROLE

if TYPE_CHECKING:
    Patch = pytest.MonkeyPatch


def _no_success_is_failure(patch: Patch) -> None:
    """The register would still show the success, as it does not for a run of an earlier version."""
    patch.setattr(SlotRun, "settled_by", lambda run, current: run)
    patch.setattr(
        retries, "has_failed", lambda run: run.fate is not SlotOutcome.RUNNING and run.exit_code != 0
    )


def _lease_is_proof(patch: Patch) -> None:
    def believe(self: Attempts, session, tenure, attempt: int) -> None:
        latest, *earlier = self.progress.runs
        self.progress = SlotProgress(
            tenure, [latest.ended(Ending(Cause.LEASE_OVER), lease_over(latest.node), 0), *earlier]
        )

    patch.setattr(Attempts, "_recall", believe)


def _log_counts(patch: Patch) -> None:
    patch.setattr(
        retries, "progress_of", lambda slot, tenure, log: SlotProgress(tenure, slot_runs(log, tenure))
    )


def _no_own_slot(patch: Patch) -> None:
    shipped = HeldRole.use_slot
    patch.setattr(
        HeldRole,
        "use_slot",
        lambda self, *rest: (HeldRole.confirm if self.spec.slot.attempt > 1 else shipped)(self, *rest),
    )


def _no_hand_over(patch: Patch) -> None:
    patch.setattr(earlier_work, "wait_for_runs", lambda *_, **__: Wait())


def _one_too_many(patch: Patch) -> None:
    shipped = Attempts.__init__
    patch.setattr(
        Attempts,
        "__init__",
        lambda self, job, slot, *rest, **options: shipped(
            self, job, slot._replace(retries=slot.retries + 1), *rest, **options
        ),
    )


_ALWAYS_FAILS = Script(plan_of(line_on("n0"), line_on("n1", 1.5)), (7, 7, 7, 7, 0))
_RECALLS_AT_ONCE = FailoverPolicy(ROLE, candidate=False, takeover_delay=0.0)

PLANTED = {
    Bug.NO_SUCCESS_IS_FAILURE: (
        _no_success_is_failure,
        "A2",
        # Only n0 accepts the success. An election on n2 completes it, and n1 reads the log without n0.
        Script(
            plan_of(
                line_on("n0", seconds=2.0, reached_at_end=("n0",)),
                Incident(4.0, "n0", Kind.KILL_BOTH),
                Incident(6.0, "n1", Kind.PART, ("n1",)),
                line_on("n2", 7.0),
                Incident(12.0, "n0", Kind.PART, ("n0",)),
                line_on("n1", 20.0),
            ),
            (0,),
            plain=("n2",),
        ),
    ),
    Bug.LEASE_IS_PROOF: (
        _lease_is_proof,
        "A2",
        # The run on n0 records its success late, just before n1 takes the role over.
        Script(
            plan_of(
                line_on("n0", seconds=2.0),
                line_on("n1", 2.0, stalls=(Stall("transfer", 30.0),)),
                Incident(2.5, "n0", Kind.PAUSE),
                Incident(45.0, "n0", Kind.RESUME),
            ),
            (0,),
        ),
    ),
    Bug.LOG_COUNTS: (
        _log_counts,
        "A3",
        # Only n2 accepts the use of attempt 2. The role is given back without n2, which then shows it to n1.
        Script(
            plan_of(
                line_on("n0", stalls=(Stall("use_slot", 20.0, from_s=3.0),)),
                Incident(25.0, "n0", Kind.REACH_FEW, ("n2",)),
                Incident(41.0, "n0", Kind.KILL_BOTH),
                Incident(42.0, "n0", Kind.CLEAR),
                Incident(42.0, "n2", Kind.PART, ("n2",)),
                Incident(43.0, "n0", Kind.RELEASE),
                Incident(50.0, "n0", Kind.PART, ("n0",)),
                line_on("n1", 60.0),
            ),
            (7, 0),
        ),
    ),
    Bug.NO_OWN_SLOT: (_no_own_slot, "A1", _ALWAYS_FAILS),
    Bug.NO_HAND_OVER: (
        _no_hand_over,
        "R2",
        # An agent recalls the role from a node that Serf shows as failed, and whose command is slow to stop.
        Script(
            plan_of(
                line_on("n0", seconds=30.0, obeys_s=9.0),
                line_on("n1", 2.0),
                Incident(3.0, "n0", Kind.PART, ("n0",)),
                Incident(3.0, "n0", Kind.REPORT_FAILED),
            )._replace(policy=_RECALLS_AT_ONCE),
            (0,),
        ),
    ),
    Bug.ONE_TOO_MANY: (_one_too_many, "A1", _ALWAYS_FAILS),
}
"""For each bug: how to plant it, the promise that it breaks, and the script."""


def is_found(bug: Bug) -> bool:
    """Whether the bug breaks its promise. Raises Violation if the shipped code breaks one."""
    plant, promise, script = PLANTED[bug]
    simulate(script)
    with pytest.MonkeyPatch.context() as patch:
        plant(patch)
        try:
            simulate(script)
        except Violation as violation:
            return str(violation).startswith(f"{promise}: ")
    return False
