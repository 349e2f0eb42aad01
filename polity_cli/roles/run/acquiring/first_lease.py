"""Records the first lease of a tenure, and has a quorum confirm the role. This is step 4."""

from polity_cli.core.operations.rescue_wait import check_has_joined
from polity_cli.roles.run.acquiring.attempt import Attempt
from polity_cli.roles.run.acquiring.candidacy import leave_term
from polity_cli.roles.run.slots.runs import is_too_old, too_old
from polity_cli.roles.run.stages import Confirmed, Free, Permitted
from polity_cli.system.clock import Deadline, boottime_s
from polity_cli.system.log import logger


def confirm(attempt: Attempt, free: Free) -> Confirmed | None:
    """Confirm the role, and use the slot. Returns None if the role was lost. Raises PolityError."""
    progress, session, held = attempt.run.progress, attempt.session, free.held
    spec = held.spec
    with attempt.turn(held):
        if spec.slot and is_too_old(spec.slot):
            raise too_old(spec.role, spec.slot)
        check_has_joined(session)
        held.lock.note_free(spec.role, held.tenure.term, held.voter_list.polity)
        asked_s = boottime_s()
        deadline = Deadline(spec.query_timeout_s)
        current = held.use_slot(session, deadline) if spec.is_job else held.confirm(session, deadline)
        if held.is_held_in(current):
            lease_s = spec.bounds.lease_s
            logger.debug(
                "%s: may start, because a quorum recorded a lease of %d s and reports %s",
                spec.role,
                lease_s,
                current,
            )
            confirmed = Confirmed(held._replace(tenure=current, confirmed_s=asked_s))
            # If the confirmation expires before the work starts, the next attempt resumes at step 3.
            progress.stage = Permitted(confirmed, free.earlier_until_s)
            return confirmed
        logger.debug("%s: not starting, because a quorum reports %s", spec.role, current)
        held.note_end()  # other nodes need not wait for the lease
        progress.stage = None
        leave_term(held.lock, spec.role, session.node, current)
        return None
