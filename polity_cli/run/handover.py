"""Decides how long a new holder waits before it starts its command: until the earlier command has ended.

A holder may learn late that it lost the role, and its command takes time to end. So each run has a *lease*.
Before the command starts, and with every confirmation, the runner does two things in this order:

1. It records with a quorum of voters how long the command may still run.
2. It asks a quorum who holds the role.

The command may run that long only if both succeed, and the role is still this node's in the same term. The
watchdog stops the command in time, even if the node is cut off or suspended, or the runner is dead.

The next holder asks a quorum for the latest lease and waits until that lease is over. This is enough:

- The two quorums share a voter, and this voter knew of the lease when the next holder asked. Otherwise the
  next holder was chosen before step 2, and step 2 would have shown that the role was lost.
- Only the latest lease counts, because a command starts only after all earlier ones must have ended.
- The runner counts from the moment it sends the request, and the voter from the moment the request arrives,
  so the voter's lease ends later. The lease is also a quarter longer than the command's limits, because
  clocks may run at different speeds.

The next holder need not wait in these cases:

- The role was *released*: its holder gave it back after its command had ended. The voters decided that
  together with the vacancy.
- This is the first tenure.
- The voter on the lease's node reports that the command of that tenure, or of a later tenure, has ended.
- The lease belongs to this node, and this process knows that no command runs under it: either this process
  took the lease and started nothing, or the earlier run was killed and has left no process.

Each run starts its own tenure (`candidacy.py`), so no two runs share a tenure. Runs in two containers on one
node can both find that their node holds the role, because no lock keeps them apart. If the first run has a
lease, the second run sees the lease (`is_run_here`) and leaves the role alone. Otherwise the second run
starts a new tenure, and the first run learns at its next confirmation that its own tenure is over.

A change of the electorate hands the running leases on to the new voters (`consensus/reconfiguration.py`). If
it cannot name them all, it records when the others will be over: `older_s`. The next holder waits for that
time as well, unless the command of the preceding tenure is known to have ended. The end of an older command
is not enough, because the remaining voters may not know of a later command.
"""

from typing import NamedTuple

from polity_cli.client.session import Session
from polity_cli.consensus.messages import Lease
from polity_cli.consensus.tenure import Tenure
from polity_cli.system.clock import Deadline, boottime_s
from polity_cli.transport.port import ANSWER_S


class Wait(NamedTuple):
    """The longest time to wait, and the node and the term of the run that causes it, if known."""

    left_s: int = 0
    node: str | None = None
    term: int = 0


def wait_for_runs(
    session: Session, role: str, tenure: Tenure, *, ended_up_to: int, deadline: Deadline
) -> Wait:
    """Return how long this node, whose run has won this tenure, must wait before it starts its command.

    The caller knows that all commands of this node up to the term `ended_up_to` have ended. Raises NoQuorum,
    SerfError.
    """
    if tenure.released or tenure.term <= 1:
        return Wait()
    leases = session.leases(role, deadline=deadline)
    latest = _latest(leases)
    older_s = max(lease.older_s for lease in leases)
    if latest.term > tenure.term:
        return Wait()  # this tenure is over, as the next query will show
    left_s = max(latest.left_s, older_s)
    answered_s = boottime_s()
    if latest.node is None or not left_s:
        return Wait(older_s)
    has_ended = latest.node == session.node and latest.term <= ended_up_to
    # A dead node must not delay the first lease beyond the wait, or other runs take the role over.
    if not has_ended and not _has_ended(session, role, latest, min(left_s, ANSWER_S)):
        return Wait(max(0, left_s - int(boottime_s() - answered_s)), latest.node, latest.term)
    is_of_preceding_tenure = latest.term >= tenure.term - 2
    return Wait() if is_of_preceding_tenure else Wait(older_s)


def is_run_here(session: Session, role: str, tenure: Tenure, deadline: Deadline) -> bool:
    """Whether another run on this node may have a command in this tenure, which the node holds already.

    Raises NoQuorum, SerfError.
    """
    latest = _latest(session.leases(role, deadline=deadline))
    is_its_lease = (latest.node, latest.term) == (session.node, tenure.term)
    return is_its_lease and latest.left_s > 0 and not _has_ended(session, role, latest, ANSWER_S)


def is_held_by_run(session: Session, role: str, tenure: Tenure, deadline: Deadline) -> bool:
    """Like `Tenure.is_of_a_run`, but False for an election with a slot. Raises NoQuorum, SerfError."""
    if tenure.is_leased or not tenure.is_of_a_run:
        return tenure.is_leased
    leases = session.leases(role, deadline=deadline)
    return any(lease.term == tenure.term or lease.older_s for lease in leases)


def is_outlived(session: Session, role: str, term: int, deadline: Deadline) -> bool:
    """Whether the lease of this term is over, or a later term has one. Raises NoQuorum, SerfError."""
    latest = _latest(session.leases(role, deadline=deadline))
    return latest.term > term or (latest.term == term and not latest.left_s)


def _latest(leases: list[Lease]) -> Lease:
    return max(leases, key=lambda lease: (lease.term, lease.left_s))


def _has_ended(session: Session, role: str, lease: Lease, limit_s: float) -> bool:
    """Whether the voter on the lease's node reports that the command has ended."""
    assert lease.node is not None
    ended = session.ended(role, lease.node, deadline=Deadline(limit_s))
    return ended is not None and ended >= lease.term
