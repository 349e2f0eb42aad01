"""Decides when a voter copies the roles' logs, which entries it gets, and how it merges them with its own.

A voter change carries over each role's register, but not the reasons and times of its terms. No vote depends
on a copied entry, and copying never marks an entry as chosen unless some voter had done so.
"""

from collections import defaultdict
from collections.abc import Iterable, Sequence

from polity_cli.core.consensus.history import HistoryEntry, unhealthy_streak
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.core.consensus.voter_list import VoterList

COPIED_TERMS = 40
"""Twice the default length of `polity log`, which reads that many terms of a service's work lock."""
KEPT_SLOTS = 14
"""The number of a job's recent slots that voters keep and copy, regardless of their age."""


def last_gap(records: Sequence[VoterList], voter: bytes) -> int:
    """Return the latest epoch after which `voter` has to copy the logs, or 0 if there is none.

    `records` are the versions of the voter list that it has seen. A copy is needed if it was not a voter
    yet, or if a whole quorum was removed, which may have decided a term without it.
    """
    first = min(record.epoch for record in records)
    gaps = [
        record.epoch for record in records if record.current.node_of(voter) is None or _removes_quorum(record)
    ]
    return max(gaps, default=first if first > 1 else 0)


def _removes_quorum(record: VoterList) -> bool:
    return len(set(record.current.voters) - set(record.goal.voters)) >= record.current.q


def worth_copying(log: Sequence[HistoryEntry]) -> list[HistoryEntry]:
    """Return the latest entries of a log, newest first, back to the start of any current run of failures."""
    terms = sorted({entry.term for entry in log}, reverse=True)[:COPIED_TERMS]
    slots = [entry.term for entry in log if entry.slot]
    successes = {entry.term - 1 for entry in log if Tenure(*entry[:3]).exit_code == 0}
    failures = next((count for count, term in enumerate(slots) if term in successes), len(slots))
    terms += slots[: max(KEPT_SLOTS, failures + 1)]
    terms += [entry.term - 1 for entry in unhealthy_streak(log)]
    oldest = min(terms, default=0)
    return [entry for entry in log if entry.term >= oldest]


def combined(
    complete: Iterable[Sequence[HistoryEntry]], incomplete: Iterable[Sequence[HistoryEntry]]
) -> list[HistoryEntry]:
    """Merge several voters' logs of one role. `incomplete` are those of voters that are still copying.

    Each entry gets the median time, as in `polity log`, of the voters that are most likely to have seen the
    term begin. The others may have logged it when they caught up, in which case they also lack its reason.
    """
    versions = defaultdict(list)
    for is_complete, logs in ((True, complete), (False, incomplete)):
        for log in logs:
            for entry in log:
                rank = entry.slot, bool(entry.reason), is_complete
                versions[entry.term, entry.claim].append((rank, entry))
    result = []
    for ranked in versions.values():
        best = max(rank for rank, _ in ranked)
        witnesses = sorted((entry for rank, entry in ranked if rank == best), key=lambda entry: entry.at)
        result.append(
            witnesses[(len(witnesses) - 1) // 2]._replace(
                is_chosen=any(entry.is_chosen for _, entry in ranked),
                reason=max(entry.reason for _, entry in ranked),
            )
        )
    return result


def to_save(own: Iterable[HistoryEntry], copied: Iterable[HistoryEntry]) -> list[HistoryEntry]:
    """Return the entries that a copy adds to a voter's own log of a role, or replaces in it."""
    known = {(entry.term, entry.claim): entry for entry in own}
    result = []
    for entry in copied:
        old = known.get((entry.term, entry.claim))
        new = entry if old is None else _updated(old, entry)
        if new != old:
            result.append(new)
    return result


def _updated(own: HistoryEntry, copied: HistoryEntry) -> HistoryEntry:
    # The earlier time counts, because a new voter logs the current term when the change carries it over.
    slot = max(own.slot, copied.slot)
    return own._replace(
        slot=slot,
        at=min(entry.at for entry in (own, copied) if entry.slot == slot),
        is_chosen=own.is_chosen or copied.is_chosen,
        reason=own.reason or copied.reason,
    )
