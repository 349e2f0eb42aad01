"""Implements `polity elect --lease`, in which a role moves when its holder stops asking.

The promise of a lease depends only on `leases.py`. The rules here decide when a holder is replaced. They go
by its lease instead of Serf, but only if the role is recorded as an election. Otherwise they are those of
`--take-over`.
"""

from contextlib import suppress
from typing import override

from polity_cli.core.client.session import Session
from polity_cli.core.consensus import uses as records
from polity_cli.core.consensus.endings import LEASE_OVER
from polity_cli.core.consensus.operation import Outcome, Verdict
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.core.consensus.uses import Kind, RoleUse
from polity_cli.core.election import leases
from polity_cli.core.election.attempt import TakeOverAttempt, TermEnded
from polity_cli.core.election.crowd import PRESENT, give_way_if_busy
from polity_cli.core.election.eligibility import check_may_renew, only_if_of, run_only_if
from polity_cli.core.election.request import ElectionRequest
from polity_cli.core.election.take_over import TakeOver
from polity_cli.core.election.timing import HEAD_START_S
from polity_cli.core.operations import own_voter, uses
from polity_cli.core.operations.holder_kinds import must_keep_asking, was_acquired_by_run
from polity_cli.core.transport.port import ANSWER_S
from polity_cli.errors import NoQuorum
from polity_cli.hints import WAIT_LONGER
from polity_cli.system.clock import Deadline, boottime_s, time
from polity_cli.system.shell import shell_word
from polity_cli.system.waits import waiting_for

_STILL_ASKS = "the role moves once its holder has not asked for it for a whole lease"


class LeasedElection(TakeOver):
    """The elections of one command for one of the `seats` of `role`, each with a lease of `lease_s`."""

    rule = _STILL_ASKS

    def __init__(self, session: Session, role: str, lease_s: int, seats: int = 1) -> None:
        super().__init__(session)
        self._role = role
        self._use = RoleUse(Kind.ELECTION, seats, lease_s=lease_s)

    @override
    def may_replace(self, seat: str, tenure: Tenure) -> bool:
        """Return False if the local ledger shows the holder's lease, which saves most losers a query."""
        if not leases.seems_leased(self.session, seat, tenure):
            return True
        self.living.add(str(tenure.holder))
        return False

    @override
    def replace(self, request: ElectionRequest, lost: Outcome, deadline: Deadline) -> Outcome | None:
        """Like `TakeOver.replace`, but for a holder that has stopped asking."""
        old = lost.tenure
        if lost.verdict is not Verdict.LOST or old is None or old.is_paused:
            return lost
        session = self.session
        attempt = TakeOverAttempt(session, request, old, deadline, self.out_of_time(old))
        kept = lost._replace(refusal=_STILL_ASKS)
        if not self.may_replace(attempt.seat, old):
            return kept
        if leases.read_lease(session, attempt.seat, deadline).left_s:
            self.living.add(attempt.holder)
            return kept
        if self._gives_way_until_replaced(attempt):
            return None
        if not must_keep_asking(session, self._role, attempt.seat, old, deadline):
            return super().replace(request, lost, deadline)
        return self._replace_in_turn(request.role, lost, attempt) if self._has_lapsed(attempt) else kept

    def _gives_way_until_replaced(self, attempt: TakeOverAttempt) -> bool:
        """Leave busy voters to the first turns (`crowd.py`). Returns whether the term has ended meanwhile."""
        if (attempt.seat, attempt.old.term) in self.past_turns:
            return False  # a second wait could use up the time
        has_waited = give_way_if_busy(self.session, attempt.seat, attempt.deadline.left_s(), attempt.is_news)
        return has_waited and attempt.is_news(own_voter.confirmed(self.session, attempt.seat))

    def _has_lapsed(self, attempt: TakeOverAttempt) -> bool:
        lease_s = self._use.lease_s
        if leases.has_lapsed(self.session, attempt.seat, attempt.old, lease_s, time(), attempt.deadline):
            return True
        self.living.add(attempt.holder)
        return False

    def _replace_in_turn(self, role: str, lost: Outcome, attempt: TakeOverAttempt) -> Outcome | None:
        """Replace the holder, unless it renews its lease before this node's turn."""
        session = self.session
        try:
            with waiting_for(f"its turn to replace {attempt.holder}"):
                self.await_turn(attempt)
            if not self.may_replace(attempt.seat, attempt.old):
                return lost._replace(refusal=_STILL_ASKS)
            attempt.check_term()
        except TermEnded:
            return None
        objection = attempt.objection()
        if not objection and (policy := only_if_of(session, role)):
            run_only_if(session, policy, attempt.deadline)
            objection = attempt.objection()  # the command may have been slow
        # This look must be the last one. The holder may be renewing now, which a transfer would not notice.
        if not self._has_lapsed(attempt):
            return lost._replace(refusal=_STILL_ASKS)
        if objection:
            return lost._replace(refusal=f"the role was not taken over, because {objection}")
        return attempt.transfer(LEASE_OVER.format(holder=attempt.holder))

    @override
    def await_turn(self, attempt: TakeOverAttempt) -> None:
        """Like `TakeOver.await_turn`, but end early if the local ledger shows a renewal."""
        turn_at_s = boottime_s() + self._delay_s(attempt)
        while (wait_s := round(turn_at_s - boottime_s(), 3)) > 0:
            if not self.may_replace(attempt.seat, attempt.old):
                return
            attempt.pause(wait_s)
            attempt.check_news()

    def _delay_s(self, attempt: TakeOverAttempt) -> float:
        """Return how long this node waits before it replaces the holder.

        A lease can expire between two runs of cron, so a live holder gets a head start, which all seats
        share. The candidates then take turns, so that they do not pre-empt each other's transfers.
        """
        present = {node.name for node in self.session.members() if node.status in PRESENT}
        head_start_s = (
            max(0.0, self.started_s + HEAD_START_S - boottime_s()) if attempt.holder in present else 0.0
        )
        limit_s = max(0.0, attempt.deadline.left_s() - 2 * ANSWER_S) / 2
        delay_s = self.turn_delay_s(attempt, present - {attempt.holder}, limit_s - head_start_s)
        return min(head_start_s + delay_s, limit_s)

    @override
    def may_act(self, seat: str, won: Outcome, deadline: Deadline) -> bool:
        assert won.tenure is not None
        if won.verdict is Verdict.HELD:  # a new winner has just passed `only_if`
            self.warning = check_may_renew(self.session, seat, deadline)
        with suppress(NoQuorum):  # the work matters more than the record, and the next win tries again
            self._record_use(seat, won, deadline.within(deadline.left_s() / 2))
        return leases.renew(self.session, seat, won.tenure, self._use.lease_s, deadline)

    def _record_use(self, seat: str, won: Outcome, deadline: Deadline) -> None:
        """Record the role as an election, unless it is a job, a service, or a lock that this node holds."""
        session = self.session
        assert won.tenure is not None
        role = session.name_of(self._role, deadline=deadline)
        if won.verdict is Verdict.HELD:
            # The ledger may have missed the end of the record, but hardly within a term that it saw leased.
            is_renewal = leases.seems_leased(session, seat, won.tenure)
            if is_renewal and records.is_in_force(own_voter.confirmed(session, self._use.name(role))):
                return
            if was_acquired_by_run(session, seat, won.tenure, deadline):
                return
        # If the holders of all seats updated the record, different options would change it on every run.
        use = uses.record_election(session, role, self._use, deadline, updates=seat == role)
        if use.needs_runs:
            self.note = (
                f"{role} is recorded as a {use.kind}, so it moves only if its holder is gone. If it is no "
                f"longer one, release it and run `polity forget {shell_word(role)}`"
            )

    @override
    def out_of_time(self, old: Tenure) -> NoQuorum:
        return NoQuorum(
            f"the time ran out before this node could take over from {old.holder}",
            hint="try again, or " + WAIT_LONGER,
        )
