"""Runs the agent's membership loops, which reconnect to missing voters and update the voter list.

In identifiers, the voter list is the `electorate`. A voter is *replaceable* (`Node.auto`) if it was started
with `polity agent --vote`, so that a spare may take its place. All others are *permanent*.
"""

import threading
from collections.abc import Callable
from contextlib import closing, suppress
from math import inf

from polity_cli.client.client import Client
from polity_cli.client.connect import SERF_LIMIT_S
from polity_cli.client.electorate import fetch_electorate, is_voter, reread_electorate
from polity_cli.client.founding import known_record
from polity_cli.client.session import Session
from polity_cli.config.duration import DEFAULT_TIMEOUT_S
from polity_cli.config.settings import Settings
from polity_cli.errors import NoQuorum, NotFounded, PolityError, SerfUnreachable
from polity_cli.membership.auto_bootstrap import found_if_planned
from polity_cli.membership.observation import ask_about_unknown_voters, observe
from polity_cli.membership.policy import REPLACE_AFTER_S, failures_tolerated, nodes_of
from polity_cli.membership.reconcile import is_due, reconcile, try_lock
from polity_cli.membership.rejoin import RETRY_S, Rejoiner
from polity_cli.system.clock import Deadline, backoff_s, time, uniform
from polity_cli.system.log import logger, occurrence
from polity_cli.system.stop import Stop
from polity_cli.transport.direct import MEMBERS_CACHE_S
from polity_cli.transport.port import Node
from polity_cli.transport.spares import NO_CLUSTER, has_live_quorum
from polity_cli.voter.identity import Identity

_REPEAT_S = MEMBERS_CACHE_S
"""The first delay before a check is repeated. An earlier check would see the same members."""
_REWRITE_ADDRESSES_S = 120.0
"""How soon the voters' addresses are saved again if that has failed, for example on a full disk."""


class MembershipMaintainer:
    """Reconnects to missing voters and updates the voter list, in two loops that each need a thread.

    `on_votes` is called at each check with whether this node is a voter.
    """

    def __init__(
        self, settings: Settings, client: Client, stopping: Stop, on_votes: Callable[[bool], None]
    ) -> None:
        self._settings = settings
        self._client = client
        self._stopping = stopping
        self._on_votes = on_votes
        self._members_changed = threading.Event()
        self._reloaded = Stop(stopping)
        """Set, and then replaced, at each reload."""
        self._check_early = Stop()
        self._replacement_due = Deadline(inf)
        self._lock: int | None = None
        self._has_replaceable = False
        self._has_fetched = False
        self._is_at_risk = False
        self._settled_members: set[Node] | None = None
        """The members that the latest check saw, unless it left something to do."""

    def on_reload(self, settings: Settings) -> None:
        self._settings = settings
        reloaded = self._reloaded
        self._reloaded = Stop(self._stopping)
        reloaded.set()
        self._members_changed.set()

    def on_new_members(self) -> None:
        self._members_changed.set()
        self._check_early.set()

    @property
    def _reconcile_every_s(self) -> float:
        return self._settings.reconcile.tend_every_s

    def _wait_until_enabled(self) -> bool:
        """Wait while automatic voter list updates are disabled. Returns False if the agent is stopping."""
        while not self._stopping.is_set():
            reloaded = self._reloaded
            if self._reconcile_every_s:
                return True
            reloaded.wait()
        return False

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
                        self._members_changed.clear()
                        is_waiting = not rejoiner.try_lock() or rejoiner.reconnect_absent()
                        self._members_changed.wait(RETRY_S if is_waiting else _REWRITE_ADDRESSES_S)
            except (PolityError, OSError) as error:
                if not isinstance(error, SerfUnreachable):  # the voter logs that Serf is unreachable
                    failures += 1
                    logger.warning(
                        "cannot reconnect to missing voters: %s", error, extra=occurrence(failures)
                    )
                self._stopping.wait(RETRY_S)

    def reconcile_electorate(self) -> None:
        """Keep the voter list up to date, unless this node is a non-voter or a spare.

        A cluster of permanent voters is checked at regular intervals. Replaceable nodes can come and go
        faster than that, so with them, each change in Serf's member list starts a check too.
        """
        failures = 0
        repeats = 0
        reloaded = self._reloaded
        regular = self._next_regular_check()
        while self._wait_until_enabled():
            early = self._check_early
            repeat_s = backoff_s(repeats, _REPEAT_S, self._reconcile_every_s) if repeats else inf
            Stop(reloaded, early).wait(min(regular.left_s(), repeat_s, self._replacement_due.left_s()))
            is_regular = not regular.left_s()
            if is_regular or reloaded.is_set():
                regular = self._next_regular_check()
            if reloaded.is_set():
                reloaded = self._reloaded
                continue
            if early.is_set():
                self._check_early = Stop()
                repeats = 0
            if is_regular or early.is_set() or not self._replacement_due.left_s():
                self._settled_members = None
                self._replacement_due = Deadline(inf)
            try:
                with self._client.session(self._stopping) as session:
                    is_settled = self._check_unless_settled(session, is_regular=is_regular)
                failures = 0
            except PolityError as error:
                is_settled = False
                failures += 1
                times = "" if failures == 1 else f" ({failures} failures in a row)"
                hint = f". {error.hint}" if error.hint else ""
                logger.warning(
                    "cannot update the voter list%s: %s%s", times, error, hint, extra=occurrence(failures)
                )
            # A session may have cached the members before they changed, so always look a second time.
            repeats = repeats + 1 if early.is_set() or (self._has_replaceable and not is_settled) else 0

    def _next_regular_check(self) -> Deadline:
        # The jitter keeps agents that were started together from querying at the same time.
        return Deadline(self._reconcile_every_s * uniform(0.75, 1.25) or inf)

    def _check_unless_settled(self, session: Session, *, is_regular: bool) -> bool:
        members = set(session.members())
        if members != self._settled_members:
            self._settled_members = None
            if self._check(session, is_regular=is_regular):
                self._settled_members = members
        return self._settled_members is not None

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
            if self._has_replaceable:
                ask_about_unknown_voters(session, settings.state_dir)
            reconcile(session, settings.reconcile, state_dir=settings.state_dir, wait=self._stopping.wait)
        except NotFounded:
            if electorate := found_if_planned(session, deadline=Deadline(DEFAULT_TIMEOUT_S)):
                logger.info("bootstrapped the cluster with %d voters", len(electorate.voters))
            return True
        return self._review_fault_tolerance(session)

    def _refresh_voter_list(self, session: Session) -> None:
        """Fetch the voter list if this node may have missed a change. A replaced voter is not notified."""
        members = session.members()
        stored = known_record(session)
        if stored is None:
            # The tags show whether there is a list to fetch, except in a cluster of permanent voters.
            is_replaceable = any(node.auto for node in members if node.name == session.node)
            is_outdated = is_replaceable and any(
                node.is_live_voter and node.auto != NO_CLUSTER for node in members
            )
        else:
            is_outdated = self._has_replaceable and not (
                self._has_fetched and has_live_quorum(members, stored)
            )
        if is_outdated:
            self._has_fetched = False
            with suppress(NoQuorum):  # this node is alone
                fetch_electorate(session, Deadline(DEFAULT_TIMEOUT_S))
                self._has_fetched = has_live_quorum(members, session.electorate())

    def _review_fault_tolerance(self, session: Session) -> bool:
        """Log the fault tolerance, and schedule the next replacement. Returns False if a change is due."""
        electorate = reread_electorate(session)
        facts = observe(session, electorate, self._settings.state_dir, time())
        absent = sorted(nodes_of(facts.voters) & facts.absent.keys())
        is_at_risk = bool(absent) and failures_tolerated(facts.voters, facts.responding) == 0
        if is_at_risk and not self._is_at_risk:
            logger.warning(
                "no more voters may fail: %d of %d are needed, and Serf does not show %s alive. Before you "
                "stop another node, wait for `polity voters --ready --wait`",
                facts.voters.q,
                facts.voters.n,
                ", ".join(absent),
            )
        self._is_at_risk = is_at_risk
        left_s = [
            REPLACE_AFTER_S - facts.absent[node].seconds for node in absent if node in facts.replaceable
        ]
        self._replacement_due = Deadline(min((seconds for seconds in left_s if seconds > 0), default=inf))
        return not is_due(electorate, facts, self._settings.reconcile)
