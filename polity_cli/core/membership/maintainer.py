"""Runs the agent's membership loops, which reconnect to missing voters and update the voter list.

A voter is *replaceable* (`Node.auto`) if it was started with `polity agent --vote`, so that a spare may take
its place. All others are *permanent*.
"""

import threading
from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from enum import Enum, auto
from math import inf

from polity_cli.core.client.client import Client
from polity_cli.core.client.connect import SERF_LIMIT_S
from polity_cli.core.client.large_groups import all_await_cluster
from polity_cli.core.client.presumed_spares import presumed_spares
from polity_cli.core.client.session import Session
from polity_cli.core.config.duration import DEFAULT_TIMEOUT_S
from polity_cli.core.config.settings import Settings
from polity_cli.core.membership.auto_bootstrap import bootstrap_if_planned
from polity_cli.core.membership.observation import ask_about_unknown_voters, observe
from polity_cli.core.membership.policy import REPLACE_AFTER_S, failures_tolerated, nodes_of
from polity_cli.core.membership.reconcile import is_due, reconcile, try_lock
from polity_cli.core.membership.rejoin import RETRY_S, Rejoiner
from polity_cli.core.membership.voter_watch import VoterWatch
from polity_cli.core.operations.bootstrap import known_record
from polity_cli.core.operations.voter_list import fetch_voter_list, is_voter, reread_voter_list
from polity_cli.core.transport.direct import MEMBERS_CACHE_S
from polity_cli.core.transport.port import Node
from polity_cli.core.transport.spares import NO_CLUSTER, has_live_quorum
from polity_cli.core.voter.identity import Identity
from polity_cli.errors import NoQuorum, NotFounded, PolityError, SerfUnreachable
from polity_cli.system.clock import Deadline, backoff_s, time, uniform
from polity_cli.system.log import logger, occurrence
from polity_cli.system.stop import Stop, Wakeup

_REPEAT_S = MEMBERS_CACHE_S
"""The first delay before a check is repeated. An earlier check would see the same members."""
_REWRITE_ADDRESSES_S = 120.0
"""How soon the voters' addresses are saved again if that has failed, for example on a full disk."""


class _CheckReason(Enum):
    """Why the voter list is checked."""

    REGULAR = auto()
    NEW_MEMBERS = auto()
    REPLACEMENT = auto()
    """A voter has been absent for long enough to be replaced."""
    REPEAT = auto()
    """The previous check has left something to do, or may have seen cached members."""


class _ListState(Enum):
    """What the agent knows about the voter list in its ledger."""

    UNVERIFIED = auto()
    """The node may have missed a change, while its agent was stopped or could not reach a quorum."""
    MISSING = auto()
    """There is none. The next one comes straight from other nodes, and needs no roll call."""
    CURRENT = auto()


class _CheckSchedule:
    """Times the checks of the voter list. Other threads may call only the methods that begin with `on_`."""

    def __init__(self, interval_s: float, stop: Stop) -> None:
        self._stop = stop
        self._wakeup = Wakeup()
        self._has_new_members = threading.Event()
        self._timers: dict[_CheckReason, Deadline] = {}
        """The pending REPLACEMENT and REPEAT."""
        self._repeats = 0
        self.on_reload(interval_s)

    def on_reload(self, interval_s: float) -> None:
        """Start a new interval. 0 disables all checks."""
        self._interval_s = interval_s
        self._regular = self._next_regular()
        self._wakeup.wake()

    def on_new_members(self) -> None:
        self._has_new_members.set()
        self._wakeup.wake()

    def expect_replacement(self, seconds: float) -> None:
        self._timers[_CheckReason.REPLACEMENT] = Deadline(seconds)

    def repeat(self) -> None:
        """Check again, after a delay that grows until `settle` is called or the members change."""
        self._repeats += 1
        longest_s = self._interval_s or _REPEAT_S
        self._timers[_CheckReason.REPEAT] = Deadline(backoff_s(self._repeats, _REPEAT_S, longest_s))

    def settle(self) -> None:
        self._repeats = 0
        self._timers.pop(_CheckReason.REPEAT, None)

    def checks(self) -> Iterator[set[_CheckReason]]:
        """Yield the reasons for each check when it is due, until the agent stops."""
        with self._stop.waking(self._wakeup.wake):
            while not self._stop.is_set():
                if not self._interval_s:
                    self._wakeup.sleep(inf)
                elif reasons := self._take_due():
                    yield reasons
                else:
                    self._wakeup.sleep(min(due.left_s() for due in (self._regular, *self._timers.values())))

    def _take_due(self) -> set[_CheckReason]:
        reasons = {reason for reason, due in self._timers.items() if not due.left_s()}
        for reason in reasons:
            del self._timers[reason]
        if not self._regular.left_s():
            self._regular = self._next_regular()
            reasons.add(_CheckReason.REGULAR)
        if self._has_new_members.is_set():
            self._has_new_members.clear()
            self._repeats = 0
            reasons.add(_CheckReason.NEW_MEMBERS)
        return reasons

    def _next_regular(self) -> Deadline:
        # The jitter keeps agents that were started together from querying at the same time.
        return Deadline((self._interval_s or _REPEAT_S) * uniform(0.75, 1.25))


class MembershipMaintainer:
    """Reconnects to missing voters and updates the voter list, in two loops that each need a thread.

    `on_votes` is called at each check with whether this node is a voter. `voter_watch` needs a third thread.
    """

    def __init__(
        self, settings: Settings, client: Client, stopping: Stop, on_votes: Callable[[bool], None]
    ) -> None:
        self._settings = settings
        self._client = client
        self._stopping = stopping
        self._on_votes = on_votes
        self._rejoin_wakeup = Wakeup()
        self._schedule = _CheckSchedule(settings.reconcile.tend_every_s, stopping)
        self.voter_watch = VoterWatch(client, self._schedule.on_new_members)
        self._lock: int | None = None
        self._has_replaceable = False
        self._list_state = _ListState.UNVERIFIED
        self._is_at_risk = False
        self._settled_members: set[Node] = set()
        """The members for which the latest check has left nothing to do."""

    def on_reload(self, settings: Settings) -> None:
        self._settings = settings
        self._schedule.on_reload(settings.reconcile.tend_every_s)
        self._rejoin_wakeup.wake()

    def on_new_members(self) -> None:
        self._schedule.on_new_members()
        self._rejoin_wakeup.wake()

    @property
    def _reconcile_every_s(self) -> float:
        return self._settings.reconcile.tend_every_s

    def _wait_until_enabled(self) -> bool:
        """Wait while automatic voter list updates are disabled. Returns False if the agent is stopping."""
        with self._stopping.waking(self._rejoin_wakeup.wake):
            while not self._stopping.is_set() and not self._reconcile_every_s:
                self._rejoin_wakeup.sleep(inf)
        return not self._stopping.is_set()

    def reconnect_absent_voters(self) -> None:
        """Reconnect to absent voters whenever Serf's members or the voter list change."""
        settings = self._settings
        failures = 0
        while self._wait_until_enabled():
            try:
                with (
                    self._client.dialer.serf(self._settings, SERF_LIMIT_S) as serf,
                    closing(Rejoiner(serf, settings.state_dir, settings.namespace)) as rejoiner,
                ):
                    while not self._stopping.is_set() and self._reconcile_every_s:
                        is_waiting = not rejoiner.try_lock() or rejoiner.reconnect_absent()
                        self._rejoin_wakeup.sleep(RETRY_S if is_waiting else _REWRITE_ADDRESSES_S)
            except (PolityError, OSError) as error:
                if not isinstance(error, SerfUnreachable):  # the voter logs that Serf is unreachable
                    failures += 1
                    logger.warning(
                        "cannot reconnect to missing voters: %s", error, extra=occurrence(failures)
                    )
                self._stopping.wait(RETRY_S)

    def reconcile_voter_list(self) -> None:
        """Keep the voter list up to date, unless this node is a non-voter or a spare.

        A cluster of permanent voters is checked at regular intervals. Replaceable nodes can come and go
        faster than that, so with them, each change in Serf's member list starts a check too.
        """
        failures = 0
        for reasons in self._schedule.checks():
            try:
                with self._client.session(self._stopping) as session:
                    is_settled = self._check_unless_settled(session, reasons)
                failures = 0
            except PolityError as error:
                is_settled = False
                self._settled_members = set()
                failures += 1
                times = "" if failures == 1 else f" ({failures} failures in a row)"
                hint = f". {error.hint}" if error.hint else ""
                logger.warning(
                    "cannot update the voter list%s: %s%s", times, error, hint, extra=occurrence(failures)
                )
            # A session may have cached the members before they changed, so always look a second time.
            if _CheckReason.NEW_MEMBERS in reasons or (self._has_replaceable and not is_settled):
                self._schedule.repeat()
            else:
                self._schedule.settle()

    def _check_unless_settled(self, session: Session, reasons: set[_CheckReason]) -> bool:
        members = set(session.members())
        if reasons == {_CheckReason.REPEAT} and members == self._settled_members:
            return True
        is_settled = self._check(session, is_regular=_CheckReason.REGULAR in reasons)
        self._settled_members = members if is_settled else set()
        return is_settled

    def _check(self, session: Session, *, is_regular: bool) -> bool:
        """Check the voter list once. Returns False if a change is still due. Raises PolityError."""
        settings = self._settings
        self._has_replaceable = any(node.auto for node in session.members())
        if not is_regular and not self._has_replaceable:
            return True
        self._lock = self._lock or try_lock(session, settings.state_dir)
        if is_regular:
            # Record each change as it happens. Otherwise a new host name now and a new network interface at
            # the next boot would together look like a cloned machine.
            Identity(settings.state_dir, settings.namespace, session.node).follow()
        try:
            self._refresh_voter_list(session)
            votes = is_voter(session)
            self._on_votes(votes)
            # Before the bootstrap, every check would query every node.
            if not votes or (not is_regular and known_record(session) is None):
                return True
            if _is_spare_without_quorum(session):
                return True  # no change can succeed, and every spare would ask the surviving voters
            if known_record(session) is None and all_await_cluster(session.members()):
                return True  # `Bootstrapper` asks them, from one node at a time
            if self._has_replaceable:
                ask_about_unknown_voters(session, settings.state_dir)
            reconcile(
                session,
                settings.reconcile,
                state_dir=settings.state_dir,
                wait=self._stopping.wait,
                health=self.voter_watch.health,
            )
        except NotFounded:
            if voter_list := bootstrap_if_planned(session, deadline=Deadline(DEFAULT_TIMEOUT_S)):
                logger.info("bootstrapped the cluster with %d voters", len(voter_list.voters))
            return True
        return self._review_fault_tolerance(session)

    def _refresh_voter_list(self, session: Session) -> None:
        """Fetch the voter list if this node may have missed a change. A replaced voter is not notified."""
        members = session.members()
        stored = known_record(session)
        if stored is None:
            self._list_state = _ListState.MISSING
            # The tags show whether there is a list to fetch, except in a cluster of permanent voters.
            is_replaceable = any(node.auto for node in members if node.name == session.node)
            is_outdated = is_replaceable and any(
                node.is_live_voter and node.auto != NO_CLUSTER for node in members
            )
        elif self._list_state is _ListState.UNVERIFIED or not has_live_quorum(members, stored):
            self._list_state = _ListState.UNVERIFIED
            is_outdated = self._has_replaceable
        else:
            self._list_state = _ListState.CURRENT
            is_outdated = False
        if is_outdated:
            with suppress(NoQuorum):  # this node is alone
                fetch_voter_list(session, Deadline(DEFAULT_TIMEOUT_S))
                has_quorum = has_live_quorum(members, session.voter_list())
                self._list_state = _ListState.CURRENT if has_quorum else _ListState.UNVERIFIED

    def _review_fault_tolerance(self, session: Session) -> bool:
        """Log the fault tolerance, and schedule the next replacement. Returns False if a change is due."""
        voter_list = reread_voter_list(session)
        facts = observe(session, voter_list, self._settings.state_dir, time(), self.voter_watch.health)
        absent = sorted(nodes_of(facts.voters) & facts.absent.keys())
        is_at_risk = bool(absent or facts.unable) and failures_tolerated(facts.voters, facts.responding) == 0
        if is_at_risk and not self._is_at_risk:
            causes = [f"Serf does not show {', '.join(absent)} alive"] if absent else []
            causes += [f"{node} cannot vote" for node in sorted(facts.unable.keys() - absent)]
            logger.warning(
                "no more voters may fail: %d of %d are needed, and %s. Before you stop another node, "
                "wait for `polity voters --ready --wait`",
                facts.voters.q,
                facts.voters.n,
                ", and ".join(causes),
            )
        self._is_at_risk = is_at_risk
        left_s = [
            REPLACE_AFTER_S - facts.absent[node].seconds for node in absent if node in facts.replaceable
        ]
        self._schedule.expect_replacement(min((seconds for seconds in left_s if seconds > 0), default=inf))
        return not is_due(voter_list, facts, self._settings.reconcile)


def _is_spare_without_quorum(session: Session) -> bool:
    """Return whether this node is a spare of a large cluster that has no live quorum."""
    members = session.members()
    voter_list = known_record(session)
    if voter_list is None or has_live_quorum(members, voter_list):
        return False
    return session.node in presumed_spares(members, voter_list)
