"""Represents in the ledger the leases that the agent renews in memory (`heartbeats.py`).

It uses two special kinds of row in the lease table.

A *note* says that the agent may be renewing a particular lease. Other processes treat that lease as if it had
just been renewed. A note is stored as an expired row.

The *bound* is a time by which all noted leases will have expired. It is stored as the lease of VOTER_LIST,
and separated from the real lease of VOTER_LIST when it is read. Ledgers contain both kinds of row, so their
encoding must not change.

The bound's term is lower than that of any real lease, so the lease from a voter change replaces it and cannot
be hidden by it. This may shorten the bound, which is safe: the same message covers all noted leases of
earlier epochs (`next_page` in `consensus/lease_list.py`), and agents accept no heartbeats in a joint epoch.

VOTER_LIST is the name of the voter list's register. A lease with that name applies to all roles.
"""

from collections.abc import Iterator, Mapping
from typing import NamedTuple

from polity_cli.core.consensus import places
from polity_cli.core.consensus.messages import RunningLease
from polity_cli.core.consensus.tenure import VOTER_LIST

_BOUND_TERM = -1
NOTES = places.AFTER_ALL, "\x03"
"""The names of all notes lie between these two."""

type Leases = dict[str, tuple[str | None, int, int]]
"""Node, term and the remaining milliseconds of each row, by its name."""


class KeptLease:
    """A noted lease in the agent's memory. `lease.left_ms` is its full duration."""

    def __init__(self, lease: RunningLease, until_ms: int) -> None:
        self.lease = lease
        self.until_ms = until_ms
        self.is_open = True
        """False once the note is about to be deleted."""

    def rest(self, now_ms: int) -> RunningLease:
        """Return the lease with its remaining time instead of its full duration."""
        return self.lease._replace(left_ms=max(0, self.until_ms - now_ms))


class LeaseMemory:
    """The leases that are renewed in memory. It is empty except in the agent that handles heartbeats.

    `kept` is replaced, never modified in place. A reader gets it before reading the rows, and so never finds
    a note whose lease the agent has dropped in between.
    """

    kept: Mapping[str, KeptLease] = frozendict()


class _VoterListLease(NamedTuple):
    """The row of VOTER_LIST, decoded. Only this type knows how a bound is stored.

    A bound has _BOUND_TERM as its term. In place of a node, it has the milliseconds that it adds to the real
    lease. That number stays true when the row is aged, or resumed after a reboot.
    """

    total_ms: int
    """How long any command may still run."""
    is_bound: bool = False
    added_ms: int = 0

    @classmethod
    def of(cls, rows: Leases) -> _VoterListLease:
        node, term, total_ms = rows.get(VOTER_LIST, (None, 0, 0))
        if term != _BOUND_TERM:
            return cls(total_ms)
        return cls(total_ms, is_bound=True, added_ms=int(node or 0))

    @property
    def real_ms(self) -> int:
        """The remaining time of the real lease. Raising and lowering the bound never changes it."""
        return max(0, self.total_ms - self.added_ms)

    def row_with_bound(self, total_ms: int) -> RunningLease:
        return RunningLease(VOTER_LIST, str(total_ms - self.real_ms), _BOUND_TERM, total_ms)

    def row_without_bound(self) -> RunningLease:
        return RunningLease(VOTER_LIST, str(self.added_ms), 0, self.real_ms)


def note_name(role: str) -> str:
    return NOTES[0] + role


def note_of(lease: RunningLease) -> tuple[str, str, int]:
    """Return the name, the node and the term of the row that notes this lease."""
    return note_name(lease.role), f"{lease.left_ms} {lease.node}", lease.term


def notes(rows: Leases) -> Iterator[RunningLease]:
    """Yield the noted leases, each with its full duration."""
    for name, (text, term, _) in rows.items():
        if text and name.startswith(NOTES[0]):
            length_ms, _, node = text.partition(" ")
            yield RunningLease(name.removeprefix(NOTES[0]), node, term, int(length_ms))


def left_ms(rows: Leases) -> int:
    """Return how long any command may still run, including the bound.

    A real lease of VOTER_LIST also serves as a bound.
    """
    return _VoterListLease.of(rows).total_ms


def raised(rows: Leases, least_ms: int) -> RunningLease:
    """Return a bound that lasts at least this long, and is not shorter than the stored one."""
    stored = _VoterListLease.of(rows)
    return stored.row_with_bound(max(stored.total_ms, least_ms))


def lowered(rows: Leases) -> RunningLease | None:
    """Return the real lease of VOTER_LIST if its row is a bound, and otherwise None."""
    stored = _VoterListLease.of(rows)
    return stored.row_without_bound() if stored.is_bound else None


def resolve_notes(rows: Leases, kept: Mapping[str, KeptLease], now_ms: int) -> Leases:
    """Return the actual leases, with the notes and the bound resolved.

    `rows` must have been read in one statement, and include the row of VOTER_LIST.
    """
    leases = {name: row for name, row in rows.items() if not name.startswith(NOTES[0])}
    overall = _VoterListLease.of(rows)
    for noted in notes(rows):
        # Only the agent knows the latest heartbeat. Others assume the full duration, up to the bound.
        known = kept.get(noted.role)
        lease = known.rest(now_ms) if known is not None and known.lease == noted else noted
        remaining_ms = min(lease.left_ms, overall.total_ms)
        _, stored_term, stored_ms = leases.get(lease.role, (None, 0, 0))
        if (lease.term, remaining_ms) >= (stored_term, stored_ms):
            leases[lease.role] = lease.node, lease.term, remaining_ms
    if VOTER_LIST in leases:
        leases[VOTER_LIST] = leases[VOTER_LIST][0], 0, overall.real_ms
    return leases
