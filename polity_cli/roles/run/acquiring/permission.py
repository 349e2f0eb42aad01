"""Checks that no drain or pause forbids the role that a run has won. This is the second half of step 2.

The check follows the win, so that either the drain or pause sees this run, or this run sees it. It precedes
the handover, so that a drain that starts during a long handover does not leave the role without a successor.
"""

from polity_cli.core.client.explain import paused
from polity_cli.core.client.session import Session
from polity_cli.core.consensus.endings import NOT_STARTED
from polity_cli.core.transport.port import ANSWER_S
from polity_cli.errors import Drained, Paused
from polity_cli.roles.run.acquiring.attempt import Attempt, RunParts
from polity_cli.roles.run.held_role import HeldRole
from polity_cli.roles.run.slots.clocks import check_not_run_in_other_zone, future_slot
from polity_cli.roles.run.stages import Permitted, Won
from polity_cli.roles.run.takeover import first_lease_s
from polity_cli.roles.run.use import RecordedAsElection, check_no_election, record_use
from polity_cli.system.clock import Deadline


def check_permitted(attempt: Attempt, won: Won) -> Permitted:
    """Check the node, the role and the slot, and record the role's use. Raises PolityError."""
    run, session, held = attempt.run, attempt.session, won.held
    with attempt.turn(held):
        # A node that skips its slot must not replace the recorded zone, which other nodes still need.
        check_not_run_in_other_zone(session, held.spec, held.tenure)
        # Only the winner records the role's use. It must finish before other runs give up on its first lease.
        record_use(session, run.progress.role, held.spec, held.tenure, first_lease_s(held.spec.bounds) / 2)
        _release_unless_permitted(run, session, held)
        run.catch_up.after_winning(session, run.progress.role, held.tenure)
        _check_clock(run, session, held)
        permitted = run.progress.stage = Permitted(held)
    return permitted


def _release_unless_permitted(run: RunParts, session: Session, held: HeldRole) -> None:
    """Release the role and raise an error if the node is drained, or the role is paused or no lock."""
    role = run.progress.role
    deadline = Deadline(held.spec.query_timeout_s)
    try:
        run.checks.check_undrained(session, role, deadline, must_ask=True)
        if held.spec.seat != 1:  # a pause occupies seat 1
            check_unpaused(session, role, deadline)
        check_no_election(session, held.spec, held.tenure, is_won=True)
    except (Drained, Paused, RecordedAsElection) as error:
        # Only the slot history needs the exact text NOT_STARTED. For a service it would count as a failure.
        reason = NOT_STARTED if held.spec.is_job else f"{NOT_STARTED}: {error}"
        run.releaser.before_start(held, reason, released=run.progress.is_free or held.tenure.released)
        run.progress.stage = None
        raise


def check_unpaused(session: Session, role: str, deadline: Deadline) -> None:
    """Raise Paused if a quorum reports that the role is paused."""
    first = session.tenure_of(role, deadline=deadline)
    if first.is_paused:
        raise paused(role, first)


def _check_clock(run: RunParts, session: Session, held: HeldRole) -> None:
    """Raise PolityError if the slot lies in the future, by the clocks of other nodes."""
    slot = held.spec.slot
    if not slot or not slot.line:
        return
    deadline = Deadline(min(ANSWER_S, first_lease_s(held.spec.bounds) / 4))
    error = future_slot(session, held.spec.role, slot, held.tenure.slot, deadline)
    if error:
        why = f"its clock was far ahead when it chose the slot {slot.plain_name}"
        run.reporter.on_failed_start(why)
        raise error
