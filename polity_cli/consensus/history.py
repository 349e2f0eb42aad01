"""The log of a role: its tenures, as far as a quorum of voters has seen them.

A voter writes down each tenure that it accepts or hears to be chosen, with the time by its clock and the
reason that it was given. The rules of the protocol do not use these entries. Some of these tenures were never
chosen, and a voter that was away has missed some. Each chosen tenure was accepted by at least one voter of
every quorum, so the entries of a quorum are complete, except for what its voters have forgotten and what was
decided before they were enrolled.

An entry is known to be chosen by an announcement, or because a later chosen tenure names it as one before it.
The current tenure is known from a query.
"""

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from polity_cli.consensus.ballot import ID_BYTES
from polity_cli.consensus.tenure import Tenure

MAX_AT = 2**37
"""The latest time that can be saved, in the year 6325. A wrong clock may show anything."""


class HistoryEntry(NamedTuple):
    """A tenure that a voter has seen. `at` is the time by its clock, in seconds since 1970.

    `slot` is empty unless the role was filled for it in this tenure. `reason` may be empty.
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
    def skips_a_term(self) -> bool:
        """True if the term before this one never existed: after a transfer, or if the role was forgotten."""
        is_forgotten = self.holder is None and self.after == self.claim
        return is_forgotten or self.is_transfer

    @property
    def is_transfer(self) -> bool:
        """True if the role was transferred, so that there was no vacancy before this tenure."""
        names_two = len(self.after) == 2 * ID_BYTES  # that of a rescue has only its own claim
        return self.holder is not None and names_two and self.after[:ID_BYTES] == self.claim


def entry_of(tenure: Tenure, at: int, *, is_chosen: bool, reason: str = "") -> HistoryEntry:
    """The entry of a tenure that a voter sees now. The time is limited to the range that can be saved."""
    at = max(0, min(at, MAX_AT))
    slot = "" if tenure.is_vacant or tenure.slot == tenure.after_slot else tenure.slot
    return HistoryEntry(*tenure[:4], slot, at, is_chosen, reason)


def whole_terms(page: Sequence[HistoryEntry], more: bool) -> Sequence[HistoryEntry]:
    """The part of a page with complete terms. The last term may continue on the next page."""
    if not more or not page or page[0].term == page[-1].term:
        return page
    return [entry for entry in page if entry.term > page[-1].term]


def cut_of(pages: Iterable[tuple[Sequence[HistoryEntry], bool]]) -> int:
    """The lowest term down to which all these pages are complete; 0 if no page continues."""
    return max((page[-1].term for page, more in pages if more and page), default=0)


def merged(pages: Iterable[Sequence[HistoryEntry]], current: Tenure | None = None) -> list[HistoryEntry]:
    """The chosen tenures on these pages, newest first. `current` is known to be chosen.

    The time of a tenure is the median of the times at which voters heard that it was chosen, or accepted it.
    So one wrong clock does no harm. If it has used a slot later, that time counts.
    """
    found: dict[tuple[int, bytes], list[HistoryEntry]] = {}
    for page in pages:
        for entry in page:
            found.setdefault((entry.term, entry.claim), []).append(entry)
    chosen: dict[tuple[int, bytes], HistoryEntry] = {}
    for (term, claim), entries in sorted(found.items(), reverse=True):
        slot = max(entry.slot for entry in entries)
        newest = [entry for entry in entries if entry.slot == slot]
        announced = [entry for entry in newest if entry.is_chosen]
        is_chosen = any(entry.is_chosen for entry in entries)
        is_current = current is not None and (term, claim) == (current.term, current.claim)
        if is_chosen or is_current or any(_names(later, term, claim) for later in chosen.values()):
            times = sorted(entry.at for entry in announced or newest)
            reason = max(entry.reason for entry in entries)
            at = times[(len(times) - 1) // 2]
            chosen[term, claim] = newest[0]._replace(at=at, is_chosen=True, reason=reason)
    return list(chosen.values())


def _names(later: HistoryEntry, term: int, claim: bytes) -> bool:
    """True if the chosen tenure `later` names this one as one before it."""
    before = later.after[:ID_BYTES], later.after[ID_BYTES:]
    return later.term - 2 <= term < later.term and before[later.term - term - 1] == claim


def missing(entries: Sequence[HistoryEntry]) -> list[int]:
    """The terms that are missing between these tenures, newest first.

    A term that was skipped is not missing, as it never existed.
    """
    gaps: list[int] = []
    for later, earlier in zip(entries, entries[1:], strict=False):  # noqa: RUF007 - the hook imports little
        passed = {later.term - 1} if later.skips_a_term else set()
        gaps += [term for term in range(later.term - 1, earlier.term, -1) if term not in passed]
    return gaps
