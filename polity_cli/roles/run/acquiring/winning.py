"""Wins the role (`candidacy.py`) and records the win. This is the first half of step 2."""

from contextlib import suppress

from polity_cli.core.client.session import Session
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.core.operations.direct_reads import not_waiting_for_agent
from polity_cli.core.operations.own_voter import note_on_case
from polity_cli.core.wire.report import Halt, Phase
from polity_cli.errors import LostElection, NoQuorum, NotFounded
from polity_cli.roles.run.acquiring.attempt import Attempt, RunParts
from polity_cli.roles.run.conflicts import halted_here_error
from polity_cli.roles.run.frontend import not_started
from polity_cli.roles.run.halts import is_in_force
from polity_cli.roles.run.held_role import HeldRole
from polity_cli.roles.run.releasing import abandoned_roles
from polity_cli.roles.run.run_locks import RunLock
from polity_cli.roles.run.spec import RunSpec, slot_name
from polity_cli.roles.run.stages import Locked, Permitted, Won
from polity_cli.roles.run.use import check_no_election, record_use_if_held_permanently
from polity_cli.roles.run.waiting.seat_choice import stored_spelling
from polity_cli.system.clock import Deadline
from polity_cli.system.log import logger


def win(attempt: Attempt, locked: Locked) -> Won | None:
    """Win the seat in a new term. Returns None if the run should try again. Raises PolityError."""
    run, session = attempt.run, attempt.session
    run.work.prepare(locked.spec, session.node, locked.lock)
    attempt.begin_candidate_turn()
    if run.frontend.stop.is_set():
        raise not_started()
    spec = locked.spec._replace(timeout_s=run.waiter.limit.limited(locked.spec.timeout_s))
    ended_up_to = abandoned_roles.clear(session, locked.lock, Deadline(spec.timeout_s))
    run.progress.ended_up_to[spec.role] = max(run.progress.ended_up_to[spec.role], ended_up_to)
    _check_halt(session, spec, locked.lock)
    try:
        with session.ignoring_leave():
            tenure = run.candidacy.win(session, spec, locked.lock)
    except LostElection:
        if run.candidacy.winning_tenure is not None and not spec.wait:  # a waiter does this itself
            record_use_if_held_permanently(session, spec, run.candidacy.winning_tenure)
            with suppress(NoQuorum):  # the loss is certain
                check_no_election(session, spec, run.candidacy.winning_tenure)
        raise
    if tenure is None:
        return None
    logger.debug("%s: won term %d, because a quorum accepted the request", spec.role, tenure.term)
    with not_waiting_for_agent(session):  # other runs take over if the first lease is late
        return _begin_tenure(run, session, locked, tenure)


def _check_halt(session: Session, spec: RunSpec, lock: RunLock) -> None:
    """Note this node's halt in `lock`, and raise Halted unless the run may be its repetition.

    Any other run would release the role when it ends, and so let the waiting nodes continue.
    """
    lock.earlier_halt = _halt_in_force(session, lock.halt(), Deadline(spec.timeout_s))
    if lock.earlier_halt is not None and not spec.releases_on_success:
        raise halted_here_error(session.node, lock.earlier_halt)


def _halt_in_force(session: Session, halt: Halt | None, deadline: Deadline) -> Halt | None:
    """Return the halt from this node's run file, unless the role has been released. Raises PolityError."""
    if halt is not None:
        with suppress(NotFounded):
            tenure = session.tenure_of(halt.seat, deadline=deadline)
            if tenure.holder == session.node and is_in_force(halt, tenure):
                return halt
    return None


def resume(attempt: Attempt, stage: Won | Permitted) -> Won | Permitted | None:
    """Continue with a role that an earlier attempt has won. Returns None if its cluster was replaced."""
    run, session, held = attempt.run, attempt.session, stage.held
    deadline = Deadline(held.spec.query_timeout_s)
    if session.voter_list(deadline=deadline).polity != held.voter_list.polity:
        run.progress.stage = None  # the run file keeps the term, so the role is released as an abandoned one
        return None
    if (record := held.lock.record()) and record.is_idle:
        # Read first, or each attempt during an outage would count as running work until it times out.
        with attempt.turn(held):
            session.tenure_of(held.spec.role, deadline=Deadline(held.spec.query_timeout_s))
        held.lock.write(held.spec.role, held.tenure.term)
        run.reporter.report_phase(Phase.STARTING)
    return stage


def _begin_tenure(run: RunParts, session: Session, locked: Locked, tenure: Tenure) -> Won:
    """Record a tenure that this run has won: in its progress, the report and the run file."""
    progress = run.progress
    # If the name is stored in two Unicode forms, the election has chosen one.
    progress.seat = stored_spelling(session, locked.spec.role, holder=session.node)
    spec = locked.spec._replace(role=progress.seat)
    held = HeldRole(
        spec,
        run.client,
        session.node,
        tenure,
        session.voter_list(),
        locked.lock,
        on_phase=run.reporter.report_phase,
        on_stuck=lambda: run.reporter.describe(stuck_in=slot_name(run.spec.slot)),
    )
    won = progress.stage = Won(held)
    run.reporter.report_phase(Phase.STARTING, seat=spec.role, term=tenure.term)
    progress.was_released = False
    # Write after recording the stage, so that the run releases the role if the disk is full.
    held.lock.write(spec.role, tenure.term)
    if note := note_on_case(session, spec.role, tenure):
        run.frontend.log().warning("%s", note)
    run.waiter.leave_queue(session)
    return won
