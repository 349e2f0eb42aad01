"""Bugs to plant in `polity run`, and schedules that must catch them.

Random schedules catch some of them soon. For each bug there is also a schedule in `DIRECTED` with little more
than it takes to catch it. The shipped code passes all of these.
"""

from typing import TYPE_CHECKING, Any

from polity_cli.core.client.leases import Leases
from polity_cli.core.client.session import Session
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.core.voter import leases
from polity_cli.errors import NoQuorum, OutcomeUnknown
from polity_cli.roles.run import lifecycle
from polity_cli.roles.run.acquiring import earlier_work
from polity_cli.roles.run.acquiring.candidacy import Candidacy
from polity_cli.roles.run.handover import Wait
from polity_cli.roles.run.held_role import HeldRole
from polity_cli.roles.run.holder import Holder
from polity_cli.roles.run.holding.runner import Runner
from polity_cli.roles.run.releasing import abandoned_roles
from tests.proofs.simulation.runs.plan import LONG_BOUNDS, Incident, Kind, RunPlan, Schedule, Stall

if TYPE_CHECKING:
    from collections.abc import Callable

    import pytest

    Patch = pytest.MonkeyPatch

BUGS: dict[str, Callable[[Patch], None]] = {}


def bug(plant: Callable[[Patch], None]) -> Callable[[Patch], None]:
    BUGS[plant.__name__] = plant
    return plant


@bug
def a_role_that_an_earlier_run_left_held_is_forgotten(patch: Patch) -> None:
    patch.setattr(abandoned_roles, "clear", lambda *_, **__: 0)


@bug
def a_final_recall_is_an_ordinary_one(patch: Patch) -> None:
    shipped = Session.recall

    def recall(self: Session, role: str, *, final: bool = False, **rest: Any) -> object:
        return shipped(self, role, **rest)

    patch.setattr(Session, "recall", recall)


@bug
def a_new_holder_does_not_wait(patch: Patch) -> None:
    patch.setattr(earlier_work, "wait_for_runs", lambda *_, **__: Wait())


@bug
def new_voters_do_not_learn_of_leases(patch: Patch) -> None:
    patch.setattr(leases, "longest_s", lambda *_: 0)


@bug
def voters_learn_of_no_lease(patch: Patch) -> None:
    patch.setattr(Leases, "renew", lambda *_, **__: None)


@bug
def a_lease_does_not_replace_an_older_one_of_its_term(patch: Patch) -> None:
    patch.setattr(leases, "replaces", lambda query, term, left_ms: query.term > term)


@bug
def a_command_goes_on_in_a_later_term_of_its_node(patch: Patch) -> None:
    shipped = Holder.on_answer

    def on_answer(self, asked_s, answer, now_s):
        shipped(
            self, asked_s, answer._replace(term=self._term) if isinstance(answer, Tenure) else answer, now_s
        )

    patch.setattr(Holder, "on_answer", on_answer)


@bug
def the_end_is_noted_before_the_command_has_ended(patch: Patch) -> None:
    shipped = Runner._report_loss

    def lose(self: Runner) -> None:
        shipped(self)
        self._held.note_end()

    patch.setattr(Runner, "_report_loss", lose)


@bug
def an_unused_role_is_given_back_as_released(patch: Patch) -> None:
    shipped = HeldRole.release

    def release(self: HeldRole, *, released: bool, **rest: Any) -> bool:
        return shipped(self, released=True, **rest)

    patch.setattr(HeldRole, "release", release)


@bug
def a_role_that_was_taken_over_gets_no_new_term(patch: Patch) -> None:
    """An earlier version did this. But two runs may find at once that their node holds the role."""

    patch.setattr(Candidacy, "_start_term", lambda self, session, job, lock, held, deadline: held)


@bug
def a_new_term_does_not_wait_for_the_term_before(patch: Patch) -> None:
    shipped = lifecycle.win

    def win(attempt, locked):
        won = shipped(attempt, locked)
        if won is not None:
            held = won.held
            attempt.run.progress.ended_up_to[held.spec.role] = held.tenure.term - 2  # a transfer skips a term
        return won

    patch.setattr(lifecycle, "win", win)


@bug
def voters_do_not_learn_of_the_slot(patch: Patch) -> None:
    patch.setattr(HeldRole, "use_slot", HeldRole.confirm)


@bug
def a_slot_is_freed_although_its_command_began(patch: Patch) -> None:
    shipped = HeldRole.release

    def release(self: HeldRole, *, leaves_slot_free: bool, **rest: Any) -> bool:
        return shipped(self, leaves_slot_free=True, **rest)

    patch.setattr(HeldRole, "release", release)


@bug
def a_command_begins_although_it_is_unknown_whether_its_slot_is_used(patch: Patch) -> None:
    shipped = HeldRole.use_slot

    def use_slot(self: HeldRole, session: Session, deadline) -> Tenure:
        try:
            return shipped(self, session, deadline)
        except NoQuorum, OutcomeUnknown:
            return self.tenure

    patch.setattr(HeldRole, "use_slot", use_slot)


@bug
def an_election_in_doubt_is_forgotten(patch: Patch) -> None:
    shipped = Candidacy.win

    def win(self, session, job, lock) -> Tenure | None:
        try:
            return shipped(self, session, job, lock)
        except OutcomeUnknown:
            lock.clear()
            raise

    patch.setattr(Candidacy, "win", win)


RANDOM = {
    "a_new_holder_does_not_wait": "R2",
    "the_end_is_noted_before_the_command_has_ended": "R2",
    "voters_do_not_learn_of_the_slot": "R4",
}
"""These bugs soon break a promise in random schedules: its name in `tests/proofs/checkers/runs.py`."""

SEEDS = 400
"""The number of schedules to try: several times as many as the slowest bug takes."""


def plan_of(*of: RunPlan | Incident, shape: str = "3") -> Schedule:
    runs = tuple(each for each in of if isinstance(each, RunPlan))
    return Schedule(
        0, shape, runs, tuple(each for each in of if isinstance(each, Incident)), ends_vacant=True
    )


_OUSTED = (RunPlan(1.0, "n0", seconds=30.0, obeys_s=9.0), Incident(5.0, "n1", Kind.CUT_OFF_HOLDER))
"""The command on n0 runs on for a while after the role was recalled."""

DIRECTED = {
    "a_role_that_an_earlier_run_left_held_is_forgotten": plan_of(
        # Only n2 accepts the first election. The second run on n0 reaches nobody, and then a run on n2
        # starts.
        Incident(0.5, "n0", Kind.REACH_FEW, ("n2",)),
        RunPlan(1.0, "n0"),
        Incident(10.0, "n0", Kind.PART, ("n0",)),
        RunPlan(20.0, "n0"),
        Incident(30.0, "n0", Kind.CLEAR),
        Incident(30.0, "n0", Kind.PART, ("n1",)),
        RunPlan(31.0, "n2"),
    ),
    "a_final_recall_is_an_ordinary_one": plan_of(
        # Only n2 accepts this election, and its own run would complete that later.
        Incident(0.5, "n0", Kind.REACH_FEW, ("n2",)),
        RunPlan(1.0, "n0"),
        Incident(10.0, "n0", Kind.CLEAR),
        Incident(11.0, "n0", Kind.RELEASE),
        Incident(13.0, "n0", Kind.PART, ("n1",)),
        RunPlan(14.0, "n2"),
    ),
    "a_new_holder_does_not_wait": plan_of(*_OUSTED, RunPlan(6.0, "n1")),
    "new_voters_do_not_learn_of_leases": plan_of(
        # The later voters n3 and n4 are down when the command starts. After that its node is cut off.
        Incident(1.0, "n1", Kind.REPLACE, ("n0", "n1", "n2")),
        Incident(3.5, "n3", Kind.CRASH),
        Incident(3.5, "n4", Kind.CRASH),
        RunPlan(4.5, "n0", seconds=60.0, obeys_s=9.0),
        Incident(8.0, "n0", Kind.PART, ("n0",)),
        Incident(8.2, "n3", Kind.RESTART),
        Incident(8.2, "n4", Kind.RESTART),
        Incident(8.5, "n1", Kind.REPLACE, ("n3", "n4")),
        RunPlan(11.0, "n3", seconds=15.0, wait=True),
        Incident(12.0, "n3", Kind.RECALL),
        shape="5",
    ),
    "voters_learn_of_no_lease": plan_of(
        # Serf wrongly shows the holder as failed. Its limits are longer than those of the next run.
        RunPlan(1.0, "n0", seconds=60.0, obeys_s=9.0, bounds=LONG_BOUNDS),
        Incident(4.0, "n0", Kind.REPORT_FAILED),
        RunPlan(5.0, "n1", wait=True, seconds=5.0),
        Incident(20.0, "n1", Kind.CUT_OFF_HOLDER),
    ),
    "a_lease_does_not_replace_an_older_one_of_its_term": plan_of(
        # The holder is cut off when its first lease is over, and renewed many times.
        RunPlan(1.0, "n0", seconds=60.0, obeys_s=9.0),
        Incident(20.0, "n1", Kind.CUT_OFF_HOLDER),
        RunPlan(21.0, "n1"),
    ),
    "a_command_goes_on_in_a_later_term_of_its_node": plan_of(
        # Between two questions of the first run, its node loses the role and gets it again.
        RunPlan(1.0, "n0", seconds=60.0, in_container=True),
        Incident(5.5, "n1", Kind.RECALL),
        Incident(5.8, "n0", Kind.ELECT),
        RunPlan(8.0, "n0", seconds=9.0, in_container=True, wait=True, takes_over=True),
    ),
    "the_end_is_noted_before_the_command_has_ended": plan_of(
        *_OUSTED,
        Incident(5.5, "n0", Kind.CLEAR),
        RunPlan(5.6, "n1"),
    ),
    "an_unused_role_is_given_back_as_released": plan_of(
        *_OUSTED, RunPlan(6.0, "n1", wait_limit_s=2.0), RunPlan(9.0, "n2")
    ),
    "a_role_that_was_taken_over_gets_no_new_term": plan_of(
        # Two containers run the same service after their node was elected by hand.
        Incident(1.0, "n0", Kind.ELECT),
        RunPlan(3.0, "n0", seconds=9.0, in_container=True, wait=True, takes_over=True),
        RunPlan(3.0, "n0", seconds=9.0, in_container=True, wait=True, takes_over=True),
    ),
    "a_new_term_does_not_wait_for_the_term_before": plan_of(
        # The second run finds the role held, and takes it over when the first command has just started.
        RunPlan(1.0, "n0", seconds=15.0, obeys_s=9.0, in_container=True, stalls=(Stall("renew", 1.0),)),
        RunPlan(1.5, "n0", seconds=9.0, in_container=True, stalls=(Stall("leases", 1.5, is_after=True),)),
    ),
    "voters_do_not_learn_of_the_slot": plan_of(
        RunPlan(1.0, "n0", slot="monday"), RunPlan(5.0, "n1", slot="monday")
    ),
    "a_slot_is_freed_although_its_command_began": plan_of(
        RunPlan(1.0, "n0", slot="monday"), RunPlan(5.0, "n1", slot="monday")
    ),
    "a_command_begins_although_it_is_unknown_whether_its_slot_is_used": plan_of(
        # Only n2 accepts that the slot is used, and is cut off later.
        RunPlan(1.0, "n0", slot="monday"),
        Incident(1.1, "n0", Kind.REACH_FEW, ("n2",)),
        Incident(20.0, "n0", Kind.CLEAR),
        Incident(20.0, "n0", Kind.PART, ("n2",)),
        Incident(20.5, "n1", Kind.RECALL),
        RunPlan(22.0, "n1", slot="monday"),
    ),
    "an_election_in_doubt_is_forgotten": plan_of(
        # Only n2 accepts the election of n0, and its own run completes that later.
        Incident(0.5, "n0", Kind.REACH_FEW, ("n2",)),
        RunPlan(1.0, "n0"),
        Incident(12.0, "n0", Kind.CLEAR),
        Incident(12.0, "n0", Kind.PART, ("n1",)),
        RunPlan(13.0, "n2"),
    ),
}

UNUSED_SLOTS = (
    # The first winner is interrupted while it waits for the command on n0.
    plan_of(
        *_OUSTED, RunPlan(6.0, "n1", slot="monday", wait_limit_s=2.0), RunPlan(20.0, "n2", slot="monday")
    ),
    DIRECTED["a_command_begins_although_it_is_unknown_whether_its_slot_is_used"],
    # The first winner gives up in doubt. Only its agent can give the role back, while another run waits.
    plan_of(
        RunPlan(1.0, "n0", slot="monday"),
        Incident(1.1, "n0", Kind.REACH_FEW, ("n2",)),
        RunPlan(1.3, "n1", slot="monday"),
        Incident(14.2, "n0", Kind.CLEAR),
        Incident(15.0, "n0", Kind.RELEASE),
    ),
)
"""The first winner of the slot begins no command, and then another node asks."""
