"""An election that replaces a holder whose node is gone: `polity elect --take-over`.

The replacement is a transfer guarded by the holder and the term that were observed, so of several
simultaneous candidates only one succeeds. The other checks keep a candidate from acting on a short outage,
or on a role that something else protects. They cannot tell a dead holder from a partitioned one.
"""

from collections.abc import Callable
from typing import NamedTuple

from polity_cli.client import uses
from polity_cli.client.drains import drained, is_drained
from polity_cli.client.eligibility import only_if_of, run_only_if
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

    `elect(role, deadline=..., retry=...)` is the plain election. `run` may be called for several seats,
    which share only the observation of who is absent.
    """

    def __init__(
        self,
        session: Session,
        elect: Callable[..., Outcome],
        *,
        reason: str = "",
        quorum_func: Callable[[int], int] | None = None,
    ) -> None:
        self._session = session
        self._elect = elect
        self._reason = f"{HOLDER_GONE} for {SETTLE_S:g} s" + (f": {reason}" if reason else "")
        self._quorum_func = quorum_func
        self._absences = _AbsenceTimer(session)
        self._started_s = boottime_s()

    def run(self, role: str, *, deadline: Deadline, retry: bool = False) -> Outcome:
        """Return the outcome of the election.

        A failover is WON with a `previous_holder`. If a holder keeps the role although Serf shows it gone,
        the outcome is LOST with a `refusal`. Raises the errors of an election, and NoQuorum if the holder's
        absence cannot be confirmed in time.
        """
        session = self._session
        outcome = self._elect(role, deadline=deadline, retry=retry)
        old = outcome.tenure
        if outcome.verdict is not Verdict.LOST or old is None or not gone_word(old, session.members()):
            return outcome
        assert old.holder is not None
        name = session.name_of(role, holder=old.holder, deadline=deadline)

        # The holder must stay gone and silent until it is this node's turn. Turns only avoid contention.
        if not self._absences.stays_away(old.holder, SETTLE_S, deadline):
            return outcome
        if sign := _sign_of_life(session, name, old.holder, deadline):
            return _refused(outcome, f"{sign}; run `polity doctor` there")
        turn_s = stagger_s(session.node, self._absences.present, name, priority=0)
        session.stop.wait(min(turn_s, deadline.left_s() / 2))
        if not self._absences.stays_away(old.holder, 0.0, deadline):
            return outcome

        # Usually another candidate has had its turn first, and a read is cheaper than a failed transfer.
        if session.tenure_of(name, deadline=deadline, retry=retry).term == old.term:
            objection = self._objection(name, old, deadline, retry)
            if not objection and (policy := only_if_of(session, role)):
                run_only_if(session, policy, deadline)
                # The command may have taken seconds, so the earlier answers are out of date.
                if not self._absences.stays_away(old.holder, 0.0, deadline):
                    return outcome
                objection = self._objection(name, old, deadline, retry)
            if objection:
                return _refused(outcome, objection)
            outcome = self._replace(name, old, deadline, retry)
            if outcome.verdict not in (Verdict.GUARD, Verdict.VACANT):
                return outcome
        # The term has ended meanwhile. A plain election finds the new holder, or fills the vacancy.
        return self._elect(role, deadline=deadline, retry=retry)

    def _objection(self, role: str, old: Tenure, deadline: Deadline, retry: bool) -> str | None:
        """Return why the absent holder must keep the role, if it must. Raises Drained for this node."""
        assert old.holder is not None
        session = self._session
        if protection := _why_protected(session, role, old, deadline):
            return f"{protection}; see `polity status`"
        if is_drained(session, session.node, deadline, role=role, retry=retry):
            raise drained(session.node)
        # This check must be the last one, because a later win goes unnoticed.
        seconds = SAME_RUN_S + boottime_s() - self._started_s
        if has_won_within(session, old.holder, seconds, deadline.within(deadline.left_s() / 2)):
            return (
                f"{old.holder} has just won an election. If it has returned with a new address, Serf shows "
                "it as alive again within about a minute"
            )
        return None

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
        return outcome._replace(verdict=Verdict.WON, previous_holder=old.holder)


def _refused(lost: Outcome, cause: str) -> Outcome:
    return lost._replace(refusal=f"the role was not taken over, because {cause}")


class _UnbrokenWatch(NamedTuple):
    """The times of the first and the latest observation in a reliable series."""

    first_s: float
    latest_s: float


class _AbsenceTimer:
    """Measures how long nodes have been gone from Serf.

    An absence counts only during an unbroken watch: Serf must show a quorum of the voters at each
    observation, and no two observations may be more than MAX_BLIND_S apart.
    """

    def __init__(self, session: Session) -> None:
        self.present: set[str] = set()
        self._session = session
        self._last_seen_s: dict[str, float] = {}
        self._watch: _UnbrokenWatch | None = None

    def stays_away(self, node: str, seconds: float, deadline: Deadline) -> bool:
        """Wait until `node` has been gone for `seconds`. Returns False if it returns. Raises NoQuorum."""
        stop = self._session.stop
        while deadline.left_s() and not stop.is_set():
            self._observe(deadline)
            if node in self.present:
                return False
            if watch := self._watch:
                gone_since_s = max(watch.first_s, self._last_seen_s.get(node, watch.first_s))
                if watch.latest_s >= gone_since_s + seconds:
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
            self._watch = None
        elif self._watch is None or now_s - self._watch.latest_s > MAX_BLIND_S:
            self._watch = _UnbrokenWatch(now_s, now_s)
        else:
            self._watch = self._watch._replace(latest_s=now_s)


def _sign_of_life(session: Session, role: str, node: str, deadline: Deadline) -> str | None:
    """Return why a node that is gone from Serf may still use its role, if there is a reason.

    A direct connection reaches an agent whose Serf has stopped. A query reaches a hook, or a running node
    that `serf force-leave -prune` has removed from the member list.
    """
    question: Body = {"fresh_s": None, "roles": []}
    answers = dict(session.ask_agents([node], REPORT, question, deadline.within(ANSWER_S)))
    if not answers and session.ended(role, node, deadline=deadline.within(ANSWER_S)) is None:
        return None
    down_s = NodeReport.of(answers.get(node, {})).serf_down_s
    if down_s >= SERF_DOWN_S:
        return None
    sign = f"polity still answers on {node}"
    if down_s:
        sign += f", whose Serf has been down for only {int(down_s)} of the required {SERF_DOWN_S:g} seconds"
    return sign


def _why_protected(session: Session, seat: str, old: Tenure, deadline: Deadline) -> str | None:
    """Return what forbids replacing the holder of a seat, if anything. Each answer comes from a quorum."""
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
    return None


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
