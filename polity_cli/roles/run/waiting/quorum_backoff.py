"""Delays the retries of a waiting process while no quorum answers.

The delay doubles with each failure, so that many waiters do not overload the remaining voters. It ends early
when a voter or this node's `polity agent` comes back.
"""

from math import inf

from polity_cli.core.client.session import Session
from polity_cli.roles.run.spec import RunSpec
from polity_cli.roles.run.waiting.seats import LONGEST_SLEEP_S, POLL_S, Seats
from polity_cli.serf.member_status import MemberStatus
from polity_cli.system.clock import backoff_s, monotonic
from polity_cli.system.log import logger

_MAX_DELAY_S = 60.0
"""The maximum delay between attempts without a quorum. It is long because queries pile up at hooks."""
_MAX_DELAY_WITH_AGENT_S = 15.0
"""The maximum delay on a node that runs `polity agent`, where queries do not pile up."""
_NODES_PER_DELAY_STEP = 10
"""If the queue is unknown, every node may have a competing run.

The maximum delay is then multiplied by the number of nodes divided by this.
"""


class QuorumBackoff:
    """Tracks consecutive failures. The delay's upper limit is never below the usual `query_interval_s`."""

    def __init__(self, query_interval_s: float) -> None:
        self._query_interval_s = query_interval_s
        self._failed_s = -inf
        """During a back-off: the time of the last failure to reach a quorum."""
        self.failures = 0
        """The number of consecutive attempts that reached no quorum."""
        self._reachable: tuple[frozenset[str], bool] | None = None
        """While backing off: the voters that Serf shows alive, and whether this node has an agent."""

    def note_failure(self) -> None:
        self.failures += 1
        self._failed_s = monotonic()
        self._reachable = None

    def next_check_s(self, session: Session, spec: RunSpec, seats: Seats, jitter: float) -> float | None:
        """Return when to call this again, by `monotonic`, or None if the process should retry now."""
        if self._failed_s == -inf:
            return None
        has_agent = session.has_agent
        alive = [node for node in session.members() if node.status == MemberStatus.ALIVE]
        voters = frozenset(node.name for node in alive if node.votes)
        earlier_voters, had_agent = self._reachable or (voters, has_agent)
        self._reachable = (voters, has_agent)
        is_voter_back = bool(voters - earlier_voters)
        if has_agent and not had_agent:
            self.failures = 0  # the other agents may be starting too
        seats.update_position(session)
        contention = (
            seats.delay_factor if seats.has_position else max(1.0, len(alive) / _NODES_PER_DELAY_STEP)
        )
        until_s = self._failed_s + jitter * self._backoff_s(spec, seats, contention, has_agent=has_agent)
        if not self.failures or is_voter_back or monotonic() >= until_s:
            why = (
                "a voter or `polity agent` is reachable again"
                if monotonic() < until_s
                else "the retry delay has passed"
            )
            logger.debug(
                "%s: retrying after %d attempts without a quorum, because %s",
                spec.role,
                self.failures,
                why,
            )
            self._failed_s = -inf
            return None
        return min(until_s, monotonic() + min(POLL_S * contention, LONGEST_SLEEP_S))

    def _backoff_s(self, spec: RunSpec, seats: Seats, contention: float, *, has_agent: bool) -> float:
        """Return the current retry delay. `contention` grows with the number of competing runs."""
        bounds = spec.bounds
        longest_s = _MAX_DELAY_S
        if has_agent:
            uncontended_s = min(max(self._query_interval_s, bounds.lease_s), _MAX_DELAY_WITH_AGENT_S)
            longest_s = min(contention * uncontended_s, longest_s)
        return backoff_s(self.failures, bounds.check_s * seats.delay_factor, longest_s)
