"""Reads the log of a role for `polity log`, and distinguishes failovers from transfers."""

from enum import Enum
from typing import NamedTuple

from polity_cli.core.client.session import Session
from polity_cli.core.consensus.history import HistoryEntry, lacks_start
from polity_cli.core.consensus.tenure import PAUSED, kind_of_claim
from polity_cli.roles.run.reasons import FORMER_RUN_STARTS, RUN_STARTS
from polity_cli.roles.run.slots.slot_user import split_note
from polity_cli.system.clock import Deadline


class RoleLog(NamedTuple):
    """The latest terms of a role, newest first."""

    entries: list[HistoryEntry]
    term: int = 0
    """The current term, or 0 if no quorum has reported it or the role is unused."""

    @property
    def is_empty(self) -> bool:
        """Whether no node ever held the role, as far as is known."""
        return not self.entries and not self.term

    @property
    def newest_term(self) -> int:
        """The term of the newest entry, or 0."""
        return self.entries[0].term if self.entries else 0

    @property
    def may_be_managed_service(self) -> bool:
        """Whether a run without a slot has held the role. Only then may the role have a work lock."""
        return any(kind_of_claim(entry.claim).expires and not entry.slot for entry in self.entries)

    def lacks_early_terms(self, limit: int) -> bool:
        """Return whether the log has fewer than `limit` entries, although the role had earlier terms."""
        if not self.entries:
            return self.term > 0
        return lacks_start(self.entries, limit)


class LoggedMove(Enum):
    """How a role got its holder without a vacancy. For the voters, all of these are transfers."""

    TAKE_OVER = "by a failover"
    TRANSFER = "by a transfer"
    PAUSE = "by a pause"


def read_log(session: Session, role: str, limit: int, deadline: Deadline) -> RoleLog:
    """Ask a quorum for the last `limit` terms of a role. Raises PolityError."""
    name, outcome = session.who_is_meant(role, deadline=deadline)
    current = outcome.tenure
    entries = session.tenures(name, current=current, limit=limit, fills_gaps=True, deadline=deadline)
    if current is None or current.is_unused:
        return RoleLog(entries)
    return RoleLog(entries, current.term)


def move_of(entry: HistoryEntry, earlier: HistoryEntry | None) -> LoggedMove | None:
    """Return how the role moved to the holder of `entry`, or None if it was vacant or did not move."""
    if not entry.is_transfer:
        return None
    if entry.holder == PAUSED:
        return LoggedMove.PAUSE
    previous = None
    if earlier is not None and earlier.term == entry.term - 2:  # a transfer skips a term
        previous = earlier.holder
    reason, _ = split_note(entry.reason)
    if previous == entry.holder or reason in (RUN_STARTS, FORMER_RUN_STARTS):
        return None
    if entry.ending.is_lost_lease:
        return LoggedMove.TAKE_OVER
    if not kind_of_claim(entry.claim).expires or (previous and entry.reason):  # a request has a reason
        return LoggedMove.TRANSFER
    # A run transfers a role only to its own node, so this is a failover unless that node already held it.
    return LoggedMove.TAKE_OVER if previous else None
