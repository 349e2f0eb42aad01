"""Reconstructs the history of a role from the log entries of a quorum of voters.

A voter records each tenure that it accepts or learns to be chosen, with the time on its own clock and the
reason that came with the tenure. The rules of the protocol do not use these entries. Some recorded tenures
were never chosen, and a voter that was down has missed others. At least one voter of every quorum accepted
each chosen tenure. So the entries of a quorum are complete, except for entries that its voters have deleted
and older tenures that they did not copy when they were added (`log_copy.py`).

An entry is known to be chosen if it was announced, or if a later chosen tenure names it as a predecessor. The
current tenure is known from a query.
"""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from itertools import pairwise
from typing import NamedTuple

from polity_cli.core.consensus.ballot import ID_BYTES
from polity_cli.core.consensus.endings import Cause, Ending, ending_of
from polity_cli.core.consensus.tenure import NO_CLAIM, Tenure

MAX_AT = 2**37
"""The latest time that can be saved, in the year 6325. A wrong clock may show anything."""
ELECTED_BY_AGENT = "succession"
"""The reason that is logged when automatic failover fills a vacant role."""
_RECOVERED_S = 3600
"""A service counts as recovered after this long without a failure. Even slow checks fail sooner."""


class HistoryEntry(NamedTuple):
    """One term in a role's history.

    Attributes:
        term: The number of the term.
        holder: The node that held the role, or None if it was vacant.
        claim: The ID that distinguishes competing proposals for this term (`Tenure.claim`).
        after: The claims of its predecessors (`Tenure.after`), which are chosen if this entry is.
        at: The Unix time at which the term began, by the voters' clocks.
        slot: The slot that was used in this term, or an empty string.
        reason: The comment that was given with the change, or an empty string.
    """

    term: int
    holder: str | None
    claim: bytes
    after: bytes
    slot: str
    at: int
    is_chosen: bool
    reason: str

    @property
    def ending(self) -> Ending:
        """How the previous holder's run has ended, according to `reason`."""
        return ending_of(self.reason)

    @property
    def skips_a_term(self) -> bool:
        """True if the previous term never existed: after a transfer, or if the role was forgotten."""
        is_forgotten = self.holder is None and self.after == self.claim
        return is_forgotten or self.is_transfer

    @property
    def is_rescued(self) -> bool:
        """True if a rescue has carried this holder over."""
        return self.holder is not None and self.after == self.claim

    @property
    def begins_cluster(self) -> bool:
        """True if a rescue has decided this holder or vacancy, and has skipped the terms before it."""
        return self.is_rescued or (self.holder is None and not self.after and self.claim != NO_CLAIM)

    @property
    def is_transfer(self) -> bool:
        """True if the role was transferred, so that there was no vacancy before this tenure."""
        has_two_claims = len(self.after) == 2 * ID_BYTES  # a rescued tenure has only its own claim there
        return self.holder is not None and has_two_claims and self.after[:ID_BYTES] == self.claim


def entry_of(tenure: Tenure, at: int, *, is_chosen: bool, reason: str = "") -> HistoryEntry:
    """Return the entry of a tenure that a voter sees now.

    The time is limited to the range that can be saved.
    """
    at = max(0, min(at, MAX_AT))
    # A tenure inherits the newest slot (`Tenure.after_slot`), so it has used one only if the two differ.
    slot = "" if tenure.is_vacant or tenure.slot == tenure.after_slot else tenure.slot
    return HistoryEntry(tenure.term, tenure.holder, tenure.claim, tenure.after, slot, at, is_chosen, reason)


def complete_terms(page: Sequence[HistoryEntry], more: bool) -> Sequence[HistoryEntry]:
    """Return the part of a page with complete terms. The last term may continue on the next page."""
    if not more or not page or page[0].term == page[-1].term:
        return page
    return [entry for entry in page if entry.term > page[-1].term]


def cut_of(pages: Iterable[tuple[Sequence[HistoryEntry], bool]]) -> int:
    """Return the lowest term down to which all these pages are complete, or 0 if no page continues."""
    return max((page[-1].term for page, more in pages if more and page), default=0)


def merged(
    pages: Iterable[Sequence[HistoryEntry]], current: Tenure | None = None, *, earliest: bool = False
) -> list[HistoryEntry]:
    """Return the chosen tenures on these pages, newest first. `current` is known to be chosen.

    The time of a tenure is the median of the times at which voters learned that it was chosen, or else
    accepted it. So one wrong clock does no harm. If the tenure used a slot later, the time of that use
    counts.

    A voter that was unreachable or not yet in the voter list logs a tenure when it catches up. With
    `earliest`, the first time counts, which is right however many voters were late, but needs clocks that
    agree.
    """
    result: dict[tuple[int, bytes], list[HistoryEntry]] = defaultdict(list)
    for page in pages:
        for entry in page:
            result[entry.term, entry.claim].append(entry)
    chosen: dict[tuple[int, bytes], HistoryEntry] = {}
    for (term, claim), entries in sorted(result.items(), reverse=True):
        slot = max(entry.slot for entry in entries)
        newest = [entry for entry in entries if entry.slot == slot]
        announced = [entry for entry in newest if entry.is_chosen]
        is_chosen = any(entry.is_chosen for entry in entries)
        is_current = current is not None and (term, claim) == (current.term, current.claim)
        if is_chosen or is_current or any(_follows(later, term, claim) for later in chosen.values()):
            times = [entry.at for entry in announced or newest]
            # Not statistics.median_low, whose imports would slow down the start of every command.
            at = min(times) if earliest else sorted(times)[(len(times) - 1) // 2]
            reason = max(entry.reason for entry in entries)
            chosen[term, claim] = newest[0]._replace(at=at, is_chosen=True, reason=reason)
    return list(chosen.values())


def _follows(later: HistoryEntry, term: int, claim: bytes) -> bool:
    """Return whether the chosen tenure `later` names this term and claim as one of its two predecessors."""
    before = later.after[:ID_BYTES], later.after[ID_BYTES:]
    return later.term - 2 <= term < later.term and before[later.term - term - 1] == claim


def unhealthy_streak(entries: Sequence[HistoryEntry]) -> list[HistoryEntry]:
    """Return the entries for failed health checks since the service last recovered, newest first.

    The sequence continues across missing terms, because voters keep only its first and its latest entries.
    """
    streak: list[HistoryEntry] = []
    later = None
    for entry in entries:
        # A transfer skips one term, so only a step of more than two terms is a gap in the log.
        # The deleted entries may have been failures, so the time across a gap must not count as recovery.
        if later is None or (streak and entry.term < later.term - 2):
            unhealthy_at = entry.at
        if unhealthy_at - entry.at > _RECOVERED_S:
            break
        if entry.ending.cause is Cause.UNHEALTHY:
            streak.append(entry)
            unhealthy_at = entry.at
        later = entry
    return streak


def lacks_start(entries: Sequence[HistoryEntry], limit: int) -> bool:
    """Return whether a log, newest first, ends before its `limit` although the role had earlier terms."""
    return 0 < len(entries) < limit and entries[-1].term > 1


def missing(entries: Sequence[HistoryEntry]) -> list[int]:
    """Return the terms that are missing between these tenures, newest first.

    A term that was skipped is not missing, as it never existed.
    """
    gaps: list[int] = []
    for later, earlier in pairwise(entries):
        if later.begins_cluster:
            continue
        skipped = {later.term - 1} if later.skips_a_term else set()
        gaps += [term for term in range(later.term - 1, earlier.term, -1) if term not in skipped]
    return gaps
