"""An election that replaces a holder whose node is gone: `polity elect --take-over`.

The replacement is a transfer guarded by the holder and the term that were observed, so of several
simultaneous candidates only one succeeds. The other checks keep a candidate from acting on a short outage,
or on a role that something else protects. They cannot tell a dead holder from a partitioned one.
"""

from collections.abc import Callable
from math import inf

from polity_cli.client import uses
from polity_cli.client.drains import drained, is_drained
from polity_cli.client.explain import gone_word
from polity_cli.client.seats import split_seat
from polity_cli.client.session import Session
from polity_cli.client.sightings import has_won_within
from polity_cli.consensus.history import HOLDER_GONE
from polity_cli.consensus.operation import Outcome, Verdict
from polity_cli.consensus.tenure import Tenure
from polity_cli.consensus.work_locks import lock_of
from polity_cli.errors import NoQuorum, OutcomeUnknown
from polity_cli.failover.policy import MAX_BLIND_S, SETTLE_S, stagger_s
from polity_cli.hints import WAIT_LONGER
from polity_cli.serf.member_status import MemberStatus
from polity_cli.system.clock import Deadline, boottime_s
from polity_cli.transport.port import ANSWER_S, GOSSIP_TICK_S
from polity_cli.transport.questions import Body
from polity_cli.wire.report import REPORT, NodeReport

SERF_DOWN_S = 45.0
"""How long a holder's Serf agent must be down before the holder counts as gone.

A holder cannot run an election without Serf. The time is longer than a restart of Serf, and shorter than the
interval of a cron job.
"""
SAME_RUN_S = 10.0
"""How long before this election a win of the holder counts as a sign of life.

One run of a cron job starts on all nodes within this time. A win in the previous run does not count.
"""


class TakeOverElection:
    """Runs an election, and takes the role over if it is lost to a node that is gone.

    `elect(role, deadline=..., retry=...)` is the plain election. After `run`, `previous_holder` is the node
    that was replaced, and `refusal` explains why a holder that is gone from Serf was not replaced.
    """

    def __init__(
        self,
        session: Session,
        elect: Callable[..., Outcome],
        *,
        reason: str = "",
        quorum_func: Callable[[int], int] | None = None,
    ) -> None:
        self.previous_holder: str | None = None
        self.refusal = ""
        self._session = session
        self._elect = elect
        self._reason = f"{HOLDER_GONE} for {SETTLE_S:g} s" + (f": {reason}" if reason else "")
        self._quorum_func = quorum_func
        self._absences = _AbsenceTimer(session)
        self._started_s = boottime_s()

    def run(self, role: str, *, deadline: Deadline, retry: bool = False) -> Outcome:
        """Return the outcome of the election, in which a failover counts as WON.

        Raises the errors of an election, and NoQuorum if the holder's absence cannot be confirmed in time.
        """
        outcome = self._elect(role, deadline=deadline, retry=retry)
        old = outcome.tenure
        if outcome.verdict is not Verdict.LOST or old is None or not gone_word(old, self._session.members()):
            return outcome
        name = self._session.name_of(role, holder=old.holder, deadline=deadline)
        if not self._is_confirmed_gone(name, old, deadline):
            return outcome

        # Usually another candidate has had its turn first, and a read is cheaper than a failed transfer.
        if self._session.tenure_of(name, deadline=deadline, retry=retry).term == old.term:
            if protection := _why_protected(self._session, name, old, deadline):
                self.refusal = f"the role was not taken over, because {protection}; see `polity status`"
                return outcome
            if is_drained(self._session, self._session.node, deadline, role=name, retry=retry):
                raise drained(self._session.node)
            if self._has_just_won(old, deadline):  # last, because a later win goes unnoticed
                self.refusal = (
                    f"the role was not taken over, because {old.holder} has just won an election. If it has "
                    "returned with a new address, Serf shows it as alive again within about a minute"
                )
                return outcome
            outcome = self._replace(name, old, deadline, retry)
            if outcome.verdict not in (Verdict.GUARD, Verdict.VACANT):
                return outcome
        return self._elect(role, deadline=deadline, retry=retry)

    def _is_confirmed_gone(self, role: str, old: Tenure, deadline: Deadline) -> bool:
        """Watch the holder until it is this node's turn. Returns False at any sign of life."""
        assert old.holder is not None
        if not self._absences.stays_away(old.holder, SETTLE_S, deadline):
            return False
        if sign := _sign_of_life(self._session, role, old.holder, deadline):
            self.refusal = f"the role was not taken over, because {sign}; run `polity doctor` there"
            return False
        turn_s = stagger_s(self._session.node, self._absences.present, role, priority=0)
        self._session.stop.wait(min(turn_s, deadline.left_s() / 2))
        return self._absences.stays_away(old.holder, 0.0, deadline)

    def _has_just_won(self, old: Tenure, deadline: Deadline) -> bool:
        assert old.holder is not None
        seconds = SAME_RUN_S + boottime_s() - self._started_s
        return has_won_within(self._session, old.holder, seconds, deadline.within(deadline.left_s() / 2))

    def _replace(self, role: str, old: Tenure, deadline: Deadline, retry: bool) -> Outcome:
        session = self._session
        outcome = session.transfer(
            role,
            session.node,
            holder=old.holder,
            term=old.term,
            deadline=deadline,
            retry=retry,
            reason=self._reason,
            quorum_func=self._quorum_func,
        )
        if outcome.verdict is not Verdict.TRANSFERRED:
            return outcome
        assert outcome.tenure is not None
        _release_if_drained(session, role, outcome.tenure, deadline)
        self.previous_holder = old.holder
        return outcome._replace(verdict=Verdict.WON)


class _AbsenceTimer:
    """Measures how long nodes have been gone from Serf. All seats of a role share one observation."""

    def __init__(self, session: Session) -> None:
        self.present: set[str] = set()
        self._session = session
        self._last_seen_s: dict[str, float] = {}
        self._observed_s = -inf
        self._reliable_since_s = inf

    def stays_away(self, node: str, seconds: float, deadline: Deadline) -> bool:
        """Wait until `node` has been gone for `seconds`. Returns False if it returns. Raises NoQuorum."""
        stop = self._session.stop
        while deadline.left_s() and not stop.is_set():
            self._observe(deadline)
            if node in self.present:
                return False
            gone_since_s = max(self._reliable_since_s, self._last_seen_s.get(node, -inf))
            if self._observed_s >= gone_since_s + seconds:
                return True
            stop.wait(min(GOSSIP_TICK_S, deadline.left_s()))
        raise NoQuorum(
            f"could not confirm in time that {node} is gone, so it keeps its role",
            hint=f"Serf must show it gone, and a quorum of the voters alive, for {SETTLE_S:g} s; "
            + WAIT_LONGER,
        )

    def _observe(self, deadline: Deadline) -> None:
        statuses = MemberStatus.ALIVE, MemberStatus.LEAVING
        self.present = {node.name for node in self._session.members() if node.status in statuses}
        electorate = self._session.electorate(deadline=deadline)
        now_s = boottime_s()
        self._last_seen_s.update(dict.fromkeys(self.present, now_s))
        # A Serf agent that has lost most voters is probably isolated itself.
        if not electorate.has_quorum_on(self.present):
            self._reliable_since_s = inf
        elif self._reliable_since_s == inf or now_s - self._observed_s > MAX_BLIND_S:
            self._reliable_since_s = now_s
        self._observed_s = now_s


def _sign_of_life(session: Session, role: str, node: str, deadline: Deadline) -> str:
    """Return why a node that is gone from Serf may still use its role, or "".

    A direct connection reaches an agent whose Serf has stopped. A query reaches a hook, or a running node
    that `serf force-leave -prune` has removed from the member list.
    """
    question: Body = {"fresh_s": None, "roles": []}
    answers = dict(session.ask_agents([node], REPORT, question, deadline.within(ANSWER_S)))
    if not answers and session.ended(role, node, deadline=deadline.within(ANSWER_S)) is None:
        return ""
    down_s = NodeReport.of(answers.get(node, {})).serf_down_s
    if down_s >= SERF_DOWN_S:
        return ""
    sign = f"polity still answers on {node}"
    if down_s:
        sign += f", whose Serf has been down for only {int(down_s)} of the required {SERF_DOWN_S:g} seconds"
    return sign


def _why_protected(session: Session, seat: str, old: Tenure, deadline: Deadline) -> str:
    """Return what forbids replacing the holder of a seat, or "". Each answer comes from a quorum."""
    assert old.holder is not None
    role, _ = split_seat(seat)
    # A pin is a tenure of the work lock, which only managed services have.
    if not session.tenure_of(lock_of(seat), deadline=deadline).is_vacant:
        return "its service is pinned or may still be running"
    if old.is_leased or uses.needs_runs(session, role, deadline, trust_ledger=False):
        return "it belongs to a lock, a job or a service, and those fail over when their lease expires"
    if role != seat and session.tenure_of(role, deadline=deadline).is_paused:
        return "it is paused"
    # A node that is drained for a reboot may keep a role on purpose, such as the lock for reboots.
    if is_drained(session, old.holder, deadline, role=seat):
        return f"{old.holder} is drained for maintenance"
    if any(lease.left_s or lease.older_s for lease in session.leases(seat, deadline=deadline)):
        return "a lease on it has not expired"
    return ""


def _release_if_drained(session: Session, role: str, won: Tenure, deadline: Deadline) -> None:
    """Check again after the win, so that a concurrent drain either sees this tenure or is seen here."""
    try:
        if not is_drained(session, session.node, deadline, role=role):
            return
        released = session.recall(role, term=won.term, deadline=deadline, reason="the node is drained")
        if released.tenure is not None:
            raise drained(session.node)
    except NoQuorum:
        pass  # reporting NoQuorum would suggest that nothing has changed
    raise OutcomeUnknown(
        f"{session.node} took {role} over, but could not confirm that it may keep the role",
        hint="too few voters answered in time; repeat the election, unless this node is being drained",
    )
