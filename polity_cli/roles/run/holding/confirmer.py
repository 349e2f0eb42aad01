"""Renews the leases of all roles that this process holds, using one heartbeat thread.

A confirmation sends the same heartbeat (see `core/voter/heartbeats.py`) twice, and a quorum must accept both.
As in `run/handover.py`, the first records the lease, and the second proves that no later tenure had been
chosen by then. A heartbeat cannot report that a role is lost. A role therefore also gets a `Renewer`, which
uses full queries, while its heartbeats fail or after a later term has been seen.

A renewer is expensive: each voter commits to disk, and every node may have to relay Serf queries. Whether a
late heartbeat starts one depends on the cause:

- If `polity agent` reports broken connections to a quorum, the renewer starts early.
- If the agent itself does not respond, it may be hung. The renewer starts while the grace period still leaves
  enough time to retry Serf queries.
- If the voters are only slow, no renewer starts, because voters handle heartbeats before anything else.
"""

import threading
from collections import defaultdict
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from functools import partial
from math import inf

from polity_cli.core.client.client import Client
from polity_cli.core.client.follow import Follower
from polity_cli.core.client.heartbeats import SentHeartbeat
from polity_cli.core.consensus.messages import MAX_HEARTBEAT_LEASE_S, MAX_LEASES_PER_HEARTBEAT, RunningLease
from polity_cli.core.consensus.tenure import Tenure, is_joint_epoch
from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.core.transport.agent_link import HEARTBEAT_S
from polity_cli.errors import PolityError
from polity_cli.roles.run.held_role import HeldRole
from polity_cli.roles.run.holding.renewer import Renewer
from polity_cli.roles.run.spec import Bounds
from polity_cli.system.clock import backoff_s, boottime_s
from polity_cli.system.forks import after_fork
from polity_cli.system.log import logger
from polity_cli.system.stop import Stop

_SUBSCRIBE_AFTER_S = 0.02
"""The delay before subscribing to a role's changes, so that short holds avoid the cost of a subscription."""
_MAX_RETRY_DELAY_S = 5.0
"""The maximum delay between failed heartbeats. More of them would only burden slow voters."""
_TICK_S = 0.05
"""How often to check for role changes and overdue roles while a heartbeat is unanswered."""
_SERF_CONFIRMATION_S = 2.0
"""Enough time for a confirmation through Serf, even if one query is lost."""
_MAX_CONCURRENT_RENEWALS = 16
"""The limit on concurrent renewals.

All roles of a process become overdue together, and each query needs a session with about five file
descriptors.
"""
_NO_HEARTBEATS_REASON = (
    "heartbeats require `polity agent`, no voter change in progress, and a lease of at most "
    f"{MAX_HEARTBEAT_LEASE_S} s"
)

type _Key = tuple[Client, str, bytes]


class Confirmer:
    """Keeps confirming one role in the background.

    `on_answer` is called from other threads with the start time of each query and the resulting tenure or
    error. Results may arrive out of order. The confirmer stops when `renews` returns False.
    """

    def __init__(
        self,
        held: HeldRole,
        on_answer: Callable[[float, Tenure | PolityError], None],
        renews: Callable[[float], bool],
    ) -> None:
        self.held = held
        self.bounds = held.spec.bounds
        self.lease = RunningLease(held.spec.role, held.node, held.tenure.term, 1000 * self.bounds.lease_s)
        self.is_started = False
        self.due_s = held.confirmed_s + self.bounds.check_s
        """The time of the next heartbeat."""
        self.late_s = self.due_s + self.bounds.wait_limit_s
        """When to start a renewer, unless a heartbeat is in flight over healthy connections."""
        self._on_answer = on_answer
        self._renews = renews
        self._confirmed_s = held.confirmed_s
        self._took_s = max(0.0, boottime_s() - held.confirmed_s)
        self._failures = 0
        self._had_heartbeat = False
        self._stopped = Stop()
        self._renewer: Renewer | None = None
        self._limiter: threading.Semaphore | None = None

    def start(self) -> None:
        """Add the role to this process's heartbeat thread. Raises RuntimeError if that cannot be started."""
        with _lock:
            is_new = self._key not in _heartbeat_threads
            if is_new:
                _heartbeat_threads[self._key] = _HeartbeatThread(self._key)
            thread = _heartbeat_threads[self._key]
            self._limiter = thread.limiters[self.bounds]
            thread.roles = (*thread.roles, self)
            thread.changed.set()
        # Start the thread outside the lock: gevent switches greenlets here, and may not have patched the
        # lock.
        if is_new:
            try:
                self.held.client.dialer.start_thread("polity confirmer", thread.run)
            except BaseException:
                with _lock:
                    thread.roles = ()
                    thread.unregister()  # a role that was added in the meantime will lose its lease
                raise
        self.is_started = True

    def stop(self) -> None:
        self._stopped.set()
        with _lock:
            thread = _heartbeat_threads.get(self._key)
            if thread is not None and self in thread.roles:
                thread.roles = tuple(role for role in thread.roles if role is not self)
                thread.changed.set()

    def hurry(self) -> None:
        """Confirm the role now instead of at its scheduled time. Any thread may call this."""
        self.due_s = boottime_s()
        if renewer := self._renewer:
            renewer.hurry()
        with _lock:
            if thread := _heartbeat_threads.get(self._key):
                thread.changed.set()

    @property
    def _key(self) -> _Key:
        return self.held.client, self.held.node, self.held.voter_list.polity

    def goes_on(self) -> bool:
        """Return whether to renew once more. This asks the holder, because a stuck one cannot call `stop`."""
        if not self._renews(boottime_s()):
            self.stop()
        return not self._stopped.is_set()

    @property
    def has_renewer(self) -> bool:
        return self._renewer is not None

    def late_on_healthy_paths_s(self, agent_heard_s: float) -> float:
        """Return when to start a renewer if the agent sends nothing after `agent_heard_s`."""
        bounds = self.bounds
        agent_missed_s = agent_heard_s + max(2 * HEARTBEAT_S, bounds.wait_limit_s)
        # Reserve most of the time for Serf, which can lose one query in five just after nodes have failed.
        for_serf_s = max(_SERF_CONFIRMATION_S, 2 * (bounds.grace_s - bounds.heartbeat_s) / 3)
        last_chance_s = self._confirmed_s + bounds.grace_s - for_serf_s
        return max(self.late_s, agent_missed_s, last_chance_s)

    def late_between_heartbeats_s(self) -> float:
        """Return when to start a renewer while no heartbeat is in flight. Only failures count."""
        return self.late_s if self._failures else inf

    def on_heartbeats_accepted(self, asked_s: float) -> None:
        """Record that a quorum accepted both heartbeats as of `asked_s`, and schedule the next pair."""
        if self._renewer is not None:
            logger.debug(
                "%s: no longer renewing the lease on disk, because a quorum accepts its heartbeats",
                self.lease.role,
            )
            self._renewer.stop()
        self._renewer = None
        self._failures = 0
        self._had_heartbeat = True
        self._confirmed_s = asked_s
        # Align to multiples of the interval, so that all roles of a node share messages and wake-ups.
        self.due_s = (asked_s // self.bounds.heartbeat_s + 1) * self.bounds.heartbeat_s
        self.late_s = self.due_s + self.bounds.wait_limit_s
        self._on_answer(asked_s, self.held.tenure)

    def on_failure(self, *, is_answered: bool) -> None:
        """Schedule a retry after a failed heartbeat. `is_answered` is True if a quorum replied."""
        self._failures += 1
        longest_s = min(self._max_retry_delay_s(is_answered), _MAX_RETRY_DELAY_S)
        self.due_s = boottime_s() + backoff_s(self._failures, self.bounds.wait_limit_s / 4, longest_s)

    def _max_retry_delay_s(self, is_answered: bool) -> float:
        if boottime_s() < self._confirmed_s + self.bounds.grace_s:
            # Renewers do not scale to hundreds of roles, so heartbeats must resume within the grace period.
            return self.bounds.wait_limit_s
        if is_answered or self._had_heartbeat:
            # These voters support heartbeats. The first one only registers the lease, so the next must follow
            # before that registration expires.
            return self.bounds.heartbeat_s
        return inf

    def ask_now(self, why: str) -> None:
        """Have a renewer query a quorum immediately, starting one if necessary."""
        if self._renewer is not None:
            self._renewer.hurry()
            return
        logger.debug("%s: renewing the lease on the voters' disks, because %s", self.lease.role, why)
        held = self.held._replace(confirmed_s=self._confirmed_s)
        renewer = Renewer(
            held,
            self._on_answer,
            self._stopped,
            took_s=self._took_s,
            limiter=self._limiter,
            goes_on=self.goes_on,
        )
        self.late_s = boottime_s() + self.bounds.wait_limit_s
        with suppress(RuntimeError):  # This user's thread limit has been reached.
            self.held.client.dialer.start_thread("polity renewer", renewer.run)
            self._renewer = renewer
            self.late_s = inf


class _HeartbeatThread:
    """Sends heartbeats for the roles of one client, node and cluster, and exits when none are left."""

    def __init__(self, key: _Key) -> None:
        self._key = key
        self._client, self._node, _ = key
        self._sender = self._client.heartbeat_sender(self._node)
        self._followed: set[Confirmer] = set()
        self._has_seen_agent = False
        self._agent_heard_s = -inf
        self.roles: tuple[Confirmer, ...] = ()
        self.limiters: dict[Bounds, threading.Semaphore] = defaultdict(
            partial(threading.Semaphore, _MAX_CONCURRENT_RENEWALS)
        )
        """One semaphore per `Bounds`, so that short leases never queue behind long leases' slow queries."""
        self.changed = Stop()
        """Set when `roles` changes."""

    def run(self) -> None:
        try:
            with closing(self._client.follow(self._node, (), Stop())) as follower, closing(self._sender):
                while roles := self._take_roles():
                    self._step(roles, follower)
        finally:
            with _lock:
                self.unregister()  # matters only after a bug; the leases then expire

    def unregister(self) -> None:
        if _heartbeat_threads.get(self._key) is self:
            del _heartbeat_threads[self._key]

    def _take_roles(self) -> tuple[Confirmer, ...]:
        """Return the roles for the next step. If there are none, a later role gets a new thread."""
        with _lock:
            self.changed = Stop()
            if not self.roles:
                self.unregister()
            return self.roles

    def _step(self, roles: Sequence[Confirmer], follower: Follower) -> None:
        """Confirm the roles that are due, and sleep until there is more to do."""
        now_s = boottime_s()
        due = [role for role in roles if role.due_s <= now_s]
        if due:
            self._confirm(due[:MAX_LEASES_PER_HEARTBEAT], follower)
        late_s = self._renew_overdue_roles(
            Confirmer.late_between_heartbeats_s, "its heartbeats are not accepted by a quorum"
        )
        follow_s = self._update_subscriptions(roles, follower)
        heartbeat_s = min(role.due_s for role in roles)
        self._wait_for_notifications(follower, min(late_s, follow_s, heartbeat_s) - boottime_s())

    def _wait_for_notifications(self, follower: Follower, timeout_s: float) -> None:
        """Wait for change notifications, and query a quorum about each role that has a later term."""
        terms = follower.wait(timeout_s, stop=self.changed)
        if not terms:
            return
        for role in self.roles:
            term = terms.get(role.lease.role, 0)
            if term > role.lease.term:
                role.ask_now(f"a later term, {term}, was announced")

    def _update_subscriptions(self, roles: Sequence[Confirmer], follower: Follower) -> float:
        """Subscribe to the roles that have been held long enough. Return when the next one is due."""
        from_s = {role: role.held.confirmed_s + _SUBSCRIBE_AFTER_S for role in roles}
        now_s = boottime_s()
        wanted = {role for role in roles if from_s[role] <= now_s}
        if wanted != self._followed:
            for role in self._followed - wanted:
                follower.discard(role.lease.role)
            # Add all of them again, because a released role may have the same name as one that is still held.
            for role in roles:
                if role in wanted:
                    follower.add(role.lease.role)
            self._followed = wanted
        return min((at_s for at_s in from_s.values() if at_s > now_s), default=inf)

    def _renew_overdue_roles(self, late_s: Callable[[Confirmer], float], why: str) -> float:
        """Start a renewer for each overdue role. Return when the next role becomes overdue."""
        now_s = boottime_s()
        for role in self.roles:
            if late_s(role) <= now_s:
                role.ask_now(why)
        return min(map(late_s, self.roles), default=inf)

    def _renew_overdue_during(self, heartbeat: SentHeartbeat) -> float:
        """Call `_renew_overdue_roles` with deadlines that reflect the agent's reports on this heartbeat."""
        if heartbeat.expects_quorum:
            return self._renew_overdue_roles(
                lambda role: role.late_on_healthy_paths_s(self._agent_heard_s),
                "the local `polity agent` is not responding",
            )
        why = f"its heartbeats do not reach a quorum; suspect connections: {sorted(heartbeat.doubted)}"
        return self._renew_overdue_roles(lambda role: role.late_s, why)

    def _confirm(self, due: Sequence[Confirmer], follower: Follower) -> None:
        """Send the two heartbeats of a confirmation, and report the result to each role."""
        self._has_seen_agent |= follower.has_agent
        voter_list = self._client.newest(due[0].held.voter_list)
        renewed = [role for role in due if self._can_send_heartbeats(role, voter_list)]
        for role in due:
            if role not in renewed and not role.has_renewer:
                role.ask_now(_NO_HEARTBEATS_REASON)
        asked_s = boottime_s()
        is_answered = False
        for _ in range(2):
            renewed = [role for role in renewed if role.goes_on()]
            if not renewed:
                break
            heartbeat = self._sender.send(voter_list, [role.lease for role in renewed])
            kept = set(self._await(heartbeat, asked_s, follower))
            is_answered = heartbeat.has_quorum
            renewed = [role for role in renewed if role.lease in kept]
        for role in due:
            if role in renewed:
                role.on_heartbeats_accepted(asked_s)
            else:
                role.on_failure(is_answered=is_answered)

    def _can_send_heartbeats(self, role: Confirmer, voter_list: VoterList) -> bool:
        if not self._has_seen_agent or is_joint_epoch(voter_list.epoch):
            return False
        return role.bounds.lease_s <= MAX_HEARTBEAT_LEASE_S

    def _await(self, heartbeat: SentHeartbeat, asked_s: float, follower: Follower) -> list[RunningLease]:
        """Wait for the replies to a heartbeat, and return the leases that a quorum accepted."""
        while heartbeat.silent and len(heartbeat.kept()) < len(heartbeat.message.leases):
            roles = self.roles
            if not roles:
                break
            left_s = asked_s + _heartbeat_timeout_s(heartbeat, roles) - boottime_s()
            if left_s <= 0:
                break
            if boottime_s() >= asked_s + _TICK_S:
                self._wait_for_notifications(follower, 0)
            late_in_s = self._renew_overdue_during(heartbeat) - boottime_s()
            timeout_s = max(0.0, min(left_s, late_in_s, _TICK_S))
            if self._sender.listen(heartbeat, timeout_s):
                self._agent_heard_s = boottime_s()
        return heartbeat.kept()


def _heartbeat_timeout_s(heartbeat: SentHeartbeat, roles: Sequence[Confirmer]) -> float:
    """Return how long to wait for the replies to a heartbeat, based on the shortest grace period."""
    bounds = min((role.bounds for role in roles), key=lambda bounds: bounds.grace_s)
    if heartbeat.has_quorum:
        # A late reply could still confirm some leases, but the other roles must not wait for it.
        return bounds.wait_limit_s / 2
    # After packet loss, a new heartbeat would only queue behind this one.
    return 2 * bounds.grace_s / 3


def _forget_heartbeat_threads() -> None:
    global _lock
    _lock = threading.Lock()  # the old lock may be held by a thread that does not exist in the child
    _heartbeat_threads.clear()


_lock = threading.Lock()
_heartbeat_threads: dict[_Key, _HeartbeatThread] = {}
after_fork(_forget_heartbeat_threads)
