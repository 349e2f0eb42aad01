"""Handles a standby that is ineligible or drained: reports why, and releases roles transferred to it."""

from contextlib import suppress
from math import inf

from polity_cli.core.client.session import Session
from polity_cli.core.consensus.endings import DRAINED
from polity_cli.core.consensus.operation import Verdict
from polity_cli.core.consensus.places import RoleQueue, UnfitNote
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.core.operations.holder_kinds import was_moved_on_request
from polity_cli.core.operations.seats import seat_names
from polity_cli.core.operations.waiters import has_local_queues, queue_of
from polity_cli.core.transport.port import ANSWER_S
from polity_cli.errors import NoQuorum, NotFounded, PolityError
from polity_cli.roles.run import disk_pins
from polity_cli.roles.run.frontend import Frontend
from polity_cli.roles.run.handover import has_other_local_run
from polity_cli.roles.run.spec import QUERY_TIMEOUT_S, RunSpec
from polity_cli.roles.run.waiting.queue import QUEUE_ENTRY_TTL_S
from polity_cli.roles.run.waiting.seats import LONGEST_SLEEP_S
from polity_cli.system.clock import Deadline, monotonic, time

_RENEW_S = QUEUE_ENTRY_TTL_S / 2
"""The renewal interval of the note.

It is close to that of a queue entry, however often the output of `only_if` changes.
"""


class UnfitStandby:
    """Manages the `unfit` note of one run.

    Only services have one, because `polity status` does not list other standbys.
    """

    def __init__(self, frontend: Frontend) -> None:
        self._frontend = frontend
        self._role = ""
        self._note: UnfitNote | None = None
        """The note that the voters may still have for `_role`."""
        self._ticket = 0
        self._poll_at_s = -inf
        self._renew_at_s = -inf

    @property
    def is_noted(self) -> bool:
        return self._note is not None

    def on_unfit(self, session: Session, spec: RunSpec, why: str) -> None:
        """Release any seats that were transferred to this node, and renew the note if it is due.

        Call this after each failure of `only_if`, and with DRAINED. Raises SerfError, LedgerError.
        """
        if self._has_drain_changed(why):
            self._make_due()  # a rolling reboot waits for this change
        if not spec.wait or monotonic() < self._poll_at_s:
            return
        self._poll_at_s = monotonic() + LONGEST_SLEEP_S
        with suppress(NoQuorum, NotFounded):
            self._vacate_transferred_seats(session, spec, why)
            if spec.is_service and monotonic() >= self._renew_at_s:
                note = self._new_note(session, spec.role, why)
                session.leases.renew_place(spec.role, note, QUEUE_ENTRY_TTL_S, deadline=Deadline(ANSWER_S))
                self._renew_at_s = monotonic() + _RENEW_S

    def withdraw(self, session: Session) -> None:
        """Remove the note when the run becomes eligible or exits. If that fails, the note expires."""
        note = self._note
        self._note = None
        self._make_due()
        if note is not None:
            with suppress(PolityError):
                session.leases.renew_place(self._role, note, 0, deadline=Deadline(ANSWER_S))

    def withdraw_earlier(self, session: Session, role: str) -> None:
        """Withdraw a note that a process on this node may have left when it died."""
        self._new_note(session, role, "")
        self.withdraw(session)

    def _has_drain_changed(self, why: str) -> bool:
        """Return whether a drain has begun or ended since the latest note."""
        if self._note is None:
            return False
        was_drained = self._note.why == DRAINED
        is_drained = why == DRAINED
        return is_drained != was_drained

    def _make_due(self) -> None:
        self._poll_at_s = -inf
        self._renew_at_s = -inf

    def _new_note(self, session: Session, role: str, why: str) -> UnfitNote:
        """Make and remember a note that replaces all earlier notes of this node."""
        self._ticket = RoleQueue(last_ticket=self._ticket).next_ticket(time())
        self._role = role
        self._note = UnfitNote(session.node, why, self._ticket)
        return self._note

    def _vacate_transferred_seats(self, session: Session, spec: RunSpec, why: str) -> None:
        """Release each seat that was transferred to this node but cannot be used here."""
        deadline = Deadline(QUERY_TIMEOUT_S)
        seats = seat_names(session, spec.role, spec.seats, deadline) if spec.seats > 1 else [spec.role]
        for seat in seats:
            tenure = _transferred_here(session, seat, deadline, needs_run=spec.is_service)
            if tenure is not None:
                self._vacate_seat(session, seat, tenure, why)

    def _vacate_seat(self, session: Session, seat: str, tenure: Tenure, why: str) -> None:
        """Vacate a seat without marking it as released, so the next holder still waits for old leases."""
        if tenure.is_pinned:
            disk_pins.withdraw(session, seat, tenure, Deadline(QUERY_TIMEOUT_S))
            return
        outcome = session.recall(
            seat,
            holder=session.node,
            term=tenure.term,
            deadline=Deadline(QUERY_TIMEOUT_S),
            reason=f"not fit: {why}",
        )
        if outcome.verdict is Verdict.RECALLED:
            text = (
                f"{seat} was transferred to {session.node}, which is not eligible and has released it: {why}"
            )
            self._frontend.report(text, is_urgent=True)


def _transferred_here(session: Session, seat: str, deadline: Deadline, *, needs_run: bool) -> Tenure | None:
    """Return the seat's tenure if it was transferred to this node and no run has started in it.

    Unless `needs_run` is set, this applies only if the previous holder was a run.
    """
    if has_local_queues(session, deadline):
        hint = queue_of(session, seat, deadline=deadline)
        if hint is not None and hint.tenure.holder != session.node:
            return None
    tenure = session.tenure_of(seat, deadline=deadline)
    if tenure.holder != session.node or tenure.has_used_slot:
        return None
    if tenure.is_pinned:
        return tenure
    if not tenure.is_transferred:
        return None
    if not (needs_run or tenure.is_transferred_from_run):
        return None
    if tenure.kind.expires and not was_moved_on_request(session, seat, tenure, deadline):
        return None  # Another run on this node may have won it, and still be waiting for its lease.
    return None if has_other_local_run(session, seat, tenure, deadline) else tenure
