"""Recognises a role that a command such as `polity transfer` has given to this node.

No work runs in such a term, because a run first starts a term of its own (`acquiring/candidacy.py`).
"""

from polity_cli.core.client.session import Session
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.roles.run import disk_pins
from polity_cli.roles.run.handover import has_other_local_run
from polity_cli.roles.run.reasons import is_requested_move
from polity_cli.system.clock import Deadline


def was_given(session: Session, seat: str, tenure: Tenure, deadline: Deadline) -> bool:
    """Return whether this node's `tenure` is a requested move or disk pin, rather than a term of a run.

    Raises NoQuorum, SerfError.
    """
    if disk_pins.is_request(tenure):
        return True
    if not tenure.is_transferred:
        return False
    log = session.tenures(seat, current=tenure, limit=2, deadline=deadline)
    if len(log) < 2 or not is_requested_move(log[0], log[1]):
        return False
    # A pinned service takes its role back with a transfer that looks the same, but it records a lease.
    return not has_other_local_run(session, seat, tenure, deadline)
