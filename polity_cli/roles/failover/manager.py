"""Takes over this node's configured roles when their holders are gone. `failover/policy.py` decides when.

The manager polls the local Serf agent four times a second for the status of the holders. Member events would
be slower, because Serf batches them for a second or more. It reads each role's holder and term from the local
ledger immediately after a change, and occasionally from a quorum in case the ledger missed one.

The manager runs one operation at a time, and observes every role again before the next. Observations are kept
only in memory, so a restarted manager waits for the full delay again, which is safe. Its clock keeps running
while the machine is suspended, so observations from before a suspend count as old.
"""

import logging
from collections.abc import Iterator
from contextlib import AbstractContextManager, closing, suppress
from functools import partial
from math import inf

from polity_cli.core.client.client import Client
from polity_cli.core.client.session import Session
from polity_cli.core.config.duration import DEFAULT_TIMEOUT_S
from polity_cli.core.config.only_if import OnlyIfCheck
from polity_cli.core.consensus.messages import NO_POLITY
from polity_cli.core.consensus.names import composed
from polity_cli.core.consensus.operation import Outcome, Verdict
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.core.election.attempt import why_protected
from polity_cli.core.election.leases import read_lease
from polity_cli.core.election.timing import SETTLE_S
from polity_cli.core.operations import own_voter
from polity_cli.core.operations.drains import is_drained
from polity_cli.core.operations.gate import Caller, admitted
from polity_cli.core.transport.direct import MEMBERS_CACHE_S
from polity_cli.core.transport.port import ANSWER_S
from polity_cli.errors import NoQuorum, NotFounded, PolityError, SerfError
from polity_cli.roles.failover import policy as rules
from polity_cli.roles.failover.election import OPERATION_S, fail_over, new_deadline, release_if_drained
from polity_cli.roles.failover.policy import Action, HolderState, Observation, RoleView
from polity_cli.roles.failover.schedule import DEFAULT_INTERVAL_S, RETRY_S, QuerySchedule
from polity_cli.serf.member_status import MemberStatus
from polity_cli.system.clock import Deadline, boottime_s
from polity_cli.system.log import logger, occurrence
from polity_cli.system.stop import Stop

_POLL_S = 0.25
"""The polling interval, which is small compared with the seconds that Serf needs to detect a failure."""
_CHECK_POLL_S = 0.05
"""The polling interval while `only_if` is running. It is short because a failover is waiting."""
_SOON_S = 3.0
"""A routine query is skipped if an action is due within this time, which exceeds `ANSWER_S`."""
_HISTORY_LIMIT = 10
"""A voter may have recorded several tenures for one term, of which one was chosen."""
_SERF_SYNC_S = 30.0
"""A Serf agent exchanges its whole state with another one this often (memberlist's push/pull)."""


class FailoverManager:
    """Manages the configured roles of one node. `FailoverService` runs it and describes the arguments."""

    def __init__(self, client: Client, stop: Stop, is_settled: bool) -> None:
        settings = client.settings
        self._client = client
        self._policies = {policy.role: policy for policy in settings.failover_roles}
        self._stop = stop
        self._cluster_id = NO_POLITY
        self._views: dict[str, RoleView] = {}
        self._decided: dict[str, Tenure] = {}
        """The newest tenures that a quorum has confirmed to this process."""
        self._checks: dict[str, OnlyIfCheck] = {}
        self._unfit: dict[str, str] = {}
        self.schedule = QuerySchedule(self._policies, settings.reconcile.tend_every_s)
        self._alive: frozenset[str] = frozenset()
        self._fetched_voters: VoterList | None = None
        self._next_fetch_s = -inf
        self._members_read_s = self._nodes_counted_at_s = -inf
        self._quorum_since_s = boottime_s() - (SETTLE_S if is_settled else 0.0)
        self._observed_s = boottime_s()

    @property
    def has_roles(self) -> bool:
        """True if the configuration leaves anything to do on this node."""
        return bool(self._policies)

    def serf_failed(self) -> None:
        """Note that the Serf agent was unreachable. When it is back, its member list may be incomplete."""
        self._distrust_members(RETRY_S)
        self._observed_s = boottime_s()

    def _distrust_members(self, seconds: float) -> None:
        """Replace no holder for `seconds`, and then until Serf has shown a quorum alive for SETTLE_S."""
        self._quorum_since_s = max(self._quorum_since_s, boottime_s() + seconds)

    def close(self) -> None:
        """Kill the `only_if` commands that still run."""
        for check in self._checks.values():
            check.kill()
        self._checks.clear()

    def run(self, node: str) -> Iterator[None]:
        """Manage the roles until the stop is set, or until they are settled if `schedule.is_once`.

        Yields after each step that has succeeded. Raises PolityError.
        """
        with closing(self._client.follow(node, [*map(composed, self._policies)], self._stop)) as follower:
            while not self._stop.is_set():
                if boottime_s() > self._observed_s + rules.MAX_GAP_S:
                    self._distrust_members(_SERF_SYNC_S)  # the machine was suspended, and Serf with it
                self._observed_s = boottime_s()
                try:
                    with self._client.session(self._stop) as session, session.ignoring_other_clusters():
                        pause_s = self._step(session)
                except NotFounded:
                    if self.schedule.is_once:
                        raise
                    pause_s = RETRY_S
                yield
                # An operation returns no pause, because the roles have to be observed again after it.
                if pause_s > 0.0:
                    if self.schedule.is_once and self._is_settled():
                        return
                    follower.wait(pause_s)

    def _step(self, session: Session) -> float:
        """Observe the roles and run one operation at most; return the seconds until the next observation."""
        self._observe(session)
        now_s = boottime_s()
        due = self._due_actions(session, now_s)
        for role in self._checks.keys() - {role for role, (_, due_s) in due.items() if due_s <= now_s}:
            self._checks[role].kill()
            self._forget_check(role)
        for role, (action, due_s) in sorted(due.items(), key=lambda item: item[1][1]):
            if now_s >= due_s and self._is_eligible(role, session.node):
                if self._client.dialer.is_shutting_down():
                    return RETRY_S
                with _limiting_retransmissions(session):
                    self._perform(session, role, action)
                return 0.0
        # Skip the query if an action is due soon: the action reads the tenure too, and spares busy voters.
        soon = {role for role, (_, due_s) in due.items() if due_s < now_s + _SOON_S} - self._unfit.keys()
        if self._nodes_counted_at_s + DEFAULT_INTERVAL_S <= now_s:
            self.schedule.nodes, self._nodes_counted_at_s = len(session.members()), now_s
        queries = [role for role in self.schedule.due(now_s) if role not in soon]
        if queries:
            self._query(session, queries[0])
            return 0.0
        if not all(check.is_hanging for check in self._checks.values()):
            return _CHECK_POLL_S
        return max(0.0, min([_POLL_S, *(due_s - now_s for _, due_s in due.values() if due_s > now_s)]))

    def _due_actions(self, session: Session, now_s: float) -> dict[str, tuple[Action, float]]:
        """Return what to do about each role, and when; roles that need nothing are left out."""
        views = {role: view for role, view in self._views.items() if view.state is not HolderState.HELD}
        if views and now_s >= self._members_read_s + MEMBERS_CACHE_S:
            self._alive, self._members_read_s = self._read_members(session), now_s
        due = {}
        for role, view in views.items():
            policy = self._policies[role]
            stagger_s = rules.stagger_s(session.node, self._alive, role, policy.priority)
            action = rules.next_action(view, policy, stagger_s=stagger_s, quorum_since_s=self._quorum_since_s)
            if action is not None:
                due[role] = action
        return due

    def _observe(self, session: Session) -> None:
        """Update the view of each role from its newest tenure and from Serf's status of its holder."""
        newest = {
            role: newest_tenure
            for role in self._policies
            if (newest_tenure := self._newest_tenure(session, role))
        }
        holders = {tenure.holder for tenure, _ in newest.values() if tenure.holder}
        status = session.status_of(holders)
        now_s = boottime_s()
        for role, (tenure, recorded) in newest.items():
            before = self._views.get(role)
            previous_holder = _previous_holder(session, role, tenure) if before is None else None
            seen = Observation(tenure, status.get(tenure.holder or ""), recorded, previous_holder)
            if before is not None and before.tenure.term < tenure.term and not tenure.is_vacant:
                self._decided[role] = tenure  # the local voter has seen the decision: no query is needed
            self._views[role] = view = rules.update(before, seen, session.node, now_s)
            self._log_change(role, before, view, seen.status)

    def _newest_tenure(self, session: Session, role: str) -> tuple[Tenure, object] | None:
        """Return the newest known tenure of a role, and its register in the ledger, or None if not known."""
        known, register = [], None
        if view := own_voter.view(session, own_voter.name_of(session, role)):
            me, register = view
            if me.polity != self._cluster_id:
                # Terms of different clusters are not comparable.
                self._cluster_id = me.polity
                self._decided.clear()
                self._views.clear()
                self.schedule.reset()
            if me.polity != NO_POLITY:
                known.append(register.confirmed)
        if role in self._decided:
            known.append(self._decided[role])
        return (max(known, key=lambda tenure: tenure.term), register) if known else None

    def _log_change(self, role: str, before: RoleView | None, view: RoleView, status: str | None) -> None:
        absent = (HolderState.GONE, HolderState.UNLISTED)
        was_absent = before is not None and before.state in absent and before.tenure == view.tenure
        policy = self._policies[role]
        holder = f"{view.tenure.holder} holds it (term {view.tenure.term})"
        may_fail_over = policy.recall and not view.tenure.kind.needs_process
        if view.state in absent and not was_absent and may_fail_over:
            outlook = f"it will lose the role in {policy.takeover_delay:g} s unless it comes back"
            logger.warning("%s: %s and is %s in Serf; %s", role, holder, status or "not listed", outlook)
        elif was_absent and view.state is HolderState.HELD and may_fail_over:
            logger.info("%s: %s and is back; failover is cancelled", role, holder)

    def _read_members(self, session: Session) -> frozenset[str]:
        """Return the nodes that Serf shows alive. If they include no quorum, failovers are delayed."""
        alive = frozenset(node.name for node in session.members() if node.status == MemberStatus.ALIVE)
        if self._may_lack_quorum(session, alive):
            self._distrust_members(MEMBERS_CACHE_S)  # until the next time the list is read
        return alive

    def _may_lack_quorum(self, session: Session, alive: frozenset[str]) -> bool:
        """Compare the live nodes with the voter list, which is fetched if the ledger is unreadable."""
        voter_list = own_voter.voter_list(session)
        if not own_voter.is_unreadable(session):
            return voter_list is not None and not voter_list.has_quorum_on(alive)
        # A fetch may cost a Serf query, so it is repeated only while the list delays failovers.
        if not self._has_fetched_quorum(alive) and boottime_s() >= self._next_fetch_s:
            with suppress(NoQuorum, NotFounded):
                self._fetched_voters = session.voter_list(deadline=Deadline(ANSWER_S))
            self._next_fetch_s = boottime_s() + RETRY_S
        return not self._has_fetched_quorum(alive)

    def _has_fetched_quorum(self, alive: frozenset[str]) -> bool:
        return self._fetched_voters is not None and self._fetched_voters.has_quorum_on(alive)

    def _is_eligible(self, role: str, node: str) -> bool:
        """Return whether `only_if` permits this node to take the role. False while the command still runs."""
        policy = self._policies[role]
        if not policy.only_if:
            return True
        check = self._checks.get(role)
        if check is None:
            check = self._checks[role] = OnlyIfCheck(policy, node)
        problem = check.poll()
        if problem is None:
            return False
        self._forget_check(role)
        if not problem:
            if self._unfit.pop(role, None):
                logger.info("%s: this node is eligible to take over again", role)
            return True
        if self._unfit.get(role) != check.cause:
            logger.warning("%s: this node is not eligible to take over: %s", role, problem)
        self._unfit[role] = check.cause
        self._views[role] = self._views[role]._replace(retry_s=boottime_s() + RETRY_S)
        return False

    def _forget_check(self, role: str) -> None:
        """Let the next check start, unless this check hangs: further checks would hang too, and pile up."""
        if not self._checks[role].is_hanging:
            del self._checks[role]

    def _perform(self, session: Session, role: str, action: Action) -> None:
        view, policy = self._views[role], self._policies[role]
        logger.debug("%s: trying to %s (%s): %s", role, action.value, view.tenure, view.state.value)
        # If the role changes hands now, its new view starts without this backoff.
        self._views[role] = rules.back_off(view, boottime_s() + OPERATION_S)
        try:
            if action is Action.REPLACE and self._is_protected(session, role, view):
                return
            if policy.candidate and is_drained(session, session.node, new_deadline(session), role=role):
                self._views[role] = rules.back_off(view, boottime_s())
                level = logging.DEBUG if view.failures else logging.INFO
                logger.log(level, "%s: this node is drained, so it does not take over", role)
                return
            outcome = fail_over(session, policy, action, view.tenure)
            assert outcome.tenure is not None
            self._decided[role] = outcome.tenure
            self._log_outcome(session.node, role, outcome, view.tenure)
            if outcome.verdict in (Verdict.WON, Verdict.TRANSFERRED):
                self._decided[role] = release_if_drained(session, role, outcome.tenure)
        except PolityError as error:
            self._views[role] = rules.back_off(view, boottime_s())
            failures = view.failures + 1
            logger.warning(
                "%s: not taken over (%d failures in a row): %s",
                role,
                failures,
                error,
                extra=occurrence(failures),
            )

    def _is_protected(self, session: Session, role: str, view: RoleView) -> bool:
        """Return whether the holder keeps the role, and if so, plan when to ask again. Raises PolityError."""
        name, deadline = own_voter.name_of(session, role), partial(new_deadline, session)
        if not (why := why_protected(session, name, view.tenure, deadline)):
            return False
        logger.log(
            logging.DEBUG if view.failures else logging.INFO, "%s: not taken over, because %s", role, why
        )
        # A mark lasts for its whole term, and a lease shows when it ends. Other causes can end at any time.
        wait_s = inf if view.tenure.kind.needs_process else read_lease(session, name, deadline()).left_s
        now_s = boottime_s()
        self._views[role] = view._replace(retry_s=now_s + wait_s) if wait_s else rules.back_off(view, now_s)
        return True

    def _log_outcome(self, node: str, role: str, outcome: Outcome, old: Tenure) -> None:
        assert outcome.tenure is not None
        holds = f"{role}: {node} holds it (term {outcome.tenure.term})"
        match outcome.verdict:
            case Verdict.WON | Verdict.HELD:
                logger.info("%s", holds)
            case Verdict.TRANSFERRED:
                logger.warning("%s, taken over from %s, which is gone", holds, old.holder)
            case Verdict.RECALLED:
                logger.warning("%s: recalled from %s, which is gone (term %d)", role, old.holder, old.term)

    def _query(self, session: Session, role: str) -> None:
        """Ask a quorum who holds the role, which also updates the local voter. Raises NotFounded."""
        self.schedule.query_sent(role, boottime_s())
        tenure = None
        try:
            with suppress(NoQuorum, SerfError), _limiting_retransmissions(session, is_fixed=True):
                tenure = session.who(role, deadline=Deadline(ANSWER_S)).tenure
        except NotFounded:
            self.schedule.postpone(role, boottime_s())
            raise
        if tenure is not None:
            self._decided[role] = tenure
            self.schedule.query_answered(role, boottime_s())

    def _is_settled(self) -> bool:
        """Return whether no role needs action from this node, as far as the node can find out.

        The local voter may have missed a change, so a quorum has to confirm each role. After some tries
        without an answer this node gives up, and leaves the role to nodes that reach a quorum.
        """
        for role in self._policies:
            view, decided = self._views.get(role), self._decided.get(role)
            if decided is None and not self.schedule.has_given_up(role):
                return False
            if view is None and decided is None:
                continue
            if view is None or (decided is not None and view.tenure.term < decided.term):
                return False  # the decision is newer than the last observation
            if rules.next_action(view, self._policies[role], stagger_s=0.0, quorum_since_s=0.0) is not None:
                return False
        return True


def _limiting_retransmissions(session: Session, *, is_fixed: bool = False) -> AbstractContextManager[None]:
    """Limit retransmissions, because all candidates query at once and would overload slow hooks."""
    return admitted(session, Caller.BYPASS, DEFAULT_TIMEOUT_S, expects_backlog=True, is_fixed=is_fixed)


def _previous_holder(session: Session, role: str, tenure: Tenure) -> str | None:
    """Return who held a role that is vacant now, if this node's own ledger has recorded it."""
    if not tenure.is_vacant:
        return None
    history = own_voter.history(session, own_voter.name_of(session, role), _HISTORY_LIMIT, tenure.term)
    return next((entry.holder for entry in history if entry.claim == tenure.claim_before), None)
