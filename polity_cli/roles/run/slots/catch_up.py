"""Decides whether a node may run a slot that was due while it was off (`polity job add --catch-up`).

The node knows only that it missed the slot itself. The voters know what happened in the meantime.
"""

from polity_cli.core.client.session import Session
from polity_cli.core.consensus.history import HistoryEntry
from polity_cli.core.consensus.tenure import MAX_TERM, PAUSED, Tenure
from polity_cli.errors import NotFounded, SlotTaken
from polity_cli.roles.run.slots.cron import time_of
from polity_cli.roles.run.spec import RunSpec
from polity_cli.system.clock import Deadline

_FIRST_READ = 8
"""How many log entries to read at first. Few roles change between a missed slot and the boot."""


class NothingToCatchUp(SlotTaken):
    """The slot was not missed. This node neither retries it nor reports its result."""


class CatchUpCheck:
    """Checks that the slot of one run was really missed. It accepts every run that is not catching up.

    A pause leaves its slots unused, so only the log shows it. A pause that began after the scheduled time
    counts too, because it also skips a run that is waiting for a late start. The methods raise
    NothingToCatchUp, or another PolityError if the voters do not answer.
    """

    def __init__(self, spec: RunSpec) -> None:
        slot = spec.slot
        self._slot = slot.name if slot and slot.is_catch_up and slot.attempt == 1 else None
        self._timeout_s = spec.query_timeout_s
        self._checked_term: int | None = None

    def before_waiting(self, session: Session, role: str) -> None:
        """Check that the slot is unused, and that the role has not been paused since it was due.

        This happens only once, so that a run that goes on to lose the election takes part in the retries.
        """
        if self._slot is None or self._checked_term is not None:
            return
        deadline = Deadline(self._timeout_s)
        try:
            current = session.tenure_of(role, deadline=deadline)
        except NotFounded:  # the election bootstraps the cluster
            self._checked_term = 0
            return
        if current.has_had(self._slot):
            raise NothingToCatchUp(f"{role} has already used the slot {current.slot}")
        due_s = time_of(self._slot).timestamp()
        self._check_no_pause(role, _log_since(session, role, current, due_s, deadline))
        self._checked_term = current.term

    def after_winning(self, session: Session, role: str, won: Tenure) -> None:
        """Check the terms since `before_waiting`, because a waiting run may not notice a short pause."""
        if self._checked_term is None:
            return
        limit = max(1, won.term - self._checked_term)
        log = session.tenures(role, current=won, limit=limit, deadline=Deadline(self._timeout_s))
        self._check_no_pause(role, [entry for entry in log if entry.term > self._checked_term])

    def _check_no_pause(self, role: str, log: list[HistoryEntry]) -> None:
        if any(entry.holder == PAUSED for entry in log):
            raise NothingToCatchUp(f"the slot {self._slot} of {role} was skipped by a pause")


def _log_since(
    session: Session, role: str, current: Tenure, since_s: float, deadline: Deadline
) -> list[HistoryEntry]:
    """Return the tenure that was current at the Unix time `since_s`, and all later ones."""
    for limit in (_FIRST_READ, MAX_TERM):
        # A voter that was off logs the end of a pause only when it boots, so the earliest time counts.
        log = session.tenures(role, current=current, limit=limit, earliest=True, deadline=deadline)
        for index, entry in enumerate(log):
            if entry.at < since_s:
                return log[: index + 1]
        if len(log) < limit:
            break
    return log
