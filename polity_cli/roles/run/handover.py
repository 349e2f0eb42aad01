"""Computes how long a new holder must wait until the previous holder's command has stopped.

A holder may find out late that it has lost the role, and its command takes time to stop. Each run therefore
has a *lease*. Before the command starts, and at every confirmation, the runner does two things in this order:

1. It records with a quorum of voters how long the command may keep running.
2. It asks a quorum who holds the role.

The command may run that long only if both steps succeed, and this node still holds the role in the same term.
The watchdog stops the command in time, even if the node is partitioned or suspended, or the runner has died.

The usual way to renew a lease is two heartbeats, which perform these two steps in the memory of the voters'
agents (`holding/confirmer.py`). Full queries record the first lease, and take over while heartbeats fail.

The next holder asks a quorum for the latest lease and waits until it expires. This is sufficient because:

- The two quorums share a voter, which knew about the lease when the next holder asked. If it did not, the
  next holder was chosen before step 2, and step 2 would have shown that the role was lost.
- Only the latest lease matters, because a command starts only after all earlier ones must have stopped.
- The runner counts from when it sends the request, and the voter from when it receives it, so the lease
  expires later on the voter. The lease is also a quarter longer than the command's limits, to allow for clock
  drift.

The next holder does not have to wait in these cases:

- The role is marked as *released*: its holder gave it up after the command had stopped. The voters decide
  this flag together with the vacancy.
- This is the role's first tenure.
- The voter on the node that owns the lease reports that the command of that tenure, or of a later one, has
  exited.
- The lease belongs to this node, and this process knows that it is unused. Either this process took the lease
  and started nothing, or the previous run was killed and left no processes.

Each run starts a new tenure (`acquiring/candidacy.py`), so runs never share one. Runs in two containers on
one node have no common lock, so both can find that their node holds the role. If the first run has a lease,
the second sees it (`has_other_local_run`) and backs off. Otherwise the second run starts a new tenure, and
the first learns at its next confirmation that it has lost the role.

When the voter list changes, active leases are copied to the new voters (`core/consensus/reconfiguration.py`).
If they cannot all be listed, the rest share one expiry time, `older_s`. The next holder waits for that too,
unless the command of the immediately preceding tenure is known to have exited. The exit of an older command
is not enough, because the remaining voters may not know about a later one.
"""

from typing import NamedTuple

from polity_cli.core.client.session import Session
from polity_cli.core.consensus.messages import Lease
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.core.transport.port import ANSWER_S
from polity_cli.system.clock import Deadline, boottime_s


class Wait(NamedTuple):
    """The maximum time to wait, and the node and term of the run being waited for, if known."""

    left_s: int = 0
    node: str | None = None
    term: int = 0


def wait_for_runs(
    session: Session, role: str, tenure: Tenure, *, ended_up_to: int, deadline: Deadline
) -> Wait:
    """Return how long the run that won `tenure` must wait before it starts its command.

    The caller knows that all commands of this node up to the term `ended_up_to` have ended. Raises NoQuorum,
    SerfError.
    """
    if tenure.released or tenure.term <= 1:
        return Wait()
    leases = session.leases.latest(role, deadline=deadline)
    latest = _latest_lease(leases)
    older_s = max(lease.older_s for lease in leases)
    if latest.term > tenure.term:
        return Wait()  # this tenure is over, as the next query will show
    left_s = max(latest.left_s, older_s)
    answered_s = boottime_s()
    if latest.node is None or not left_s:
        return Wait(older_s)
    has_ended = latest.node == session.node and latest.term <= ended_up_to
    # Limit this query. If a dead node delayed our first lease beyond the wait, other runs would take over.
    if not has_ended and not _has_ended(session, role, latest, min(left_s, ANSWER_S)):
        return Wait(max(0, left_s - int(boottime_s() - answered_s)), latest.node, latest.term)
    # The previous holder's term is 2 lower, because the term in between is reserved for a vacancy.
    is_of_preceding_tenure = latest.term >= tenure.term - 2
    return Wait() if is_of_preceding_tenure else Wait(older_s)


def has_running_command(session: Session, role: str, held: Tenure, deadline: Deadline) -> bool:
    """Return whether a command may be running in `held`, even with --keep. Raises NoQuorum, SerfError."""
    return wait_for_runs(session, role, held.emptied(b""), ended_up_to=0, deadline=deadline).left_s > 0


def has_other_local_run(session: Session, role: str, tenure: Tenure, deadline: Deadline) -> bool:
    """Return whether another run may be running a command in `tenure`, which this node already holds.

    Raises NoQuorum, SerfError.
    """
    latest = _latest_lease(session.leases.latest(role, deadline=deadline))
    is_its_lease = (latest.node, latest.term) == (session.node, tenure.term)
    return is_its_lease and latest.left_s > 0 and not _has_ended(session, role, latest, ANSWER_S)


def is_lease_expired_or_replaced(session: Session, role: str, term: int, deadline: Deadline) -> bool:
    """Return whether this term's lease has expired or a later term has one. Raises NoQuorum, SerfError."""
    latest = _latest_lease(session.leases.latest(role, deadline=deadline))
    return latest.term > term or (latest.term == term and not latest.left_s)


def _latest_lease(leases: list[Lease]) -> Lease:
    return max(leases, key=lambda lease: (lease.term, lease.left_s))


def _has_ended(session: Session, role: str, lease: Lease, limit_s: float) -> bool:
    """Return whether the voter on the lease's node reports that the command has exited."""
    assert lease.node is not None
    ended = session.leases.ended(role, lease.node, deadline=Deadline(limit_s))
    return ended is not None and ended >= lease.term
