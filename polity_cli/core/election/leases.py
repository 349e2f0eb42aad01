"""Reads and renews the leases of `polity elect --lease`.

Such a lease promises that no other node's election with a lease succeeds before it expires. The voters store
it like the lease of a run, but under a name of its own. So it cannot hide or replace a run's lease, and
nothing that waits for a run's command waits for it.

After a win, the holder does three things in this order, and succeeds only if all of them do:

1. It reads the latest lease from a quorum, and stops if that is another node's and has not expired.
2. It records a lease for its term with a quorum. That lease outlasts the one that it has read.
3. It asks a quorum whether the term is still the current one.

A later holder's step 1 therefore sees the lease, or else step 3 sees the later holder. Voters keep only the
lease of the highest term, which is enough, because by steps 1 and 2 it outlasts all earlier promises.

A holder that stops at step 1 records a second kind of lease, which promises nothing. It only shows that the
holder is *waiting*, so that it is not replaced as if it had stopped asking.
"""

import hashlib
from math import ceil

from polity_cli.core.client.session import Session
from polity_cli.core.consensus import uses
from polity_cli.core.consensus.messages import Leased
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.core.operations import own_voter
from polity_cli.errors import LostElection, RoleTaken
from polity_cli.system.clock import Deadline, boottime_s

_MARGIN_S = 1
"""What a lease gets extra for steps 2 and 3, because the promise counts from the end of the election."""
_HASH_LENGTH = 32


def lease_name(seat: str, kind: str = "lease") -> str:
    """Return the name under which a seat's lease is stored. `seat` is in the voters' spelling."""
    return f"{uses.LEASE_PREFIX}{kind} {hashlib.sha256(seat.encode()).hexdigest()[:_HASH_LENGTH]}"


def is_promise(name: str) -> bool:
    """Return whether a stored lease is that of an election, and not of a holder that is only waiting."""
    return name.startswith(f"{uses.LEASE_PREFIX}lease ")


def read_lease(session: Session, seat: str, deadline: Deadline, kind: str = "lease") -> Leased:
    """Return the lease of the highest term that a quorum knows. Raises the errors of a query."""
    return read_named_lease(session, lease_name(seat, kind), deadline)


def read_named_lease(session: Session, name: str, deadline: Deadline) -> Leased:
    """Like `read_lease`, for a result of `lease_name`."""
    leases = session.leases.latest(name, deadline=deadline)
    latest = max(leases, key=lambda lease: (lease.term, lease.left_s))
    return Leased(latest.node, latest.term, latest.left_s, max(lease.older_s for lease in leases))


def seems_leased(session: Session, seat: str, tenure: Tenure) -> bool:
    """Return whether the local ledger shows a running lease of this tenure."""
    lease = own_voter.running_lease(session, lease_name(seat))
    return lease is not None and lease.term == tenure.term


def renew(session: Session, seat: str, held: Tenure, lease_s: int, deadline: Deadline) -> bool:
    """Promise this node's tenure for `lease_s` from now. Returns False if the tenure has ended.

    Raises RoleTaken while an earlier holder's lease runs, and the errors of a query.
    """
    latest = read_lease(session, seat, deadline)
    if latest.term > held.term:
        return False
    margin_s = _MARGIN_S + int(2 * session.answer_s)
    if error := _earlier_promise(session.node, seat, held, latest):
        session.leases.renew(lease_name(seat, "waiting"), held.term, lease_s + margin_s, deadline=deadline)
        raise error
    while True:
        asked_s = boottime_s()
        lasts_s = max(lease_s + margin_s, latest.left_s)
        session.leases.renew(lease_name(seat), held.term, lasts_s, deadline=deadline)
        if not _is_current(session, seat, held, deadline):
            return False
        took_s = boottime_s() - asked_s
        if took_s <= margin_s:
            return True
        margin_s = ceil(2 * took_s)


def _is_current(session: Session, seat: str, held: Tenure, deadline: Deadline) -> bool:
    return session.tenure_of(seat, deadline=deadline).term == held.term


def _earlier_promise(node: str, seat: str, held: Tenure, latest: Leased) -> RoleTaken | None:
    """Return the error for a holder that has to wait. With a lease in its term, the wait is over."""
    if latest.term == held.term:
        return None
    if latest.left_s and latest.node != node:
        return lease_still_runs(seat, held, latest)
    if latest.older_s:
        return RoleTaken(
            f"{node} holds {seat} (term {held.term}), but a lease from before the voters changed may run for "
            f"another {latest.older_s} s",
            hint="repeat the election after that time",
        )
    return None


def lease_still_runs(seat: str, held: Tenure, earlier: Leased) -> LostElection:
    """Return the error for a new holder that may not act yet."""
    return LostElection(
        f"{held.holder} holds {seat} (term {held.term}), but the lease of {earlier.node} runs for another "
        f"{earlier.left_s} s",
        holder=str(earlier.node),
        term=earlier.term,
        hint="repeat the election after that time",
    )


def has_lapsed(
    session: Session, seat: str, tenure: Tenure, lease_s: int, now_s: float, deadline: Deadline
) -> bool:
    """Return whether no node has asked for the seat in time. Raises the errors of a query.

    A tenure without a lease gets `lease_s` from its start, until the Unix time `now_s`. A wrong clock can
    only move the role at the wrong time, because the next holder still waits for any lease.
    """
    lease = read_lease(session, seat, deadline)
    if lease.left_s or lease.older_s or lease.term > tenure.term:
        return False
    if lease.term == tenure.term:
        return True
    waiting = read_lease(session, seat, deadline, "waiting")
    if waiting.term == tenure.term:
        return not waiting.left_s
    # New voters have no log of older tenures. The log's times are rounded down.
    log = session.tenures(seat, current=tenure, limit=1, deadline=deadline)
    return not any(entry.term >= tenure.term and abs(now_s - entry.at) < lease_s + 1 for entry in log)
