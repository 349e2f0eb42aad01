"""Replaces a holder whose node is gone, after an election was lost to it: `polity elect --take-over`.

The replacement is a transfer guarded by the holder and the term that were observed, so of several
simultaneous candidates only one succeeds. The other checks keep a candidate from acting on a short outage,
or on a role that something else protects. They cannot tell a dead holder from a partitioned one.

One check is a Serf query to the holder, and Serf carries only about 20 queries a second in the whole cluster.
Candidates therefore take turns, and send that query only if nothing else has settled the matter. In a large
cluster, the late turns wait before they send anything (`crowd.py`).
"""

import math
from collections.abc import Collection, Iterable
from contextlib import suppress

from polity_cli.core.client.explain import gone_word
from polity_cli.core.client.session import Session
from polity_cli.core.client.sightings import has_won_within
from polity_cli.core.consensus.endings import HOLDER_GONE
from polity_cli.core.consensus.operation import Outcome, Verdict
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.core.election.absences import AbsenceTimer
from polity_cli.core.election.attempt import TakeOverAttempt, TermEnded
from polity_cli.core.election.crowd import PRESENT, late_place, nodes_ahead
from polity_cli.core.election.eligibility import only_if_of, run_only_if
from polity_cli.core.election.leases import lease_still_runs, read_lease
from polity_cli.core.election.request import ElectionRequest
from polity_cli.core.election.timing import (
    CROWD_DELAY_S,
    EARLY_TURNS_S,
    LAST_TURN_S,
    LATE_TURN_S,
    SETTLE_S,
    TURN_DOUBLING_S,
)
from polity_cli.core.operations import own_voter
from polity_cli.core.operations.holder_probe import probe_holder
from polity_cli.core.transport.port import ANSWER_S
from polity_cli.core.transport.questions import Body
from polity_cli.core.transport.slow_agent import FEW_NODES
from polity_cli.errors import NoQuorum, OutcomeUnknown, PolityError
from polity_cli.hints import WAIT_LONGER
from polity_cli.system.clock import Deadline, boottime_s
from polity_cli.system.waits import waiting_for
lazy from polity_cli.core.wire.report import REPORT, NodeReport

SERF_DOWN_S = 45.0
"""How long a holder's Serf agent must be down before the holder counts as gone.

A holder cannot run an election without Serf. The time is longer than a restart of Serf, and shorter than the
interval of a cron job.
"""
SAME_RUN_S = 10.0
"""How long before this election a win of the holder counts as a sign of life.

One run of a cron job starts on all nodes within this time. A win in the previous run does not count.
"""


class _HolderReturned(Exception):
    """Serf shows the holder again."""


class TakeOver:
    """The take-overs of one command. Create it when the command starts, which `SAME_RUN_S` counts from.

    It may be used for several seats, which share only the observation of who is absent. A subclass with
    other rules overrides `may_replace`, `replace`, `await_turn`, `may_act` and `out_of_time`.
    """

    rule: str | None = None
    """The hint for a holder that is gone, but that `may_replace` rules out."""

    def __init__(self, session: Session) -> None:
        self.note = ""
        """What the winner's user should know about the role."""
        self.warning = ""
        """The same for a fault, which `--quiet` does not hide."""
        self.session = session
        self._absences = AbsenceTimer(session)
        self.started_s = boottime_s()
        self.living: set[str] = set()
        """The holders that have shown a sign of life, although Serf shows them as gone."""
        self.past_turns: set[tuple[str, int]] = set()
        """The seats and terms for which `await_late_turn` has waited without news."""

    def observe_also(self, holders: Iterable[str]) -> None:
        """Observe the holders of other seats too, so that a later seat need not wait for SETTLE_S again."""
        self._absences.add(holders)

    def may_replace(self, seat: str, tenure: Tenure) -> bool:
        """Return whether a held seat is worth an election. This sends no query."""
        return bool(gone_word(tenure, self.session.members()))

    def await_late_turn(self, request: ElectionRequest, deadline: Deadline) -> bool:
        """Wait for a late turn before the first read, if the local ledger shows a holder that is gone.

        Returns whether that holder's term has ended meanwhile. Raises NoQuorum if the time runs out.
        """
        session = self.session
        seat = session.name_of(request.role, deadline=deadline)
        # The ledger may be wrong, so the wait must leave time to find that out.
        if deadline.left_s() < 2 * SETTLE_S or not late_place(session, seat):
            return False
        known = own_voter.confirmed(session, seat)
        if not gone_word(known, session.last_members) or not self.may_replace(seat, known):
            return False
        attempt = TakeOverAttempt(session, request, known, deadline, self.out_of_time(known))
        self._absences.add([attempt.holder])
        self._absences.observe(deadline)
        if self._absences.gone_since_s(attempt.holder) is None:
            return False  # Serf shows no quorum, which the election reports sooner
        try:
            with suppress(_HolderReturned), waiting_for(f"its turn to replace {attempt.holder}"):
                self.await_turn(attempt)
                self.past_turns.add((attempt.seat, known.term))
        except TermEnded:
            return True
        return False

    def replace(self, request: ElectionRequest, lost: Outcome, deadline: Deadline) -> Outcome | None:
        """Return the final outcome of an election, or None if the holder's term has ended meanwhile.

        Any outcome but a loss to a node that is gone is returned unchanged. A take-over is WON with a
        `previous_holder`. If the holder keeps the role although Serf shows it gone, the outcome is LOST with
        a `refusal`. Raises the errors of an election, and NoQuorum if the absence cannot be confirmed in
        time.
        """
        old = lost.tenure
        if lost.verdict is not Verdict.LOST or old is None or not gone_word(old, self.session.members()):
            return lost
        attempt = TakeOverAttempt(self.session, request, old, deadline, self.out_of_time(old))
        self._absences.add([attempt.holder])
        try:
            with waiting_for(f"confirmation that {attempt.holder} is gone"):
                self._await_absence(attempt)
                if cause := self._why_holder_stays(request.role, attempt):
                    return lost._replace(refusal=f"the role was not taken over, because {cause}")
        except _HolderReturned:
            self.session.members()  # the error for a lost election shows the holder's status from this list
            return lost
        except TermEnded:
            if not deadline.left_s():
                raise attempt.out_of_time from None
            return None
        return attempt.transfer(f"{HOLDER_GONE} for {SETTLE_S:g} s")

    def confirm(self, request: ElectionRequest, won: Outcome, deadline: Deadline) -> bool:
        """Return whether this node may act on its win, or False if the term has already ended.

        Raises RoleTaken while an earlier holder's lease runs, and the errors of an election.
        """
        seat = self.session.name_of(request.role, holder=self.session.node, deadline=deadline)
        try:
            return self.may_act(seat, won, deadline)
        except NoQuorum:
            if won.verdict is Verdict.HELD:
                raise
            # Reporting NoQuorum would suggest that nothing has changed.
            raise OutcomeUnknown(
                f"{self.session.node} has won {seat}, but could not confirm in time that it may act",
                hint="repeat the election to get a definite result, and " + WAIT_LONGER,
            ) from None

    def may_act(self, seat: str, won: Outcome, deadline: Deadline) -> bool:
        """Read the lease. The previous holder may have been recalled, or renewed it before the transfer."""
        assert won.tenure is not None
        if won.tenure.term == 1:
            return True
        lease = read_lease(self.session, seat, deadline)
        if lease.left_s and lease.node != self.session.node and lease.term < won.tenure.term:
            raise lease_still_runs(seat, won.tenure, lease)
        return lease.term <= won.tenure.term

    def shows_life(self, holder: str, deadline: Deadline) -> bool:
        """Return whether a holder that Serf shows as gone still answers, or has just won an election.

        Every loser may call this, so it sends no Serf query.
        """
        if holder not in self.living:
            with suppress(PolityError):
                report = _report_of(self.session, holder, deadline)
                if report is not None and report.serf_down_s < SERF_DOWN_S:
                    return True
                return self._recent_win(holder, deadline) is not None
        return holder in self.living

    def out_of_time(self, old: Tenure) -> NoQuorum:
        """Return the error for an attempt on this tenure that reaches its deadline."""
        return NoQuorum(
            f"could not confirm in time that {old.holder} is gone, so this node did not take over",
            hint=f"Serf must show it gone, and a quorum of the voters alive, for {SETTLE_S:g} s. Trying to "
            "reach it then takes several more seconds; " + WAIT_LONGER,
        )

    def await_turn(self, attempt: TakeOverAttempt) -> None:
        """Wait until this node may replace the holder. Raises TermEnded."""
        self._await_absence(attempt)

    def turn_delay_s(self, attempt: TakeOverAttempt, present: set[str], limit_s: float) -> float:
        """Like `turn_s` for this node, but 0 if its turn has already come."""
        if (attempt.seat, attempt.old.term) in self.past_turns:
            return 0.0
        return turn_s(self.session.node, present, attempt.seat, limit_s)

    def _await_absence(self, attempt: TakeOverAttempt) -> None:
        """Wait until the holder has been gone for SETTLE_S, and then for this node's turn."""
        present = {node.name for node in self.session.last_members if node.status in PRESENT}
        delay_s = self.turn_delay_s(attempt, present, (attempt.deadline.left_s() - SETTLE_S) / 2 - ANSWER_S)
        begun_s = boottime_s()
        while True:
            # The turns for a later seat start now, although its holder may have been gone for longer.
            first_turn_s = max(begun_s, self._gone_since_s(attempt) + SETTLE_S)
            wait_s = first_turn_s - boottime_s()
            spare_s = max(0.0, attempt.deadline.left_s() - wait_s - 2 * ANSWER_S)
            wait_s += min(delay_s, spare_s / 2)
            if round(wait_s, 3) <= 0:
                return
            attempt.check_news()
            attempt.pause(wait_s)

    def _why_holder_stays(self, role: str, attempt: TakeOverAttempt) -> str | None:
        """Run the checks of this node's turn, and return why the holder keeps the role, if it does."""
        session, holder, deadline = self.session, attempt.holder, attempt.deadline
        policy = only_if_of(session, role)
        attempt.check_term()

        # 1. The voters' objections save the steps below. Through Serf, they cost more queries than that.
        if (session.is_direct or policy) and (objection := attempt.objection()):
            return objection

        # 2. A direct connection reaches an agent whose Serf has stopped.
        report = _report_of(session, holder, deadline)
        if report is not None and report.serf_down_s < SERF_DOWN_S:
            self.living.add(holder)
            return _still_answers(holder, report.serf_down_s)

        # 3. A node that is not eligible stops here.
        if policy:
            run_only_if(session, policy, deadline)

        # 4. A query reaches a hook, or a running node that `serf force-leave -prune` has removed.
        if report is None:
            self._check_unchanged(attempt)
            if self._holder_answers(attempt):
                self.living.add(holder)
                return _still_answers(holder)

        # 5. Those steps may have taken seconds, so the earlier answers are out of date.
        self._check_unchanged(attempt)
        if objection := attempt.objection():
            return objection

        # 6. This check must be the last one, because a later win goes unnoticed.
        return self._recent_win(holder, deadline)

    def _holder_answers(self, attempt: TakeOverAttempt) -> bool:
        """Return whether the holder answers a probe. Raises NoQuorum if Serf never has room for one."""
        while (answers := probe_holder(self.session, attempt.seat, attempt.holder, attempt.deadline)) is None:
            self._gone_since_s(attempt)
            attempt.check_news()
            if attempt.deadline.left_s() < ANSWER_S:
                raise _serf_overloaded(attempt.holder)
        return answers

    def _check_unchanged(self, attempt: TakeOverAttempt) -> None:
        """Raise _HolderReturned or TermEnded. The term is not worth another Serf query."""
        self._gone_since_s(attempt)
        if self.session.is_direct:
            attempt.check_term()
        else:
            attempt.check_news()

    def _gone_since_s(self, attempt: TakeOverAttempt) -> float:
        """Observe the holder until its absence counts, and return when that began. Raises _HolderReturned."""
        while True:
            self._absences.observe(attempt.deadline)
            if self._absences.is_present(attempt.holder):
                raise _HolderReturned
            if (since_s := self._absences.gone_since_s(attempt.holder)) is not None:
                return since_s
            attempt.pause()

    def _recent_win(self, holder: str, deadline: Deadline) -> str | None:
        """Return a refusal if the holder has won an election in this run of a cron job."""
        self.session.members()  # only the voters that this list shows as alive are asked
        seconds = SAME_RUN_S + boottime_s() - self.started_s
        if not has_won_within(self.session, holder, seconds, deadline.within(deadline.left_s() / 2)):
            return None
        self.living.add(holder)
        return (
            f"{holder} has just won an election. If it has returned with a new address, Serf shows it as "
            "alive again within about a minute"
        )


def turn_s(node: str, present: Collection[str], role: str, limit_s: float = math.inf) -> float:
    """Return how long after the first turn that of `node` starts.

    The crowd's delay shrinks to keep all turns within `limit_s`. Otherwise they would start together.
    """
    ahead = nodes_ahead(node, present, role)
    if ahead < len(EARLY_TURNS_S):
        return EARLY_TURNS_S[ahead]
    late_s = min(LATE_TURN_S + TURN_DOUBLING_S * math.log2(ahead / len(EARLY_TURNS_S)), LAST_TURN_S)
    crowd_s = max(0.0, min(CROWD_DELAY_S, limit_s - LAST_TURN_S)) if len(present) > FEW_NODES else 0.0
    return late_s + crowd_s


def _serf_overloaded(holder: str) -> NoQuorum:
    return NoQuorum(
        f"could not check whether {holder} still answers, because Serf is overloaded with queries, so this "
        "node did not take over",
        hint="`serf info` shows the backlog as `query_queue`; try again, or " + WAIT_LONGER,
    )


def _report_of(session: Session, node: str, deadline: Deadline) -> NodeReport | None:
    """Return the report of a node's agent, or None if that does not answer over a direct connection."""
    question: Body = {"fresh_s": None, "roles": []}
    answers = dict(session.ask_agents([node], REPORT, question, deadline.within(ANSWER_S)))
    return NodeReport.of(answers[node]) if node in answers else None


def _still_answers(node: str, down_s: float = 0.0) -> str:
    sign = f"polity still answers on {node}"
    if down_s:
        sign += f", whose Serf has been down for only {int(down_s)} of the required {SERF_DOWN_S:g} seconds"
    return f"{sign}; run `polity doctor` there"
