"""Bugs of drains and pauses in the shipped code, each with a script that catches it.

They include all bugs of the drains' model (`tests/proofs/model/drains/`).
"""

from math import inf
from typing import TYPE_CHECKING, NamedTuple

import pytest

from polity_cli.core.client.session import Session
from polity_cli.core.consensus import uses
from polity_cli.core.consensus.drain_marks import drained_in, is_mark, roles_in
from polity_cli.core.consensus.operation import Verdict
from polity_cli.core.consensus.tenure import PAUSED, HolderKind, Tenure, kind_of_claim
from polity_cli.core.operations import drains
from polity_cli.core.operations.drains import DrainWatch
from polity_cli.roles.run import lifecycle
from polity_cli.roles.run.acquiring import permission
from polity_cli.roles.run.handover import Wait
from polity_cli.roles.run.run_locks import has_runner
from polity_cli.roles.run.stages import Permitted
from polity_cli.roles.run.takeover import DeadRunDetector
from polity_cli.roles.run.waiting import eligibility, nesting, queue
from polity_cli.services.maintenance import (
    admission,
    departures,
    evacuation,
    holders,
    node_checks,
    pause,
    pause_place,
)
from polity_cli.services.maintenance.admission import DrainAdmission
from polity_cli.services.maintenance.confirmation import StandbyConfirmation
from polity_cli.services.maintenance.departures import LeavingCommands
from polity_cli.services.maintenance.evacuation import Evacuation
from polity_cli.services.maintenance.node_checks import NodeChecks
from polity_cli.services.maintenance.pause import Pause
from polity_cli.services.maintenance.retry_loop import operation_deadline
from polity_cli.system.clock import Deadline
from tests.proofs.model.drains.space import Bug
from tests.proofs.simulation.runs.maintenance import failure_of, simulate
from tests.proofs.simulation.runs.maintenance_plan import (
    ENDLESS_S,
    JOB,
    LOCK,
    ROLL_CALL,
    SERVICE,
    Nest,
    Order,
    Script,
    Verb,
    job,
    lock,
    script_of,
    service,
    step,
)
from tests.proofs.simulation.runs.plan import Incident, Kind, RunPlan, Stall

if TYPE_CHECKING:
    from collections.abc import Callable

    Patch = pytest.MonkeyPatch


class Planted(NamedTuple):
    plant: Callable[[Patch], None]
    promise: str
    script: Script


PLANTED: dict[str, Planted] = {}


def bug(promise: str, script: Script, of_model: Bug | None = None) -> Callable:
    def add(plant: Callable[[Patch], None]) -> None:
        name = of_model.value if of_model else plant.__name__.replace("_", " ")
        PLANTED[name] = Planted(plant, promise, script)

    return add


def is_found(name: str) -> bool:
    """Whether the bug breaks its promise. Raises Violation if the shipped code breaks one."""
    plant, promise, script = PLANTED[name]
    simulate(script)
    with pytest.MonkeyPatch.context() as patch:
        plant(patch)
        return failure_of(script).rpartition("\n")[2].startswith(f"{promise}: ")


def drain_of(target: str, at_s: float, **fields) -> Order:
    return Order(at_s, target, Verb.DRAIN, target, limit_s=15.0)._replace(**fields)


def pause_of(role: str, at_s: float, **fields) -> Order:
    return Order(at_s, "n2", Verb.PAUSE, role, limit_s=15.0)._replace(**fields)


def nested(
    outer: RunPlan, inner: RunPlan, *steps: RunPlan | Order | Incident, is_awaited: bool = False
) -> Script:
    return script_of(outer, *steps, nests=(Nest(outer, inner, is_awaited),))


_LATE = (Stall("elect", 5.0),)
_SLOW_TO_STOP = service("n0", obeys_s=10.0)
_WINS_LATE = script_of(service("n0", stalls=_LATE), drain_of("n0", 2.0))
_STEPS_BACK_LATE = script_of(
    # The first drain of n0 sees the mark of n1, but steps back only after a second one has succeeded.
    drain_of("n0", 1.0, limit_s=5.0, stalls=(Stall("elect", 2.0), Stall("recall", 10.0))),
    drain_of("n1", 2.0, undo_s=3.0),
    drain_of("n0", 8.0),
    drain_of("n1", 16.0, limit_s=2.0),
)


@bug("D2", script_of(*(drain_of(it, 1.0, stalls=_LATE) for it in ("n0", "n1"))), Bug.MARK_COMES_LAST)
def _mark_comes_last(patch: Patch) -> None:
    shipped = NodeChecks._needed_for_quorum
    patch.setattr(
        NodeChecks,
        "_needed_for_quorum",
        lambda self, session, tenures, state: (
            None if self._node in drained_in(tenures) else shipped(self, session, tenures, state)
        ),
    )


@bug("D2", script_of(drain_of("n0", 1.0), drain_of("n1", 3.0)), Bug.DRAINED_VOTER_COUNTS)
def _drained_voter_counts(patch: Patch) -> None:
    shipped = NodeChecks._needed_for_quorum
    patch.setattr(
        NodeChecks, "_needed_for_quorum", lambda self, session, _, state: shipped(self, session, {}, state)
    )


@bug("D2", script_of(Incident(1.0, "n2", Kind.CRASH), drain_of("n0", 2.0)), Bug.SILENT_VOTER_COUNTS)
def _silent_voter_counts(patch: Patch) -> None:
    shipped = node_checks.read_voter_status

    def all_answer(session: Session, *, deadline: Deadline):
        found = shipped(session, deadline=deadline)
        return found._replace(voters=tuple(it._replace(answers=True) for it in found.voters))

    patch.setattr(node_checks, "read_voter_status", all_answer)


@bug(
    "D2",
    script_of(
        # n1 answers the roll call of the forced drain. Then it goes down, and is undrained.
        drain_of("n1", 1.0, node="n2", lingers_s=4.0, reboot_s=25.0, undo_s=6.0),
        drain_of("n0", 3.0, force=True, stalls=(Stall(ROLL_CALL, 8.0, is_after=True),)),
    ),
    Bug.ROLL_CALL_COMES_FIRST,
)
def _roll_call_comes_first(patch: Patch) -> None:
    shipped = NodeChecks._needed_for_quorum

    def lack(self: NodeChecks, session: Session, _, state: str):
        found, roll_call = (
            node_checks.read_voter_status(session, deadline=operation_deadline()),
            node_checks.read_voter_status,
        )
        tenures = session.holders(deadline=operation_deadline())
        node_checks.read_voter_status = lambda *_, **__: (
            found
        )  # `shipped` never sleeps now, so no other drain sees it
        try:
            return shipped(self, session, tenures, state)
        finally:
            node_checks.read_voter_status = roll_call

    patch.setattr(NodeChecks, "_needed_for_quorum", lack)


@bug("D2", _STEPS_BACK_LATE, Bug.UNGUARDED_STEP_BACK)
def _unguarded_step_back(patch: Patch) -> None:
    shipped = admission.remove_mark
    patch.setattr(admission, "remove_mark", lambda session, node, why, *_, **__: shipped(session, node, why))


@bug("D2", _STEPS_BACK_LATE, Bug.NO_NEW_TERM)
def _no_new_term(patch: Patch) -> None:
    shipped = Session.transfer

    def transfer(self: Session, role: str, *arguments, **options):
        if is_mark(role):
            return self.who(role)._replace(verdict=Verdict.TRANSFERRED)
        return shipped(self, role, *arguments, **options)

    patch.setattr(Session, "transfer", transfer)


@bug(
    "D1",
    script_of(drain_of("n0", 1.0, stalls=_LATE), service("n0", 3.0, stalls=(Stall("renew", 5.0),))),
    Bug.ROLES_BEFORE_MARK,
)
def _roles_before_mark(patch: Patch) -> None:
    shipped, early = DrainAdmission.write_drain_mark, {}

    def mark(self: DrainAdmission, session: Session):
        early.update(session.holders(deadline=operation_deadline()))
        return shipped(self, session)

    patch.setattr(DrainAdmission, "write_drain_mark", mark)
    for module in (evacuation, departures):
        patch.setattr(module, "roles_in", lambda _: roles_in(early))


@bug("D1", _WINS_LATE, Bug.RUN_READS_FIRST)
def _run_reads_first(patch: Patch) -> None:
    shipped = lifecycle.win

    def win(attempt, locked):
        run = attempt.run
        run.checks.check_undrained(attempt.session, run.progress.role, operation_deadline(), must_ask=True)
        return shipped(attempt, locked)

    patch.setattr(lifecycle, "win", win)
    patch.setattr(lifecycle, "check_permitted", lambda _, won: Permitted(won.held))


@bug(
    "D1",
    script_of(
        Incident(1.0, "n0", Kind.CRASH),
        drain_of("n0", 2.0, node="n1"),
        Incident(20.0, "n0", Kind.RESTART),
        service("n0", 21.0, is_block=True),
    ),
    Bug.RUN_READS_LEDGER,
)
def _run_reads_ledger(patch: Patch) -> None:
    def check(self: DrainWatch, session: Session, *_, **__) -> None:
        if drains.seems_drained(session):
            raise drains.drained(session.node)

    patch.setattr(DrainWatch, "check", check)


@bug("D1", script_of(_SLOW_TO_STOP, drain_of("n0", 3.0, force=True)))
def a_drain_does_not_wait_for_the_command(patch: Patch) -> None:
    patch.setattr(departures, "wait_for_runs", lambda *_, **__: Wait())


@bug("D1", script_of(_SLOW_TO_STOP, Incident(3.0, "n1", Kind.RECALL), drain_of("n0", 3.5)))
def a_drain_overlooks_a_command_without_a_role(patch: Patch) -> None:
    patch.setattr(LeavingCommands, "_find_stopping_commands", lambda *_: None)


@bug(
    "D4",
    nested(
        job("n0", 1.0, 1.0), step("n0", 4.0, 1.0), drain_of("n0", 3.0, limit_s=ENDLESS_S), is_awaited=True
    ),
)
def a_nested_run_is_not_exempt(patch: Patch) -> None:
    patch.setattr(eligibility, "is_inside_run", lambda *_: False)


@bug("D1", nested(job("n0", 1.0, 3.0), step("n0", 8.0, 1.0), drain_of("n0", 2.0)), Bug.VARIABLES_EXEMPT)
def _variables_exempt(patch: Patch) -> None:
    patch.setattr(nesting, "has_command", lambda *_, **__: True)


@bug(
    "D1",
    nested(
        job("n0", 1.0, 3.0, stalls=(Stall("recall", 15.0, is_after=True),)),
        step("n0", 12.0, 1.0),
        drain_of("n0", 2.0),
    ),
)
def the_lock_of_the_outer_run_exempts(patch: Patch) -> None:
    patch.setattr(
        nesting, "has_command", lambda space, node, role, _, agent: has_runner(space, node, role, agent=agent)
    )


@bug(
    "D1",
    nested(job("n0", 1.0, 3.0), step("n0", 2.0, 1.0, stalls=(Stall("elect", 8.0),)), drain_of("n0", 2.0)),
    Bug.EXEMPT_BEFORE_WIN,
)
def _exempt_before_win(patch: Patch) -> None:
    first: dict[Session, bool] = {}
    patch.setattr(
        eligibility, "is_inside_run", lambda it, by: first.setdefault(it, nesting.is_inside_run(it, by))
    )


@bug(
    "D1",
    nested(
        # The drain lists no role while the outer command stops, and later only the lease of its successor.
        job("n0", 1.0, 20.0, role=SERVICE, obeys_s=10.0),
        step("n0", 4.0, 1.0, stalls=(Stall("renew", 6.0),)),
        service("n1", 1.5),
        Incident(2.0, "n1", Kind.RECALL),
        # The first listing only looks for the leases of elections.
        drain_of("n0", 3.0, stalls=(Stall("list_leases", 0.0), Stall("list_leases", 6.0))),
    ),
    Bug.ONE_LOOK,
)
def _one_look(patch: Patch) -> None:
    shipped = Evacuation.step
    patch.setattr(Evacuation, "step", lambda self, session: shipped(self, session, is_second_pass=True))


@bug("D3", script_of(job("n0", 1.0, 10.0), drain_of("n0", 3.0)))
def a_drain_takes_each_lease_to_be_over(patch: Patch) -> None:
    patch.setattr(DeadRunDetector, "has_lapsed", lambda *_: True)


@bug(
    "D3",
    script_of(service("n0"), service("n1", 2.0), drain_of("n0", 6.0), unfit=(("n1", 5.9),)),
)
def a_place_in_the_queue_counts_as_a_standby(patch: Patch) -> None:
    patch.setattr(StandbyConfirmation, "_is_renewed", lambda *_: True)


@bug("L", script_of(drain_of("n0", 1.0), service("n0", 3.0)))
def a_run_never_learns_of_an_undrain(patch: Patch) -> None:
    shipped = DrainWatch.check

    def check(self: DrainWatch, session: Session, *arguments, **options) -> None:
        if self._is_drained:
            raise drains.drained(session.node)
        shipped(self, session, *arguments, **options)

    patch.setattr(DrainWatch, "check", check)


_TWO_SEATS = service("n0", seats=2), service("n1", 2.0, seats=2)


@bug("P1", script_of(_TWO_SEATS[0], _TWO_SEATS[1]._replace(stalls=_LATE), pause_of(SERVICE, 3.0)))
def the_winner_of_a_seat_does_not_read_the_first(patch: Patch) -> None:
    patch.setattr(permission, "check_unpaused", lambda *_: None)


@bug("P1", script_of(*_TWO_SEATS, pause_of(SERVICE, 4.0)))
def a_pause_takes_only_the_first_seat(patch: Patch) -> None:
    patch.setattr(pause, "_additional_seats", lambda *_: [])


@bug("P1", script_of(*_TWO_SEATS, pause_of(SERVICE, 1.5, stalls=(Stall("transfer", 5.0),))))
def a_pause_takes_the_first_seat_last(patch: Patch) -> None:
    def take_seats(self: Pause, session: Session):
        seats = *pause._additional_seats(session, self.role, 1, operation_deadline()), self.role
        return next(filter(None, (self._take(session, seat) for seat in seats)), None)

    patch.setattr(Pause, "_pause_seats", take_seats)


@bug("P1", script_of(_SLOW_TO_STOP, pause_of(SERVICE, 3.0)))
def a_pause_does_not_wait_for_the_command(patch: Patch) -> None:
    patch.setattr(Pause, "_await_commands", lambda *_: None)


@bug("R2", script_of(_SLOW_TO_STOP, service("n1", 2.0), pause_of(SERVICE, 4.0, limit_s=0.5, undo_s=0.0)))
def a_resume_releases_the_role(patch: Patch) -> None:
    shipped = Session.recall

    def recall(self: Session, role: str, **options):
        return shipped(
            self, role, **options | ({"released": True} if options.get("holder") == PAUSED else {})
        )

    patch.setattr(Session, "recall", recall)


@bug(
    "P1",
    script_of(
        # Only n0 accepts the resume. The second pause does not hear from n0, but a later election does.
        pause_of(SERVICE, 1.0, force=True),
        Incident(2.0, "n0", Kind.REACH_FEW, ("n0",)),
        Order(3.0, "n0", Verb.RESUME, SERVICE),
        Incident(20.0, "n0", Kind.CLEAR),
        Incident(20.0, "n0", Kind.PART, ("n0",)),
        pause_of(SERVICE, 21.0),
        Incident(25.0, "n2", Kind.PART, ("n2",)),
        service("n0", 26.0),
    ),
)
def a_second_pause_only_reads_the_first(patch: Patch) -> None:
    patch.setattr(pause, "_settle", Session.tenure_of)


@bug("P2", script_of(job("n0", 1.0, 10.0), pause_of(JOB, 3.0)))
def a_pause_takes_each_lease_to_be_over(patch: Patch) -> None:
    patch.setattr(DeadRunDetector, "has_lapsed", lambda *_: True)


@bug("T2", script_of(service("n0"), pause_of(SERVICE, 3.0), span_s=60.0))
def a_pause_looks_like_a_run(patch: Patch) -> None:
    shipped = Session.transfer
    patch.setattr(
        Session,
        "transfer",
        lambda self, role, to, **options: shipped(self, role, to, **options | {"leased": True}),
    )
    # The mark alone is harmless, because a pause has no kind of holder.
    kind = property(lambda self: HolderKind.NONE if self.is_vacant else kind_of_claim(self.claim))
    patch.setattr(Tenure, "kind", kind)


def contended_lock(order: Order, **fields) -> Script:
    """n0 holds a lock for 20 seconds, while n1 waits for it."""
    return script_of(lock("n0", 1.0, 20.0, **fields), lock("n1", 2.0, 1.0), order)


@bug("K", contended_lock(drain_of("n0", 4.0), wait=False, wait_for_s=inf))
def a_drain_takes_a_lock_for_a_service(patch: Patch) -> None:
    patch.setattr(evacuation, "work_of_holder", lambda *_: uses.Kind.SERVICE)


@bug("K", contended_lock(pause_of(LOCK, 4.0), wait=False, wait_for_s=inf))
def a_pause_takes_a_lock_for_a_service(patch: Patch) -> None:
    patch.setattr(pause, "work_of_holder", lambda *_: uses.Kind.SERVICE)


@bug("K", contended_lock(pause_of(LOCK, 4.0), keep=True))
def a_pause_takes_a_kept_lock_for_an_elected_role(patch: Patch) -> None:
    patch.setattr(holders, "has_running_command", lambda *_: False)


@bug(
    "K",
    script_of(
        lock("n0", 1.0, 1.0),
        lock("n1", 4.0, 10.0, keep=True, stalls=(Stall("elect", 2.0, is_after=True),)),
        pause_of(LOCK, 5.0, stalls=(Stall("transfer", 3.0),)),
    ),
)
def a_pause_does_not_wait_for_the_first_lease_of_a_kept_lock(patch: Patch) -> None:
    patch.setattr(holders, "_FIRST_LEASE_S", 1e-9)


def busy_lock(*orders: Order, agents: bool = True, **fields) -> Script:
    """Two nodes take turns with a lock. The first call outlasts a place that is not renewed."""
    workers = (lock(node, 2.0, 3.0, repeats=9, rest_s=0.0, **fields) for node in ("n0", "n1"))
    return script_of(lock("n0", 1.0, 25.0, **fields), *workers, *orders, agents=agents, span_s=45.0)


_BUSY_LOCK = busy_lock(pause_of(LOCK, 4.0, limit_s=40.0, stalls=(Stall("elect", 0.3),)))


@bug("P3", _BUSY_LOCK)
def waiters_skip_the_place_of_a_pause(patch: Patch) -> None:
    patch.setattr(queue, "PAUSED", "nobody")


@bug("P3", _BUSY_LOCK)
def a_pause_does_not_renew_its_place(patch: Patch) -> None:
    patch.setattr(pause_place, "_RENEW_EVERY_S", 600.0)


def second_seat_is_busy(*steps: RunPlan | Order | Incident) -> Script:
    """A lock has two seats. The first is free after 3 seconds, and the second after 20."""
    return script_of(lock("n0", 1.0, 2.0, seats=2), lock("n1", 2.0, 18.0, seats=2), *steps)


@bug("P4", second_seat_is_busy(pause_of(LOCK, 5.0, limit_s=5.0), lock("n0", 25.0, 1.0, wait_for_s=5.0)))
def a_failed_pause_keeps_the_first_seat(patch: Patch) -> None:
    def forget(self: Pause, client) -> None:
        self._may_be_paused = False

    patch.setattr(Pause, "_undo", forget)


@bug(
    "P1",
    second_seat_is_busy(
        pause_of(LOCK, 5.0, limit_s=3.0, stalls=(Stall("recall", 12.0),)),
        pause_of(LOCK, 10.0, node="n0", force=True),
        lock("n0", 12.0, 1.0),
    ),
)
def a_failed_pause_undoes_a_successful_one(patch: Patch) -> None:
    patch.setattr(Pause, "_adopt_first_seat", lambda *_: None)


def short_wait_after_a_killed_pause(wait_s: float = 0.5, **fields) -> Script:
    waiter = lock("n1", 8.0, 1.0, wait_for_s=wait_s, **fields)
    return script_of(lock("n0", 1.0, 6.0), pause_of(LOCK, 3.0), Incident(6.0, "n2", Kind.CRASH), waiter)


@bug("P4", short_wait_after_a_killed_pause())
def a_waiter_gives_up_behind_a_killed_pause(patch: Patch) -> None:
    shipped = queue.QueueView.position
    patch.setattr(queue.QueueView, "position", lambda *given, **_: shipped(*given, counts_pauses=True))
