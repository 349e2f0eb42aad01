"""Waits until the work of all earlier terms has ended. This is step 3; `run/handover.py` explains it."""

from math import ceil

from polity_cli.core.consensus.endings import NOT_STARTED
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.errors import Busy, NotFit
from polity_cli.hints import Hint
from polity_cli.roles.run.acquiring.attempt import Attempt
from polity_cli.roles.run.frontend import not_started
from polity_cli.roles.run.handover import Wait, wait_for_runs
from polity_cli.roles.run.held_role import HeldRole
from polity_cli.roles.run.stages import Free, Permitted
from polity_cli.system.clock import Deadline, backoff_s, boottime_s
from polity_cli.system.log import logger

_POLL_S = 0.02
"""The polling interval for an earlier run, which sends no notification and usually exits quickly."""
_LONGEST_POLL_S = 1.0
"""The maximum polling interval. A voter that runs as a hook can handle about one query per second."""


def wait_for_earlier_work(attempt: Attempt, permitted: Permitted) -> Free:
    """Wait until no earlier work can be running, on any node. Raises PolityError."""
    if attempt.has_candidate_turn:
        answer = _ask_voters(attempt, permitted)
        if isinstance(answer, Free):
            return answer
        permitted = answer
        attempt.end_candidate_turn()
    return _poll(attempt, permitted)


def _poll(attempt: Attempt, permitted: Permitted) -> Free:
    held, stop = permitted.held, attempt.run.frontend.stop
    first_s = _POLL_S if attempt.session.has_agent else _LONGEST_POLL_S
    polls = 1 if permitted.earlier_until_s else 0  # the winner may have asked once already
    while not stop.is_set():
        if polls:
            pause_s = backoff_s(polls, first_s, _LONGEST_POLL_S)
            stop.wait(min(permitted.earlier_until_s - boottime_s(), pause_s))
        with attempt.turn(held):
            answer = _ask_voters(attempt, permitted)
        if isinstance(answer, Free):
            if polls:
                _release_if_unfit(attempt, held)
            return answer
        permitted = answer
        if attempt.run.waiter.limit.is_out_of_time:
            raise Busy(
                f"the previous holder of {held.spec.role} may still be running",
                hint=f"try again in {ceil(permitted.earlier_until_s - boottime_s())} s, or wait longer",
            )
        polls += 1
    raise not_started()


def _ask_voters(attempt: Attempt, permitted: Permitted) -> Free | Permitted:
    """Return `Free` if all earlier work has ended. Otherwise return `permitted` with the time to wait for."""
    run, held = attempt.run, permitted.held
    if run.frontend.stop.is_set():
        raise not_started()
    role = held.spec.role
    term = held.tenure.term
    deadline = Deadline(held.spec.query_timeout_s)
    ended_up_to = run.progress.ended_up_to[role]
    wait = wait_for_runs(attempt.session, role, held.tenure, ended_up_to=ended_up_to, deadline=deadline)
    run.rescues.observe(held.voter_list.polity)
    until_s = max(boottime_s() + wait.left_s, run.rescues.rescued_s + held.spec.bounds.lease_s)
    # Never extend the wait: an earlier holder that renews its lease from now on learns that it has lost the
    # role, and stops.
    if not permitted.earlier_until_s or until_s < permitted.earlier_until_s:
        permitted = run.progress.stage = Permitted(held, until_s)
    left_s = permitted.earlier_until_s - boottime_s()
    if left_s <= 0:
        why = _why_no_wait(held.tenure, wait)
        logger.debug("%s: not waiting for a previous holder in term %d, because %s", role, term, why)
        run.progress.note_free(held)
        return Free(held, permitted.earlier_until_s)
    where = f" on {wait.node}" if wait.node else ""
    run.waiter.messages.report_once(
        f"{attempt.session.node} holds {role} (term {term}); "
        + Hint(
            "the command starts once the previous one", for_library="the block starts once the previous work"
        )
        + f"{where} has stopped, in {ceil(left_s)} s at most",
        topic=term,
    )
    return permitted


def _release_if_unfit(attempt: Attempt, held: HeldRole) -> None:
    """Release the role and raise NotFit if the node has become ineligible during the wait."""
    run = attempt.run
    try:
        run.checks.after_handover(attempt.session, held.spec, attempt.settings.failover_of(run.progress.role))
    except NotFit:
        run.releaser.before_start(held, NOT_STARTED, released=True)
        run.progress.stage = None
        raise


def _why_no_wait(tenure: Tenure, wait: Wait) -> str:
    """Return why the winner of this tenure need not wait any longer, for the log."""
    if tenure.term <= 1:
        return "no node has held the role before"
    if tenure.released:
        return "the previous holder stopped and released the role"
    if wait.left_s:
        return "the previous holder's lease has expired"
    return "a quorum reports no lease that is still in use"
