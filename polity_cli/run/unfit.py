"""What a waiting run does while it is unfit or drained: it tells the voters why, and passes its role on."""

from contextlib import suppress
from math import inf
from time import monotonic, time

from polity_cli.client.seats import seat_names
from polity_cli.client.session import Session
from polity_cli.client.waiters import has_local_queues, queue_of
from polity_cli.consensus.ballot import ID_BYTES
from polity_cli.consensus.history import entry_of
from polity_cli.consensus.operation import Verdict
from polity_cli.consensus.places import RoleQueue, UnfitNote
from polity_cli.consensus.tenure import LEASED, Tenure
from polity_cli.consensus.uses import Kind
from polity_cli.errors import NoQuorum, NotFounded, PolityError
from polity_cli.run.frontend import Frontend
from polity_cli.run.handover import is_run_here
from polity_cli.run.job import QUERY_TIMEOUT_S, Job
from polity_cli.run.queue import PLACE_S
from polity_cli.run.reasons import DRAINED
from polity_cli.run.seats import LONGEST_SLEEP_S
from polity_cli.run.use import use_of
from polity_cli.system.clock import Deadline
from polity_cli.transport.port import ANSWER_S

_RENEW_S = PLACE_S / 2
"""About as rarely as a fit waiter renews its place, however often the output of `only_if` changes."""


class UnfitStandby:
    """The state of one run. Only a service leaves a note, because `polity status` shows no other standbys."""

    def __init__(self, frontend: Frontend) -> None:
        self._frontend = frontend
        self._noted: tuple[str, UnfitNote] | None = None
        self._ticket = 0
        self._look_at_s = self._renew_at_s = -inf

    @property
    def is_noted(self) -> bool:
        return self._noted is not None

    def on_unfit(self, session: Session, job: Job, why: str) -> None:
        """Call this after each failure of `only_if`, and with DRAINED. Raises SerfError, LedgerError."""
        if self._noted is not None and (self._noted[1].why == DRAINED) != (why == DRAINED):
            self._look_at_s = self._renew_at_s = -inf  # a rolling reboot waits for this change
        if not job.wait or monotonic() < self._look_at_s:
            return
        self._look_at_s = monotonic() + LONGEST_SLEEP_S
        use, deadline = use_of(job), Deadline(QUERY_TIMEOUT_S)
        is_service = use is not None and use.kind is Kind.SERVICE
        with suppress(NoQuorum, NotFounded):
            for seat in seat_names(session, job.role, job.seats, deadline) if job.seats > 1 else [job.role]:
                if tenure := _transferred_here(session, seat, deadline, is_service=is_service):
                    self._pass_on(session, seat, tenure, why)
            if is_service and monotonic() >= self._renew_at_s:
                self._ticket = RoleQueue(last_ticket=self._ticket).next_ticket(time())
                self._noted = job.role, UnfitNote(session.node, why, self._ticket)
                session.renew_place(*self._noted, PLACE_S, deadline=Deadline(ANSWER_S))
                self._renew_at_s = monotonic() + _RENEW_S

    def withdraw(self, session: Session) -> None:
        """The run is fit, or ends. If the voters do not hear that, the note lapses."""
        noted, self._noted = self._noted, None
        self._look_at_s = self._renew_at_s = -inf
        if noted is not None:
            with suppress(PolityError):
                session.renew_place(*noted, 0, deadline=Deadline(ANSWER_S))

    def withdraw_earlier(self, session: Session, role: str) -> None:
        """Withdraw a note that a process on this node may have left when it died."""
        self._ticket = RoleQueue(last_ticket=self._ticket).next_ticket(time())
        self._noted = role, UnfitNote(session.node, "", self._ticket)
        self.withdraw(session)

    def _pass_on(self, session: Session, seat: str, tenure: Tenure, why: str) -> None:
        """The role is not released, so the next holder still waits for the command of the previous holder."""
        outcome = session.recall(
            seat,
            holder=session.node,
            term=tenure.term,
            deadline=Deadline(QUERY_TIMEOUT_S),
            reason=f"not fit: {why}",
        )
        if outcome.verdict is Verdict.RECALLED:
            text = f"{seat} was transferred to {session.node}, which is not fit and gives it back: {why}"
            self._frontend.report(text, is_urgent=True)


def _transferred_here(session: Session, seat: str, deadline: Deadline, *, is_service: bool) -> Tenure | None:
    """The tenure in which this node got the role of a run by a transfer, unless a run here has started."""
    hint = queue_of(session, seat, deadline=deadline) if has_local_queues(session, deadline) else None
    if hint is not None and hint.tenure.holder != session.node:
        return None
    tenure = session.tenure_of(seat, deadline=deadline)
    needs_run = is_service or tenure.after[ID_BYTES:].startswith(LEASED)
    is_given = entry_of(tenure, 0, is_chosen=True).is_transfer and not tenure.is_of_a_run
    is_stranded = tenure.holder == session.node and is_given and needs_run
    return tenure if is_stranded and not is_run_here(session, seat, tenure, deadline) else None
