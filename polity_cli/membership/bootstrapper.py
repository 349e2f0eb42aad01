"""Runs in `polity agent` while its node belongs to no cluster, and implements the option --expect."""

from collections.abc import Sequence
from contextlib import suppress
from math import inf

from polity_cli.client.client import Client
from polity_cli.client.electorate import ask_for_electorate, fetch_electorate
from polity_cli.client.existing_cluster import find_existing_cluster
from polity_cli.client.founding import known_record
from polity_cli.client.session import Session
from polity_cli.client.setup_hints import missing_voters_hint
from polity_cli.client.starting_agents import MIN_VOTERS
from polity_cli.config.duration import DEFAULT_TIMEOUT_S
from polity_cli.config.settings import namespace_option
from polity_cli.errors import LedgerError, NoQuorum, NotFounded, PolityError, SerfUnreachable
from polity_cli.membership.auto_bootstrap import (
    SecondClusterRefused,
    are_expected_agents_up,
    found_or_join,
    second_cluster_error,
)
from polity_cli.membership.founding import expected_voters
from polity_cli.membership.unused_ledgers import find_unused_ledgers
from polity_cli.serf.member_status import MemberStatus
from polity_cli.system.clock import Deadline, backoff_s
from polity_cli.system.log import logger, occurrence
from polity_cli.system.stop import Stop
from polity_cli.transport.direct import MEMBERS_CACHE_S
from polity_cli.transport.port import GOSSIP_TICK_S, Node

REMINDER_S = 60.0
"""An agent that has no cluster after this time logs what is missing."""
_TURN_S = 3.0
"""The agents try one after the other, because concurrent attempts interrupt each other."""
_MAX_TURNS = 10
_RETRY_S = 2.0, 300.0
"""The first and longest retry delays. An attempt that a dead node blocks sends Serf queries."""


class Bootstrapper:
    """Waits for a cluster, and with `may_bootstrap` creates it once the expected agents are up."""

    def __init__(self, client: Client, stop: Stop, *, may_bootstrap: bool) -> None:
        self._client = client
        self._stop = stop
        self._may_bootstrap = may_bootstrap
        self._changed = Stop(stop)
        self._reminder: Deadline | None = None
        """None while the node belongs to a cluster."""
        self._turn: Deadline | None = None
        self._in_old_cluster: tuple[str, ...] = ()
        """The nodes that have prevented a bootstrap. Endless retries would find them silent one day."""

    def on_new_members(self) -> None:
        """Report a change of Serf's members. May be called from any thread."""
        if self._reminder is not None:
            self._changed.set()

    def on_new_voter_list(self) -> None:
        """Report that the ledger has another voter list, or none. May be called from any thread."""
        self._changed.set()

    def run(self) -> None:
        failures = 0
        while not self._stop.is_set():
            self._changed = Stop(self._stop)
            try:
                with self._client.session(self._stop) as session:
                    wait_s = self.check(session)
                failures = 0
            except (SerfUnreachable, LedgerError):  # the voter logs these
                wait_s = _TURN_S
            except PolityError as error:
                failures += 1
                wait_s = backoff_s(failures, *_RETRY_S)
                if not self._stop.is_set():
                    logger.warning(
                        "cannot bootstrap the cluster: %s; %s", error, error.hint, extra=occurrence(failures)
                    )
            if self._changed.wait(wait_s):
                self._stop.wait(MEMBERS_CACHE_S)  # or the next session might still see the old members

    def check(self, session: Session) -> float:
        """Do what is due, and return the seconds until the next check. Raises PolityError."""
        if known_record(session) is not None:
            if self._reminder is not None:
                self._warn_about_unused_ledgers(session)
            self._reminder = self._turn = None
            self._in_old_cluster = ()
            return inf
        self._reminder = self._reminder or Deadline(REMINDER_S)
        members = session.members()
        if any(node.name in self._in_old_cluster and node.status != MemberStatus.LEFT for node in members):
            return inf
        if self._may_bootstrap and are_expected_agents_up(members):
            self._turn = self._turn or Deadline(GOSSIP_TICK_S + _TURN_S * _turn_number(session.node, members))
            if left_s := self._turn.left_s():
                return left_s
            try:
                _bootstrap(session)
            except SecondClusterRefused as refusal:
                self._in_old_cluster = refusal.nodes
                raise
            return _TURN_S
        self._turn = None
        if not self._reminder.left_s():
            self._reminder = Deadline(inf)
            _log_next_step(session, members)
        return self._reminder.left_s()

    def _warn_about_unused_ledgers(self, session: Session) -> None:
        """Warn only once there is a cluster. Serf then lists any nodes that share the directory."""
        members = [node.name for node in session.members()]
        if unused := find_unused_ledgers(self._client.settings, members, known_record(session)):
            logger.warning("%s. To prevent that, %s", unused.text, unused.hint)


def _turn_number(node: str, members: Sequence[Node]) -> int:
    earlier = sum(other.is_live_voter and other.expects > 0 and other.name < node for other in members)
    return min(earlier, _MAX_TURNS)


def _bootstrap(session: Session) -> None:
    with suppress(NotFounded):
        fetch_electorate(session, Deadline(DEFAULT_TIMEOUT_S))
        return
    electorate, is_new = found_or_join(session, deadline=Deadline(DEFAULT_TIMEOUT_S))
    if is_new:
        logger.info("bootstrapped the cluster with %d voters", len(electorate.voters))
    else:
        logger.info("joined the existing cluster %s", electorate.polity.hex())


def _log_next_step(session: Session, members: Sequence[Node]) -> None:
    voters = {node.name for node in members if node.is_live_voter}
    try:
        if session.node not in voters or ask_for_electorate(session, Deadline(DEFAULT_TIMEOUT_S)):
            return
    except NoQuorum as error:
        logger.warning("this node belongs to no cluster yet: %s; %s", error, error.hint)
        return
    needed = max(expected_voters(members), MIN_VOTERS)
    if existing := find_existing_cluster(session, Deadline(DEFAULT_TIMEOUT_S)):
        refusal = second_cluster_error(existing)
        logger.warning("%s; %s", refusal, refusal.hint)
    elif len(voters) < needed:
        logger.warning(
            "the cluster is not bootstrapped yet, because Serf shows only %d of %d voters; %s",
            len(voters),
            needed,
            missing_voters_hint(members),
        )
    else:
        logger.warning(
            "the cluster is not bootstrapped yet, and the first election will fail if a node is down by "
            "then. Once all nodes have joined, run `polity found%s`",
            namespace_option(session.namespace),
        )
