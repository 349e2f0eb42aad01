"""The steps of replacing a holder, which `take_over.py` and `leased_election.py` put in their own order."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress

from polity_cli.core.client.explain import manual_release_hint, recall_command
from polity_cli.core.client.session import Session
from polity_cli.core.consensus.operation import Outcome, Verdict
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.core.consensus.work_locks import lock_of
from polity_cli.core.election.leases import read_lease
from polity_cli.core.election.proposals import release_for_drain, replace_holder
from polity_cli.core.election.request import ElectionRequest
from polity_cli.core.election.timing import OBSERVE_EVERY_S
from polity_cli.core.operations import own_voter
from polity_cli.core.operations.direct_reads import read_directly
from polity_cli.core.operations.drains import drained, is_drained
from polity_cli.core.operations.holder_kinds import only_run_may_replace
from polity_cli.core.operations.seats import split_seat
from polity_cli.core.transport.port import ANSWER_S
from polity_cli.errors import NoQuorum, OutcomeUnknown
from polity_cli.hints import WAIT_LONGER
from polity_cli.system.clock import Deadline
from polity_cli.system.waits import waiting_for

_REQUESTS_PER_STEP = 6
"""The most requests to the voters that one step of a take-over normally needs."""


class TermEnded(Exception):
    """The role has a new term, usually because another candidate has had its turn first."""


class TakeOverAttempt:
    """One attempt to end the tenure `old`. A step raises `out_of_time` if the deadline is to blame."""

    def __init__(
        self,
        session: Session,
        request: ElectionRequest,
        old: Tenure,
        deadline: Deadline,
        out_of_time: NoQuorum,
    ) -> None:
        self.holder = str(old.holder)
        self.seat = session.name_of(request.role, holder=old.holder, deadline=deadline)
        self.old = old
        self.deadline = deadline
        self.out_of_time = out_of_time
        self._session = session
        self._request = request
        # The local ledger's term is higher than the tenure's if that ledger belongs to an earlier cluster.
        self._known_term = max(old.term, own_voter.confirmed(session, self.seat).term)

    def pause(self, seconds: float = OBSERVE_EVERY_S) -> None:
        """Sleep until the next observation, for at most `seconds`. Also raises if the election is stopped."""
        seconds = min(seconds, OBSERVE_EVERY_S, self.deadline.left_s())
        if self._session.stop.wait(seconds) or not self.deadline.left_s():
            raise self.out_of_time

    def is_news(self, known: Tenure) -> bool:
        """Return whether this tenure from the local ledger shows that the old term has ended."""
        return known.term > self._known_term

    def check_term(self) -> None:
        """Raise TermEnded unless a quorum still shows the old term."""
        with self._asking_voters():
            tenure = self._session.tenure_of(self.seat, deadline=self.deadline, retry=self._request.retry)
        if tenure.term != self.old.term:
            raise TermEnded

    def check_news(self) -> None:
        """Raise TermEnded if this node can tell so cheaply. Decisions are announced to the local ledger."""
        if self.is_news(own_voter.confirmed(self._session, self.seat)):
            raise TermEnded
        if not own_voter.has_ledger(self._session):  # another user runs the agent
            tenure = read_directly(self._session, self.seat, self.deadline.within(ANSWER_S))
            if tenure is not None and tenure.term != self.old.term:
                raise TermEnded

    def objection(self) -> str | None:
        """Return why the voters' state protects the holder, if it does. Raises Drained for this node."""
        session = self._session
        with self._asking_voters():
            if protection := why_protected(session, self.seat, self.old, lambda: self.deadline):
                return protection
            if is_drained(session, session.node, self.deadline, role=self.seat, retry=self._request.retry):
                raise drained(session.node)
        return None

    def transfer(self, cause: str) -> Outcome | None:
        """Transfer the seat to this node, and log `cause`. Returns None if the old term has ended."""
        reason = cause + (f": {self._request.reason}" if self._request.reason else "")
        request = self._request._replace(role=self.seat, reason=reason)
        had_time = self._has_time_for_voters()
        outcome = replace_holder(self._session, request, self.old, self.deadline)
        if outcome.tenure is None and not had_time and not self.deadline.left_s():
            if not outcome.may_take_effect:
                raise self.out_of_time
            raise OutcomeUnknown(
                f"the time ran out while this node was taking {self.seat} over from {self.holder}, which may "
                "still take effect",
                hint="repeat the election to get a definite result, and " + WAIT_LONGER,
            )
        if outcome.verdict in (Verdict.GUARD, Verdict.VACANT):
            return None
        if outcome.verdict is not Verdict.TRANSFERRED:
            return outcome
        assert outcome.tenure is not None
        self._release_if_drained(outcome.tenure)
        return outcome._replace(verdict=Verdict.WON, previous_holder=self.holder)

    def _release_if_drained(self, won: Tenure) -> None:
        """Check again after the win, so that a concurrent drain either sees this tenure or is seen here."""
        session = self._session
        with suppress(NoQuorum):  # reporting NoQuorum would suggest that nothing has changed
            if not is_drained(session, session.node, self.deadline, role=self.seat):
                return
            if release_for_drain(session, self.seat, won, self.deadline).tenure is not None:
                raise drained(session.node)
        raise OutcomeUnknown(
            f"{session.node} took {self.seat} over, but could not confirm in time that it may keep the role",
            hint="unless this node is being drained, repeat the election, and " + WAIT_LONGER,
        )

    def _has_time_for_voters(self) -> bool:
        """Return whether healthy voters would complete a step that starts now."""
        return self.deadline.left_s() >= ANSWER_S + _REQUESTS_PER_STEP * self._session.answer_s

    @contextmanager
    def _asking_voters(self) -> Iterator[None]:
        """Run a step that reads from the voters. Its error blames them only if they had time to answer."""
        had_time = self._has_time_for_voters()
        try:
            with waiting_for("the voters"):
                yield
        except NoQuorum:
            if had_time or self.deadline.left_s():
                raise
            raise self.out_of_time from None


def why_protected(session: Session, seat: str, old: Tenure, deadline: Callable[[], Deadline]) -> str | None:
    """Return what forbids replacing the holder of a seat, if anything.

    Each answer comes from a quorum, within the time that `deadline` returns for it.
    """
    assert old.holder is not None
    role, _ = split_seat(seat)
    # A pin is a tenure of the work lock, which only managed services have.
    if old.is_pinned or not session.tenure_of(lock_of(seat), deadline=deadline()).is_vacant:
        return "its service is pinned or may still be running; see `polity status`"
    if old.kind.forbids_take_over:
        return f"a lock holds it, whose command may still be running; {manual_release_hint(seat, old)}"
    if only_run_may_replace(session, role, old, deadline()):
        return (
            "a lock, a job or a service holds it, and only another of those can replace it. If "
            f"{old.holder} is permanently down, release the role with `{recall_command(seat, old)}`"
        )
    if role != seat and session.tenure_of(role, deadline=deadline()).is_paused:
        return "it is paused; see `polity status`"
    # A node that is drained for a reboot may keep a role on purpose, such as the lock for reboots.
    if is_drained(session, old.holder, deadline(), role=seat):
        return f"{old.holder} is drained for maintenance; see `polity status`"
    leases = session.leases.latest(seat, deadline=deadline())
    if any(lease.left_s or lease.older_s for lease in leases) or read_lease(session, seat, deadline()).left_s:
        return "a lease on it has not expired; see `polity status`"
    return None
