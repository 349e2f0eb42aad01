"""Undoes a drain if no standby can start one of the node's services. This is the third phase of a drain.

A repeated drain only reports the failure if work on the node may already have begun. It assumes so if the
node is down, the service was paused, no node has tried to start it, or it has run elsewhere for five minutes.
"""

from contextlib import suppress
from functools import partial
from typing import NoReturn

from polity_cli.core.client.session import Session
from polity_cli.core.consensus.drain_marks import mark_of
from polity_cli.core.consensus.operation import Purpose, Verdict
from polity_cli.core.operations.drains import is_drained
from polity_cli.errors import StillWorking
from polity_cli.serf.member_status import MemberStatus
from polity_cli.services.maintenance.arrival import MoveBack
from polity_cli.services.maintenance.moved_services import Failure
from polity_cli.services.maintenance.retry_loop import RetryLoop, operation_deadline, tenure_or_raise
from polity_cli.services.maintenance.wording import drain_wording
from polity_cli.system.clock import Deadline


def roll_back(retry_loop: RetryLoop, node: str, mark_term: int, failure: Failure) -> NoReturn:
    """Undrain the node if that is safe, wait for the service, and raise StillWorking with the result."""
    retry_loop.until(partial(_undrain_if_safe, node, mark_term, failure))
    outcome = move_back(retry_loop, node, failure)
    raise StillWorking(
        f"{node} is not drained, because {failure.text}. {outcome}",
        hint="run `polity status` to see what to fix on the standbys, and then drain again",
    )


def move_back(retry_loop: RetryLoop, node: str, failure: Failure) -> str:
    """Bring a failed service back to `node`, and return a sentence that says whether it is up again."""
    move = MoveBack(failure.arrival, node)
    with suppress(StillWorking):
        retry_loop.until(move.look)
    return move.outcome


def _undrain_if_safe(node: str, mark_term: int, failure: Failure, session: Session) -> None:
    """Remove the drain mark, or raise StillWorking.

    Only the most recent drain may remove the mark, and only if the node is alive.
    """
    if not failure.was_settled and session.status_of([node]).get(node) == MemberStatus.ALIVE:
        remove_mark(session, node, f"{failure.arrival.seat} has not come up elsewhere", mark_term)
    if is_drained(session, node, operation_deadline()):
        raise StillWorking(
            f"{node} is drained, but {failure.text}",
            hint=f"before you shut down {node}, check that the service is up on another node: "
            f"see `polity status`. {drain_wording(node).undo_hint}",
        )


def remove_mark(
    session: Session, node: str, reason: str, term: int | None = None, deadline: Deadline | None = None
) -> bool:
    """Remove a node's drain mark, and return whether that undrained the node.

    If `term` is given, the mark is removed only in that term. The recall is final, so that a drain with an
    unknown outcome cannot mark the node later.
    """
    mark = mark_of(node)
    outcome = session.recall(
        mark, term=term, final=True, reason=reason, deadline=deadline or operation_deadline()
    )
    tenure_or_raise(session, Purpose.RECALL, mark, outcome)
    return outcome.verdict is Verdict.RECALLED
