"""Confirms a role with `Renew` and `who` queries, as the fallback for heartbeats.

These queries work with every voter and transport, but each renewal requires a commit to disk.
"""

from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from math import inf

from polity_cli.core.client.session import Session
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.core.operations import own_voter
from polity_cli.core.operations.direct_reads import avoiding_serf
from polity_cli.core.operations.reports import alive_nodes
from polity_cli.core.transport.port import GOSSIP_TICK_S
from polity_cli.errors import NoQuorum, PolityError
from polity_cli.roles.run.held_role import HeldRole
from polity_cli.roles.run.spec import QUERY_TIMEOUT_S
from polity_cli.system.clock import Deadline, boottime_s
from polity_cli.system.stop import Stop

_MIN_DELAY_S = 0.02
"""The minimum delay between queries, even after `hurry`, which limits the load from a contended role."""
_MIN_TIMEOUT_S = 0.8
"""The minimum timeout for a confirmation.

Over Serf, each of its two round trips takes one gossip interval, or two if a message is lost.
"""
_LAPSED_QUERY_EVERY_S = 20.0
"""The interval between Serf attempts after the grace period has expired.

A failed attempt takes about five queries, so a dozen such roles use a seventh of Serf's capacity.
"""


class PolityReplaced(NoQuorum):
    """This node has joined a different cluster, for example after a rescue.

    `tenure` is the role's state in that cluster.
    """

    def __init__(self, voter_list: VoterList, tenure: Tenure) -> None:
        super().__init__("this node now belongs to a different cluster")
        self.voter_list = voter_list
        self.tenure = tenure


class Renewer:
    """Renews one role immediately, and then every `check_s` seconds until it is stopped.

    `on_answer` receives the start time of each query and the resulting tenure or error. Each query first
    acquires `limiter`, and is sent only if `goes_on` returns True.

    A role has *lapsed* if its work continues after the grace period, for example because it is pinned.
    Renewing is then no longer urgent.
    """

    def __init__(
        self,
        held: HeldRole,
        on_answer: Callable[[float, Tenure | PolityError], None],
        stop: Stop,
        *,
        took_s: float,
        limiter: AbstractContextManager[object] | None = None,
        goes_on: Callable[[], bool] = lambda: True,
    ) -> None:
        self._goes_on = goes_on
        self._limiter = limiter or nullcontext()
        self._held = held
        self._on_answer = on_answer
        self._stopped = Stop(stop)
        self._wake_early = Stop(self._stopped)
        self._asked_s = held.confirmed_s
        self._confirmed_s = held.confirmed_s
        self._next_query_s = -inf
        """When a lapsed role may use Serf again."""
        self._took_s = took_s
        """How long the last confirmation took."""

    def stop(self) -> None:
        self._stopped.set()

    def hurry(self) -> None:
        """Ask again without waiting for the next check."""
        self._wake_early.set()

    def run(self) -> None:
        while not self._stopped.is_set():
            self._wake_early = Stop(self._stopped)
            self._asked_s = boottime_s()
            try:
                with self._limiter:
                    if self._stopped.is_set() or not self._goes_on():
                        return
                    tenure = self._ask()
                delay_s = self._delay_after_answer_s()
                self._on_answer(self._asked_s, tenure)
            except PolityError as error:
                delay_s = self._delay_after_error_s()
                if not self._stopped.is_set():
                    self._on_answer(self._asked_s, error)
            # Count from when the query was sent, because a slow reply leaves little of the grace period.
            next_s = self._asked_s + delay_s
            self._stopped.wait(min(_MIN_DELAY_S, next_s - boottime_s()))
            self._wake_early.wait(next_s - boottime_s())

    def _ask(self) -> Tenure:
        """Renew the lease, and return the tenure that a quorum then reports. Raises PolityError."""
        held = self._held
        bounds = held.spec.bounds
        limit_s = min(QUERY_TIMEOUT_S, max(_MIN_TIMEOUT_S, bounds.grace_s / 2))
        # Let other holders on this node go first, while the grace period has room for two confirmations.
        wait_until_s = self._confirmed_s + min(bounds.slack_s, bounds.grace_s - 2 * self._took_s)
        with (
            held.session(limit_s, self._stopped) as session,
            held.admitted(session, bounds.grace_s / 3, wait_until_s - boottime_s()),
        ):
            may_use_serf = True
            if self._has_lapsed():
                self._check_cluster_id(session, limit_s)
                may_use_serf = self._claim_serf_query(session)
            self._asked_s = boottime_s()
            with nullcontext() if may_use_serf else avoiding_serf(session):
                tenure = held.confirm(session, Deadline(limit_s))
        self._confirmed_s = self._asked_s
        self._took_s = boottime_s() - self._asked_s
        self._next_query_s = -inf
        return tenure

    def _has_lapsed(self) -> bool:
        return boottime_s() > self._confirmed_s + self._held.spec.bounds.grace_s

    def _check_cluster_id(self, session: Session, limit_s: float) -> None:
        """Raise PolityReplaced, or another error, if this node has left the cluster that granted the role."""
        voter_list = own_voter.voter_list(session)
        if voter_list is None or voter_list.polity == self._held.voter_list.polity:
            return
        with self._held._replace(voter_list=voter_list).session(limit_s, self._stopped) as other:
            tenure = other.tenure_of(self._held.spec.role, deadline=Deadline(limit_s))
        raise PolityReplaced(voter_list, tenure)

    def _claim_serf_query(self, session: Session) -> bool:
        """Return whether the rate limit allows a Serf query. If not, raises NoQuorum without an agent.

        A partitioned node would otherwise queue its queries, and flood the cluster when it reconnects.
        """
        voter_list = self._held.client.newest(self._held.voter_list)
        nodes = alive_nodes(session)
        alive = {entry.voter for entry in voter_list.voters if entry.node in nodes}
        if voter_list.is_quorum(alive) and boottime_s() >= self._next_query_s:
            self._next_query_s = boottime_s() + _LAPSED_QUERY_EVERY_S
            return True
        if not session.has_agent:
            raise NoQuorum(f"cannot reach a quorum of voters; Serf shows {len(alive)} voters alive")
        return False

    def _delay_after_answer_s(self) -> float:
        """Return the delay until the next query. It grows after a slow reply, to limit the load on Serf."""
        bounds = self._held.spec.bounds
        if self._took_s < GOSSIP_TICK_S:
            return bounds.check_s
        return max(bounds.check_s, bounds.given_lease_s / 4)

    def _delay_after_error_s(self) -> float:
        """Return the delay until the next query, so that several fit into the remaining grace period."""
        if self._has_lapsed():
            return QUERY_TIMEOUT_S
        bounds = self._held.spec.bounds
        return min(bounds.check_s, bounds.grace_s / 6)
