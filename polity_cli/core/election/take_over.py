"""Replaces a holder whose node is gone, after an election was lost to it: `polity elect --take-over`.

The replacement is a transfer guarded by the holder and the term that were observed, so of several
simultaneous candidates only one succeeds. The other checks keep a candidate from acting on a short outage,
or on a role that something else protects. They cannot tell a dead holder from a partitioned one.

One check is a Serf query to the holder, and Serf carries only about 20 queries a second in the whole cluster.
Candidates therefore take turns, and send that query only if nothing else has settled the matter.
"""

import hashlib
import math
from collections.abc import Collection, Iterable, Iterator
from contextlib import contextmanager, suppress
from typing import NamedTuple

from polity_cli.core.client.explain import gone_word, manual_release_hint, recall_command
from polity_cli.core.client.session import Session
from polity_cli.core.client.sightings import has_won_within
from polity_cli.core.consensus.history import HOLDER_GONE
from polity_cli.core.consensus.operation import Outcome, Verdict
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.core.consensus.work_locks import lock_of
from polity_cli.core.election.absences import PRESENT, AbsenceTimer
from polity_cli.core.election.eligibility import only_if_of, run_only_if
from polity_cli.core.election.leases import lease_still_runs, read_lease
from polity_cli.core.election.proposals import release_for_drain, replace_holder
from polity_cli.core.election.request import ElectionRequest
from polity_cli.core.election.timing import SETTLE_S
from polity_cli.core.operations import own_voter, uses
from polity_cli.core.operations.direct_reads import is_direct, read_directly
from polity_cli.core.operations.drains import drained, is_drained
from polity_cli.core.operations.holder_probe import probe_holder
from polity_cli.core.operations.seats import split_seat
from polity_cli.core.transport.port import ANSWER_S
from polity_cli.core.transport.questions import Body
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
EARLY_TURNS_S = 0.0, 0.75, 1.0
"""When the first three turns start. They overlap, so that a small cluster does not wait for an idle node."""
LATE_TURN_S = 2.5
"""When the fourth turn starts. By then the first candidate has asked the holder and replaced it."""
_DOUBLING_S = 0.5
"""After that, the number of nodes whose turn has come doubles in this time."""
LAST_TURN_S = 5.0
"""No turn starts later than this, so that the checks fit into the default timeout."""
OBSERVE_EVERY_S = 0.5
"""The polling interval of a waiting candidate. Serf needs ten times as long to call a node failed."""
_REQUESTS_PER_STEP = 6
"""The most requests to the voters that one step of a take-over normally needs."""


class Incumbent(NamedTuple):
    """The tenure that a candidate tries to end. `name` is its role or seat in the voters' spelling.

    `ledger_term` is the term in the local ledger at the start. It is higher than the tenure's if that ledger
    belongs to an earlier cluster.
    """

    name: str
    holder: str
    tenure: Tenure
    ledger_term: int


class _HolderReturned(Exception):
    """Serf shows the holder again."""


class TermEnded(Exception):
    """The role has a new term, usually because another candidate has had its turn first."""


class TakeOver:
    """The take-overs of one command. Create it when the command starts, which `SAME_RUN_S` counts from.

    It may be used for several seats, which share only the observation of who is absent.
    """

    def __init__(self, session: Session) -> None:
        self.note = ""
        """What the winner's user should know about the role."""
        self._session = session
        self._absences = AbsenceTimer(session)
        self._started_s = boottime_s()
        self._living: set[str] = set()
        """The holders that have shown a sign of life, although Serf shows them as gone."""

    def observe_also(self, holders: Iterable[str]) -> None:
        """Observe the holders of other seats too, so that a later seat need not wait for SETTLE_S again."""
        self._absences.add(holders)

    def may_replace(self, seat: str, tenure: Tenure) -> bool:
        """Return whether a held seat is worth an election. This sends no query."""
        return bool(gone_word(tenure, self._session.members()))

    def replace(self, request: ElectionRequest, lost: Outcome, deadline: Deadline) -> Outcome | None:
        """Return the final outcome of an election, or None if the holder's term has ended meanwhile.

        Any outcome but a loss to a node that is gone is returned unchanged. A take-over is WON with a
        `previous_holder`. If the holder keeps the role although Serf shows it gone, the outcome is LOST with
        a `refusal`. Raises the errors of an election, and NoQuorum if the absence cannot be confirmed in
        time.
        """
        session = self._session
        old = lost.tenure
        if lost.verdict is not Verdict.LOST or old is None or not gone_word(old, session.members()):
            return lost
        target = self._incumbent(request.role, old, deadline)
        self._absences.add([target.holder])
        try:
            with waiting_for(f"confirmation that {target.holder} is gone"):
                self._await_turn(target, deadline)
                if cause := self._why_holder_stays(request.role, target, deadline, request.retry):
                    return lost._replace(refusal=f"the role was not taken over, because {cause}")
        except _HolderReturned:
            session.members()  # the error for a lost election shows the holder's status from this list
            return lost
        except TermEnded:
            if not deadline.left_s():
                raise self._out_of_time(target.holder) from None
            return None
        return self._transfer(request, target, f"{HOLDER_GONE} for {SETTLE_S:g} s", deadline)

    def confirm(self, request: ElectionRequest, won: Outcome, deadline: Deadline) -> bool:
        """Return whether this node may act on its win, or False if the term has already ended.

        Raises RoleTaken while an earlier holder's lease runs, and the errors of an election.
        """
        seat = self._session.name_of(request.role, holder=self._session.node, deadline=deadline)
        try:
            return self._confirm(seat, won, deadline)
        except NoQuorum:
            if won.verdict is Verdict.HELD:
                raise
            # Reporting NoQuorum would suggest that nothing has changed.
            raise OutcomeUnknown(
                f"{self._session.node} has won {seat}, but could not confirm in time that it may act",
                hint="repeat the election to get a definite result, and " + WAIT_LONGER,
            ) from None

    def _confirm(self, seat: str, won: Outcome, deadline: Deadline) -> bool:
        """Read the lease. The previous holder may have been recalled, or renewed it before the transfer."""
        assert won.tenure is not None
        if won.tenure.term == 1:
            return True
        lease = read_lease(self._session, seat, deadline)
        if lease.left_s and lease.node != self._session.node and lease.term < won.tenure.term:
            raise lease_still_runs(seat, won.tenure, lease)
        return lease.term <= won.tenure.term

    def shows_life(self, holder: str, deadline: Deadline) -> bool:
        """Return whether a holder that Serf shows as gone still answers, or has just won an election.

        Every loser may call this, so it sends no Serf query.
        """
        if holder not in self._living:
            with suppress(PolityError):
                report = _report_of(self._session, holder, deadline)
                if report is not None and report.serf_down_s < SERF_DOWN_S:
                    return True
                return self._recent_win(holder, deadline) is not None
        return holder in self._living

    def _incumbent(self, role: str, old: Tenure, deadline: Deadline) -> Incumbent:
        assert old.holder is not None
        name = self._session.name_of(role, holder=old.holder, deadline=deadline)
        return Incumbent(name, old.holder, old, own_voter.confirmed(self._session, name).term)

    def _await_turn(self, target: Incumbent, deadline: Deadline) -> None:
        """Wait until the holder has been gone for SETTLE_S, and then for this node's turn."""
        session = self._session
        present = {node.name for node in session.last_members if node.status in PRESENT}
        delay_s = turn_s(session.node, present, target.name)
        begun_s = boottime_s()
        while True:
            # The turns for a later seat start now, although its holder may have been gone for longer.
            first_turn_s = max(begun_s, self._gone_since_s(target, deadline) + SETTLE_S)
            wait_s = first_turn_s - boottime_s()
            spare_s = max(0.0, deadline.left_s() - wait_s - 2 * ANSWER_S)
            wait_s += min(delay_s, spare_s / 2)
            if round(wait_s, 3) <= 0:
                return
            self._check_news(target, deadline)
            self._pause(target, min(wait_s, OBSERVE_EVERY_S), deadline)

    def _why_holder_stays(self, role: str, target: Incumbent, deadline: Deadline, retry: bool) -> str | None:
        """Run the checks of this node's turn, and return why the holder keeps the role, if it does."""
        session = self._session
        policy = only_if_of(session, role)
        self._check_term(target, deadline, retry)

        # 1. The voters' objections save the steps below. Through Serf, they cost more queries than that.
        if (is_direct(session) or policy) and (objection := self._objection(target, deadline, retry)):
            return objection

        # 2. A direct connection reaches an agent whose Serf has stopped.
        report = _report_of(session, target.holder, deadline)
        if report is not None and report.serf_down_s < SERF_DOWN_S:
            self._living.add(target.holder)
            return _still_answers(target.holder, report.serf_down_s)

        # 3. A node that is not eligible stops here.
        if policy:
            run_only_if(session, policy, deadline)

        # 4. A query reaches a hook, or a running node that `serf force-leave -prune` has removed.
        if report is None:
            self._check_unchanged(target, deadline, retry)
            if self._holder_answers(target, deadline):
                self._living.add(target.holder)
                return _still_answers(target.holder)

        # 5. Those steps may have taken seconds, so the earlier answers are out of date.
        self._check_unchanged(target, deadline, retry)
        if objection := self._objection(target, deadline, retry):
            return objection

        # 6. This check must be the last one, because a later win goes unnoticed.
        return self._recent_win(target.holder, deadline)

    def _holder_answers(self, target: Incumbent, deadline: Deadline) -> bool:
        """Return whether the holder answers a probe. Raises NoQuorum if Serf never has room for one."""
        while (answers := probe_holder(self._session, target.name, target.holder, deadline)) is None:
            self._gone_since_s(target, deadline)
            self._check_news(target, deadline)
            if deadline.left_s() < ANSWER_S:
                raise _serf_overloaded(target.holder)
        return answers

    def _check_term(self, target: Incumbent, deadline: Deadline, retry: bool) -> None:
        """Raise TermEnded unless a quorum still shows the old term."""
        with self._asking_voters(target, deadline):
            tenure = self._session.tenure_of(target.name, deadline=deadline, retry=retry)
        if tenure.term != target.tenure.term:
            raise TermEnded

    def _check_news(self, target: Incumbent, deadline: Deadline) -> None:
        """Raise TermEnded if this node can tell so cheaply. Decisions are announced to the local ledger."""
        session = self._session
        if own_voter.confirmed(session, target.name).term > max(target.ledger_term, target.tenure.term):
            raise TermEnded
        if not own_voter.has_ledger(session):  # another user runs the agent
            tenure = read_directly(session, target.name, deadline.within(ANSWER_S))
            if tenure is not None and tenure.term != target.tenure.term:
                raise TermEnded

    def _check_unchanged(self, target: Incumbent, deadline: Deadline, retry: bool) -> None:
        """Raise _HolderReturned or TermEnded. The term is not worth another Serf query."""
        self._gone_since_s(target, deadline)
        if is_direct(self._session):
            self._check_term(target, deadline, retry)
        else:
            self._check_news(target, deadline)

    def _gone_since_s(self, target: Incumbent, deadline: Deadline) -> float:
        """Observe the holder until its absence counts, and return when that began. Raises _HolderReturned."""
        while True:
            self._absences.observe(deadline)
            if self._absences.is_present(target.holder):
                raise _HolderReturned
            if (since_s := self._absences.gone_since_s(target.holder)) is not None:
                return since_s
            self._pause(target, OBSERVE_EVERY_S, deadline)

    def _pause(self, target: Incumbent, seconds: float, deadline: Deadline) -> None:
        """Sleep between two observations. Raises NoQuorum at the deadline, or if the election is stopped."""
        if self._session.stop.wait(min(seconds, deadline.left_s())) or not deadline.left_s():
            raise self._out_of_time(target.holder)

    def _has_time_for_voters(self, deadline: Deadline) -> bool:
        """Return whether healthy voters would complete a step that starts now."""
        return deadline.left_s() >= ANSWER_S + _REQUESTS_PER_STEP * self._session.answer_s

    @contextmanager
    def _asking_voters(self, target: Incumbent, deadline: Deadline) -> Iterator[None]:
        """Run a step that reads from the voters. Its error blames them only if they had time to answer."""
        had_time = self._has_time_for_voters(deadline)
        try:
            with waiting_for("the voters"):
                yield
        except NoQuorum:
            if had_time or deadline.left_s():
                raise
            raise self._out_of_time(target.holder) from None

    def _objection(self, target: Incumbent, deadline: Deadline, retry: bool) -> str | None:
        """Return why the voters' state protects the holder, if it does. Raises Drained for this node."""
        session = self._session
        with self._asking_voters(target, deadline):
            if protection := _why_protected(session, target.name, target.tenure, deadline):
                return protection
            if is_drained(session, session.node, deadline, role=target.name, retry=retry):
                raise drained(session.node)
        return None

    def _recent_win(self, holder: str, deadline: Deadline) -> str | None:
        """Return a refusal if the holder has won an election in this run of a cron job."""
        self._session.members()  # only the voters that this list shows as alive are asked
        seconds = SAME_RUN_S + boottime_s() - self._started_s
        if not has_won_within(self._session, holder, seconds, deadline.within(deadline.left_s() / 2)):
            return None
        self._living.add(holder)
        return (
            f"{holder} has just won an election. If it has returned with a new address, Serf shows it as "
            "alive again within about a minute"
        )

    def _transfer(
        self, request: ElectionRequest, target: Incumbent, cause: str, deadline: Deadline
    ) -> Outcome | None:
        reason = cause + (f": {request.reason}" if request.reason else "")
        request = request._replace(role=target.name, reason=reason)
        had_time = self._has_time_for_voters(deadline)
        outcome = replace_holder(self._session, request, target.tenure, deadline)
        if outcome.tenure is None and not had_time and not deadline.left_s():
            raise _cut_short(target) if outcome.may_take_effect else self._out_of_time(target.holder)
        if outcome.verdict in (Verdict.GUARD, Verdict.VACANT):
            return None
        if outcome.verdict is not Verdict.TRANSFERRED:
            return outcome
        assert outcome.tenure is not None
        _release_if_drained(self._session, target.name, outcome.tenure, deadline)
        return outcome._replace(verdict=Verdict.WON, previous_holder=target.holder)

    def _out_of_time(self, holder: str) -> NoQuorum:
        return NoQuorum(
            f"could not confirm in time that {holder} is gone, so this node did not take over",
            hint=f"Serf must show it gone, and a quorum of the voters alive, for {SETTLE_S:g} s. Trying to "
            "reach it then takes several more seconds; " + WAIT_LONGER,
        )


def turn_s(node: str, present: Collection[str], role: str) -> float:
    """Return how long after the first turn that of `node` starts.

    A node does not know which others compete, so every node has a turn. The order is a shuffle that depends
    on the role. In the order of their names, a group such as web1 to web50 could get only the late turns,
    which are close together.
    """
    order = sorted({*present, node}, key=lambda name: _shuffle_key(role, name))
    ahead = order.index(node)
    if ahead < len(EARLY_TURNS_S):
        return EARLY_TURNS_S[ahead]
    return min(LATE_TURN_S + _DOUBLING_S * math.log2(ahead / len(EARLY_TURNS_S)), LAST_TURN_S)


def _shuffle_key(role: str, node: str) -> bytes:
    return hashlib.sha256(f"{role} {node}".encode(errors="surrogateescape")).digest()


def _serf_overloaded(holder: str) -> NoQuorum:
    return NoQuorum(
        f"could not check whether {holder} still answers, because Serf is overloaded with queries, so this "
        "node did not take over",
        hint="`serf info` shows the backlog as `query_queue`; try again, or " + WAIT_LONGER,
    )


def _cut_short(target: Incumbent) -> OutcomeUnknown:
    return OutcomeUnknown(
        f"the time ran out while this node was taking {target.name} over from {target.holder}, which may "
        "still take effect",
        hint="repeat the election to get a definite result, and " + WAIT_LONGER,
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


def _why_protected(session: Session, seat: str, old: Tenure, deadline: Deadline) -> str | None:
    """Return what forbids replacing the holder of a seat, if anything. Each answer comes from a quorum."""
    assert old.holder is not None
    role, _ = split_seat(seat)
    # A pin is a tenure of the work lock, which only managed services have.
    if old.is_pinned or not session.tenure_of(lock_of(seat), deadline=deadline).is_vacant:
        return "its service is pinned or may still be running; see `polity status`"
    if old.forbids_take_over:
        return f"a lock holds it, whose command may still be running; {manual_release_hint(seat, old)}"
    # The tenure shows how it was won, unless a rescue has rewritten it. The role's use may be out of date.
    if old.is_leased or (old.is_rescued and uses.needs_runs(session, role, deadline, trust_ledger=False)):
        return (
            "a lock, a job or a service holds it, and only another of those can replace it. If "
            f"{old.holder} is permanently down, release the role with `{recall_command(seat, old)}`"
        )
    if role != seat and session.tenure_of(role, deadline=deadline).is_paused:
        return "it is paused; see `polity status`"
    # A node that is drained for a reboot may keep a role on purpose, such as the lock for reboots.
    if is_drained(session, old.holder, deadline, role=seat):
        return f"{old.holder} is drained for maintenance; see `polity status`"
    has_run = any(lease.left_s or lease.older_s for lease in session.leases.latest(seat, deadline=deadline))
    if has_run or read_lease(session, seat, deadline).left_s:
        return "a lease on it has not expired; see `polity status`"
    return None


def _release_if_drained(session: Session, role: str, won: Tenure, deadline: Deadline) -> None:
    """Check again after the win, so that a concurrent drain either sees this tenure or is seen here."""
    try:
        if not is_drained(session, session.node, deadline, role=role):
            return
        released = release_for_drain(session, role, won, deadline)
        if released.tenure is not None:
            raise drained(session.node)
    except NoQuorum:
        pass  # reporting NoQuorum would suggest that nothing has changed
    raise OutcomeUnknown(
        f"{session.node} took {role} over, but could not confirm in time that it may keep the role",
        hint="unless this node is being drained, repeat the election, and " + WAIT_LONGER,
    )
