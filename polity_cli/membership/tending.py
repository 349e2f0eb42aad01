"""Runs the agent's membership loops, which reconnect to missing voters and update the voter list."""

import random
import threading
from collections.abc import Callable
from contextlib import closing

from polity_cli.client.client import Client
from polity_cli.client.connect import connect_to_serf
from polity_cli.client.electorate import is_voter
from polity_cli.client.session import Session
from polity_cli.config.duration import DEFAULT_TIMEOUT_S
from polity_cli.config.settings import Settings
from polity_cli.errors import NotFounded, PolityError, SerfUnreachable
from polity_cli.membership.founding import found_if_planned
from polity_cli.membership.reconcile import reconcile, take_charge
from polity_cli.membership.rejoin import RETRY_S, Rejoiner
from polity_cli.system.clock import Deadline
from polity_cli.system.log import logger, occurrence
from polity_cli.system.stop import Stop
from polity_cli.voter.identity import Identity


class MembershipMaintainer:
    """Each of its two loops needs a thread. `on_votes` hears in each round whether this node is a voter."""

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

    def on_reload(self, settings: Settings) -> None:
        self._settings = settings
        reloaded = self._reloaded
        self._reloaded = Stop(self._stopping)
        reloaded.set()
        self._members_changed.set()

    def on_new_members(self) -> None:
        self._members_changed.set()

    @property
    def _tend_every_s(self) -> float:
        return self._settings.reconcile.tend_every_s

    def _wait_until_tending(self) -> bool:
        """Wait while the settings turn the care of the electorate off. Returns False at the stop."""
        while not self._stopping.is_set():
            reloaded = self._reloaded
            if self._tend_every_s:
                return True
            reloaded.wait()
        return False

    def call_absent_voters(self) -> None:
        """Call absent voters when Serf's members change, and regularly, since the electorate may too."""
        settings = self._settings
        failures = 0
        while self._wait_until_tending():
            try:
                with (
                    connect_to_serf(self._settings) as serf,
                    closing(Rejoiner(serf, settings.state_dir, settings.namespace)) as rejoiner,
                ):
                    while not self._stopping.is_set() and (every_s := self._tend_every_s):
                        self._members_changed.clear()
                        is_waiting = not rejoiner.take_charge() or rejoiner.call_absent()
                        self._members_changed.wait(RETRY_S if is_waiting else every_s)
            except (PolityError, OSError) as error:
                if not isinstance(error, SerfUnreachable):  # the voter logs that Serf is away
                    failures += 1
                    logger.warning(
                        "cannot reconnect to missing voters: %s", error, extra=occurrence(failures)
                    )
                self._stopping.wait(RETRY_S)

    def reconcile_electorate(self) -> None:
        """Keep the electorate in line with the cluster, unless this node is a non-voter.

        Each round queries all voters in the Serf cluster, so it also finds and logs voters of another polity.
        """
        failures = 0
        lock = None
        while self._wait_until_tending():
            # The jitter keeps agents that were started together from querying at the same time.
            if self._reloaded.wait(self._tend_every_s * random.uniform(0.75, 1.25)):
                continue
            try:
                with self._client.session(self._stopping) as session:
                    lock = lock or take_charge(session, self._settings.state_dir)
                    # A new host name now and a new card at the next boot must not add up to a copy.
                    Identity(self._settings.state_dir, self._settings.namespace, session.node).follow()
                    votes = is_voter(session)
                    self._on_votes(votes)
                    if not votes:
                        continue
                    self._reconcile_or_found(session)
                failures = 0
            except PolityError as error:
                failures += 1
                times = "" if failures == 1 else f" ({failures} failures in a row)"
                hint = f". {error.hint}" if error.hint else ""
                logger.warning(
                    "cannot update the voter list%s: %s%s", times, error, hint, extra=occurrence(failures)
                )

    def _reconcile_or_found(self, session: Session) -> None:
        """Check the electorate once. Without one, found the polity if that is planned. Raises PolityError."""
        settings = self._settings
        try:
            reconcile(session, settings.reconcile, state_dir=settings.state_dir, wait=self._stopping.wait)
        except NotFounded:
            electorate = found_if_planned(session, deadline=Deadline(DEFAULT_TIMEOUT_S))
            if electorate:
                logger.info("bootstrapped the cluster with %d voters", len(electorate.voters))
